package result

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"mp/internal/bounded"
	"mp/internal/rundir"
	"mp/run/metrics/classification"
)

// Files in a run's report directory (rundir.ReportFolder) with results that require running the model. Other packages
// write them; Source.Digest identifies the weights.
const (
	EvaluationFile = "evaluation.json"
	SaliencyFile   = "saliency.json"
	ImagesFolder   = "pictures"
	AttackFile     = "attack.json"
	MeasuredFile   = "evaluate.json" // written by `mp evaluate --out`
	ExplainFile    = "explain.json"
	BenchConvFile  = "bench-conv.json"
)

// FormatVersion is the version of EvaluationFile and SaliencyFile. Files of other versions are
// recomputed. Version 1 may have a 1x1 Grad-CAM, and lack Evaluation.Contradicted.
const FormatVersion = 2

// Source identifies the inputs of a result file. The file is reused while they are unchanged.
type Source struct {
	Version    int    `json:"version"`
	Digest     string `json:"digest"` // of the best checkpoint's tensors
	Data       string `json:"data"`   // digest of the validation images
	Images     int    `json:"images"` // number of images, from the start of the list unless Spread is set
	Checkpoint string `json:"checkpoint"`
	Spread     bool   `json:"spread,omitempty"` // sampled across the list, because it is sorted by class

	// Files of earlier versions lack these fields, and describe the best weights on the validation split.
	Split    string `json:"split,omitempty"`
	Size     int    `json:"size,omitempty"`    // of the network's input in pixels
	Input    string `json:"input,omitempty"`   // description of the input preprocessing
	Weights  string `json:"weights,omitempty"` // best or last
	Averaged bool   `json:"averaged"`          // the weights are the EMA
}

// Evaluation holds a checkpoint's results on the validation images.
type Evaluation struct {
	Source
	Model      string         `json:"model"`
	Parameters int64          `json:"parameters"`
	Top1       float64        `json:"top1"` // per cent
	Top5       float64        `json:"top5"`
	Loss       float64        `json:"loss"`
	Classes    []string       `json:"classes"`
	Cells      []Cell         `json:"cells"` // non-zero cells of the confusion matrix
	Pairs      []ConfusedPair `json:"pairs"` // with example images, most confused first
	Warnings   []string       `json:"warnings,omitempty"`

	// The misclassified images whose label is most confidently contradicted, without File. It is nil in files of
	// earlier versions.
	Contradicted []ConfusedImage `json:"contradicted"`
}

// ShowsTop5 reports whether there are enough classes for top-5 accuracy to be informative.
func (e *Evaluation) ShowsTop5() bool { return len(e.Classes) >= classification.MinTop5Classes }

// Counts returns the sums of the confusion matrix for each class.
func (e *Evaluation) Counts() classification.Counts {
	counts := make(classification.Counts, len(e.Classes))
	for _, c := range e.Cells {
		counts.Add(c.Label, c.Predicted, c.Count)
	}
	return counts
}

// Cell is an entry of the confusion matrix.
type Cell struct {
	Label     int `json:"true"`
	Predicted int `json:"said"`
	Count     int `json:"count"`
}

// ConfusedPair is two classes that the model confuses.
type ConfusedPair struct {
	A      int             `json:"a"`
	B      int             `json:"b"`
	AsB    int             `json:"a_as_b"` // images of A predicted as B
	AsA    int             `json:"b_as_a"`
	Images []ConfusedImage `json:"pictures"`
}

// ConfusedImage is a misclassified image.
type ConfusedImage struct {
	File       string  `json:"file"` // slash-separated, relative to the report directory
	Name       string  `json:"name"` // in the data set
	Label      int     `json:"true"`
	Predicted  int     `json:"said"`
	Confidence float64 `json:"sure"` // probability of the predicted class
}

// Saliency holds a checkpoint's attribution maps.
type Saliency struct {
	Source
	Methods []string        `json:"methods"`
	Classes []string        `json:"classes"`
	Images  []SaliencyImage `json:"pictures"`
}

// SaliencyImage is one image with a map of each method.
type SaliencyImage struct {
	File       string   `json:"file"`
	Name       string   `json:"name"`
	Label      int      `json:"true"` // -1: unknown
	Predicted  int      `json:"said"`
	Confidence float64  `json:"sure"`
	Maps       []string `json:"maps"` // files, in the order of Methods
}

// MostConfusedPairs returns the n most confused pairs of classes, without example images.
func MostConfusedPairs(cells []Cell, n int) []ConfusedPair {
	pairs := map[[2]int]*ConfusedPair{}
	for _, c := range cells {
		if c.Label == c.Predicted || c.Count == 0 {
			continue
		}
		key := [2]int{min(c.Label, c.Predicted), max(c.Label, c.Predicted)}
		if pairs[key] == nil {
			pairs[key] = &ConfusedPair{A: key[0], B: key[1]}
		}
		if c.Label == key[0] {
			pairs[key].AsB += c.Count
		} else {
			pairs[key].AsA += c.Count
		}
	}

	var all []ConfusedPair
	for _, p := range pairs {
		all = append(all, *p)
	}
	slices.SortFunc(all, func(a, b ConfusedPair) int {
		return cmp.Or(cmp.Compare(b.AsB+b.AsA, a.AsB+a.AsA), cmp.Compare(a.A, b.A), cmp.Compare(a.B, b.B))
	})
	return all[:min(n, len(all))]
}

// Recall returns each class's recall as a percentage, or -1 for a class without images.
func (e *Evaluation) Recall() []float64 {
	out := make([]float64, len(e.Classes))
	for i, c := range e.Counts() {
		out[i] = c.Recall()
		if c.Support == 0 {
			out[i] = -1
		}
	}
	return out
}

// validate checks that all class indices are in range.
func (e *Evaluation) validate() error {
	n := len(e.Classes)
	isClass := func(i int) bool { return 0 <= i && i < n }
	for _, c := range e.Cells {
		if !isClass(c.Label) || !isClass(c.Predicted) || c.Count < 0 {
			return fmt.Errorf("confusion matrix cell (%d, %d) is out of range for %d classes", c.Label, c.Predicted, n)
		}
	}

	images := slices.Clone(e.Contradicted)
	for _, p := range e.Pairs {
		if !isClass(p.A) || !isClass(p.B) {
			return fmt.Errorf("class pair (%d, %d) is out of range for %d classes", p.A, p.B, n)
		}
		images = append(images, p.Images...)
	}
	for _, m := range images {
		if !isClass(m.Label) || !isClass(m.Predicted) {
			return fmt.Errorf("an image's classes (%d, %d) are out of range for %d classes", m.Label, m.Predicted, n)
		}
	}
	return nil
}

// validate checks that the class indices are in range, and that each image has one map per method.
func (s *Saliency) validate() error {
	for _, m := range s.Images {
		validClasses := m.Label < len(s.Classes) && 0 <= m.Predicted && m.Predicted < len(s.Classes)
		if !validClasses || len(m.Maps) != len(s.Methods) {
			return fmt.Errorf("image %s has predicted class %d of %d, and %d maps for %d methods",
				m.Name, m.Predicted, len(s.Classes), len(m.Maps), len(s.Methods))
		}
	}
	return nil
}

// ReadEvaluation reads a run's EvaluationFile. It returns nil if there is none.
func ReadEvaluation(run string) (*Evaluation, error) {
	e := &Evaluation{}
	ok, err := ReadJSON(filepath.Join(run, rundir.ReportFolder, EvaluationFile), e)
	if err == nil && ok {
		err = e.validate()
	}
	if err != nil || !ok {
		return nil, wrapReadError(err, EvaluationFile)
	}
	return e, nil
}

// ReadSaliency reads a run's SaliencyFile. It returns nil if there is none.
func ReadSaliency(run string) (*Saliency, error) {
	s := &Saliency{}
	ok, err := ReadJSON(filepath.Join(run, rundir.ReportFolder, SaliencyFile), s)
	if err == nil && ok {
		err = s.validate()
	}
	if err != nil || !ok {
		return nil, wrapReadError(err, SaliencyFile)
	}
	return s, nil
}

func wrapReadError(err error, file string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("read %s/%s: %w", rundir.ReportFolder, file, err)
}

// ReadJSON decodes a file into v. It returns false if the file does not exist.
func ReadJSON(path string, v any) (bool, error) {
	text, err := bounded.ReadFile(path, 1<<30)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	if err := json.Unmarshal(text, v); err != nil {
		return false, fmt.Errorf("corrupt or not written by mp: %w", err)
	}
	return true, nil
}

// LargestError returns the largest off-diagonal cell in a class's row, or the zero Cell.
func (e *Evaluation) LargestError(class int) (largest Cell) {
	for _, c := range e.Cells {
		if c.Label == class && c.Predicted != class && c.Count > largest.Count {
			largest = c
		}
	}
	return largest
}

// Measured is the output of `mp evaluate`, including any corruption and smoothing results.
type Measured struct {
	Images      int        `json:"images"`
	Top1        float64    `json:"top1"` // per cent
	Top5        *float64   `json:"top5,omitempty"`
	Loss        *float64   `json:"loss,omitempty"`
	Split       string     `json:"split,omitempty"`
	Conditions  string     `json:"conditions,omitempty"` // describes the images, preprocessing and weights; not in MeasuredFile
	Averaged    bool       `json:"averaged,omitempty"`   // the weights are an EMA
	Warnings    []string   `json:"warnings,omitempty"`
	Corruptions *Corrupted `json:"corruptions,omitempty"` // accuracy on distorted images, as in ImageNet-C
	Smoothing   *Certified `json:"smoothing,omitempty"`   // radii certified by randomized smoothing
}
