package eval

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"

	"mp/internal/outputs"
	"mp/internal/perm"
	"mp/internal/table"
	"mp/ops"
	"mp/run/checkpoint"
)

// TopClasses is the default number of classes in a prediction, as in the MiniPlaces challenge.
const TopClasses = 5

// PredictConfig configures Predict.
type PredictConfig struct {
	Options
	Inference
	Checkpoints []string // several form an ensemble
	Classes     int      // required number of classes; 0: any
	Top         int      // classes for each image; 0: all
	Embeddings  string   // path of a .npy file for the features before the head, a row for each readable image; empty: none
	KeepRaw     bool     // accept any network, and fill Predictions.Pixels and Outputs
}

// Prediction lists the most likely classes of an image in descending order.
type Prediction struct {
	Image         string    `json:"image"`
	Path          string    `json:"path,omitempty"`          // of its file; empty in a pack or container
	OriginalName  string    `json:"original_name,omitempty"` // the file name that its container records
	Labels        []int     `json:"labels"`
	Classes       []string  `json:"classes,omitempty"` // the labels' names, if they are known
	Probabilities []float64 `json:"probabilities"`
}

// SkippedInput locates an unreadable image among all inputs.
type SkippedInput struct {
	Index int    `json:"index"`
	Image string `json:"image"`
	Path  string `json:"path,omitempty"`
}

// Predictions is the result of Predict.
type Predictions struct {
	Images        []Prediction   `json:"images"`
	Skipped       []string       `json:"skipped"`                  // unreadable images, with the reason
	SkippedInputs []SkippedInput `json:"skipped_inputs,omitempty"` // one for each of Skipped
	Measurement

	Unreadable error `json:"-"` // describes Skipped; nil if it is empty

	classes []string // the name or index of each output; nil if the outputs are not classes
	top     int      // as in PredictConfig

	Pixels  []byte    `json:"-"` // the first network's RGB input [N S S 3]
	Outputs []float32 `json:"-"` // logits [N K], or the features of a headless network
}

// Predict classifies every readable image, and writes their features to c.Embeddings if that is
// set. For a headless network, the predictions list no classes. A network with one logit, or a multi-label one, is
// scored with a sigmoid.
func Predict(ctx context.Context, host Host, c PredictConfig) (*Predictions, error) {
	if c.Top < 0 {
		return nil, Invalid("--top %d: must be positive, or 0 for all", c.Top)
	}

	c.Labels = Unlabeled
	c.AllowHeadless = c.Embeddings != "" || c.KeepRaw
	c.keepsSigmoid = true
	c.skipsDigest = true
	if c.Embeddings != "" {
		if len(c.Checkpoints) > 1 || c.Mirror {
			return nil, Invalid("--embeddings takes one model, and no --mirror")
		}
		if filepath.Ext(c.Embeddings) != ".npy" {
			return nil, Invalid("--embeddings %s: expected a name that ends in .npy", c.Embeddings)
		}
		if err := PrepareOutFile(ctx, "embeddings", c.Embeddings, embeddingsKind()); err != nil {
			return nil, err
		}
	}

	s, err := openEnsemble(ctx, host, c.Options, c.Checkpoints)
	if err != nil {
		return nil, err
	}
	defer s.Close()

	if c.Classes > 0 && c.Classes != s.Outputs() {
		return nil, Invalid("--classes %d, but the model has %d classes: remove --classes", c.Classes, s.Outputs())
	}
	sigmoid, err := usesSigmoid(s.Networks)
	if err != nil {
		return nil, err
	}

	c.FreeRounding = true
	e, err := s.LoadEnsemble(ctx, c.Inference)
	if err != nil {
		return nil, err
	}
	defer e.Close()

	headless := s.Networks[0].Output == checkpoint.OutputFeatures
	e.keepFeatures = c.Embeddings != "" || headless
	var features, outputs []float32
	var pixels []byte
	predictions := []Prediction{}
	top := cmp.Or(c.Top, s.Outputs())

	inputs := s.Images
	bar := s.Progress("predict", int64(len(s.Images)))
	defer bar.Finish()
	err = s.Batches(ctx, e.limitBatch(c.Batch), func(b Batch) error {
		logits, err := e.Logits(ctx, b)
		if err != nil {
			return err
		}
		features = append(features, e.features...)
		if c.KeepRaw {
			pixels = append(pixels, b.Pixels[0]...)
			outputs = append(outputs, logits[0]...)
		}

		for i, m := range b.Images {
			p := Prediction{Image: m.Name, Path: m.filePath(), OriginalName: m.OriginalName()}
			p.Labels, p.Probabilities = TopK(Row(logits[0], len(b.Images), i), top)
			if sigmoid {
				p.Labels, p.Probabilities = topSigmoids(logits, len(b.Images), i, top)
			}
			if math.IsNaN(p.Probabilities[0]) {
				return fmt.Errorf("%w: model output for %s contains NaN or Inf: training diverged (try a lower learning rate), or the checkpoint is corrupt",
					checkpoint.ErrFormat, m.Name)
			}
			if !s.Networks[0].HasClasses() {
				p.Labels = []int{}
				p.Probabilities = []float64{}
			}
			for _, label := range p.Labels {
				if s.Classes != nil {
					p.Classes = append(p.Classes, s.Classes[label])
				}
			}
			predictions = append(predictions, p)
		}
		bar.Add(int64(len(b.Images)))
		return nil
	})

	if headless {
		outputs = features
	}
	if err == nil && c.Embeddings != "" && len(features) > 0 {
		err = writeNPY(c.Embeddings, features, len(predictions))
	}

	result := &Predictions{
		Images: predictions, Skipped: s.Skipped(), Measurement: s.Measurement(), Unreadable: s.UnreadableError(),
		Pixels: pixels, Outputs: outputs, top: c.Top,
	}
	if s.Networks[0].HasClasses() {
		result.classes = s.ClassNames()
	}
	for i, m := range inputs {
		if read := i - len(result.SkippedInputs); read == len(s.Images) || s.Images[read].ID != m.ID {
			result.SkippedInputs = append(result.SkippedInputs, SkippedInput{Index: i, Image: m.Name, Path: m.filePath()})
		}
	}
	return result, err
}

// filePath returns the path of an image that is a file of its own, or "".
func (m Image) filePath() string {
	if m.File() != m.Path {
		return ""
	}
	return m.Path
}

// WriteCSV writes a row for each image: its name, then a class and its probability for each rank. If
// all classes were requested, the first rank is followed by a column for each class instead. The last
// column has the paths of image files, or the original file names if a container records any.
func (r *Predictions) WriteCSV(w io.Writer) error {
	ranks := min(max(r.top, 1), len(r.classes))
	var columns []string
	if r.top == 0 {
		columns = r.classes
	}

	header := []string{"image"}
	for rank := range ranks {
		suffix := ""
		if rank > 0 {
			suffix = fmt.Sprintf("_%d", rank+1)
		}
		header = append(header, "class"+suffix, "probability"+suffix)
	}
	for _, name := range columns {
		header = append(header, "probability_"+name)
	}
	hasOriginalNames := slices.ContainsFunc(r.Images, func(p Prediction) bool { return p.OriginalName != "" })
	if hasOriginalNames {
		header = append(header, "original_name")
	}
	hasPaths := slices.ContainsFunc(r.Images, func(p Prediction) bool { return p.Path != "" })
	if hasPaths {
		header = append(header, "path")
	}

	out := bufio.NewWriter(w) // Flush returns the first error
	_, _ = out.Write(table.CSV([][]string{header}))
	for _, p := range r.Images {
		row := make([]string, 1+2*ranks+len(columns), len(header))
		row[0] = p.Image
		if hasOriginalNames {
			row = append(row, p.OriginalName)
		}
		if hasPaths {
			row = append(row, table.EscapePath(p.Path))
		}

		for rank, label := range p.Labels {
			probability := formatNumber(p.Probabilities[rank])
			if rank < ranks {
				row[1+2*rank] = r.classes[label]
				row[2+2*rank] = probability
			}
			if columns != nil {
				row[1+2*ranks+label] = probability
			}
		}
		_, _ = out.Write(table.CSV([][]string{row}))
	}
	return out.Flush()
}

// writeNPY writes a matrix in version 1.0 of NumPy's format.
func writeNPY(path string, values []float32, rows int) error {
	const length = 118 // of the header, so that the data starts at byte 128
	header := fmt.Sprintf("{'descr': '<f4', 'fortran_order': False, 'shape': (%d, %d)}", rows, len(values)/rows)
	file := fmt.Appendf(nil, "\x93NUMPY\x01\x00%c\x00%-*s\n", length, length-1, header)
	return outputs.Write(path, append(file, ops.BytesOf(values)...), perm.File)
}

// TopK returns the classes of the k largest logits in descending order, and their probabilities.
// Ties go to the lower index.
func TopK(logits []float32, k int) (classes []int, probabilities []float64) {
	descending := func(a, b int) int { return cmp.Or(cmp.Compare(logits[b], logits[a]), cmp.Compare(a, b)) }
	// Sorting whenever there are 2k candidates is fast for a small k and for all classes.
	k = min(k, len(logits))
	for class := range logits {
		classes = append(classes, class)
		if len(classes) == 2*k || class == len(logits)-1 {
			slices.SortFunc(classes, descending)
			classes = classes[:k]
		}
	}

	var sum float64
	for _, v := range logits {
		sum += math.Exp(float64(v - logits[classes[0]]))
	}
	for _, class := range classes {
		probabilities = append(probabilities, math.Exp(float64(logits[class]-logits[classes[0]]))/sum)
	}
	return classes, probabilities
}
