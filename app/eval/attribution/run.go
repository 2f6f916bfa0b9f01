// Package attribution runs the methods of package explain on many images, scores the faithfulness
// of their maps, and draws contact sheets.
//
// Start reading at Run, then Explainer.
//
// Completeness is the relative gap between an attribution's sum and the change of the logit.
package attribution

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"strings"

	"mp/app/eval"
	"mp/attack/measure"
	"mp/internal/outputs"
	"mp/model/explain"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/result"
)

// Config configures Run. Errors refer to a field by its flag.
type Config struct {
	eval.Options
	Checkpoints []string // explained one after another
	Against     string   // a network to compare each of them with; empty: none
	Images      int      // number of images; 0: all
	Batch       int
	Precision   string // job.FP32, or measure.FP64, in which rounding does not flip ReLUs
	MethodSeed  uint64

	Methods []string
	Method  explain.Config
	Class   string // to explain; empty: each network's prediction
	Scores  bool   // also measure the faithfulness of the maps
	Scoring Scoring

	Out  string // folder for sheets and results; empty: none
	Maps string // .safetensors file for all attributions; empty: none
}

func (c Config) validate() error {
	switch {
	case len(c.Checkpoints) == 0:
		return eval.Invalid("%w", eval.ErrNoCheckpoint)
	case c.Precision != job.FP32 && c.Precision != measure.FP64:
		return eval.Invalid("--precision %q: must be %s or %s", c.Precision, job.FP32, measure.FP64)
	case c.Images < 0 || c.Batch < 1:
		return eval.Invalid("--images %d, --batch-size %d: --images must not be negative, and --batch-size must be at least 1",
			c.Images, c.Batch)
	case c.Maps != "" && !strings.HasSuffix(c.Maps, ".safetensors"):
		return eval.Invalid("--maps %s: the name must end in .safetensors", c.Maps)
	case c.Maps != "" && len(c.Checkpoints) > 1:
		return eval.Invalid("--maps supports one model, not %d: pass --checkpoint once", len(c.Checkpoints))
	}
	if err := eval.CheckOut(c.Out); err != nil {
		return err
	}
	return c.Method.Validate()
}

// Result is the result of Run.
type Result struct {
	Images      int          `json:"images"`
	Skipped     []string     `json:"skipped"` // unreadable images, with the reason
	Sheets      []string     `json:"sheets"`  // files
	Rows        []Row        `json:"rows"`
	Predictions []Prediction `json:"answers"` // of the first network
	Maps        []MapStats   `json:"maps"`    // by image, network and method
	eval.Measurement

	Unreadable error `json:"-"` // describes Skipped; nil if it is empty
}

// Prediction is a network's most likely class for an image.
type Prediction struct {
	Image       string  `json:"image"`
	Class       string  `json:"class"`
	Probability float64 `json:"probability"`
}

// Row is the result of one method on one network.
type Row struct {
	result.ExplainRow
	Randomized []RandomizedLayer `json:"randomised,omitempty"`
	eval.NetworkInfo
}

// RandomizedLayer is the similarity of the maps before and after a layer and all later ones are
// reinitialised.
type RandomizedLayer struct {
	Layer       string   `json:"layer"`
	Correlation *float64 `json:"rank_correlation"` // null if a map is constant
}

// Run explains each network's predictions and writes the outputs that c specifies.
func Run(ctx context.Context, host eval.Host, c Config) (*Result, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	if err := eval.PrepareOutFile(ctx, "maps", c.Maps, mapsKind()); err != nil {
		return nil, err
	}

	files := c.Files(c.Checkpoints)
	if c.Against != "" {
		files = append(files, network.File{Path: c.Against})
	}
	s, err := eval.Open(ctx, host, c.Options, files)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	s.Limit(c.Images)

	earlier := eval.FindEarlierParts(c.Out, result.ExplainFile, listEarlierParts)
	written := outputs.Parts{}
	var all *Result
	for i := range c.Checkpoints {
		indices := []int{i}
		if c.Against != "" {
			indices = append(indices, len(c.Checkpoints))
		}
		group, err := s.Subset(indices...)
		if err != nil {
			return nil, err
		}

		r, err := runOne(ctx, group, c, eval.OutFolder(c.Out, c.Checkpoints, i))
		if err != nil {
			return nil, err
		}
		written.Add(eval.OutFolder(".", c.Checkpoints, i), listParts(len(r.Sheets)))
		if all == nil {
			all = r
			continue
		}
		all.Sheets = append(all.Sheets, r.Sheets...)
		all.Rows = append(all.Rows, r.Rows...)
		all.Maps = append(all.Maps, r.Maps...)
	}

	if all.Images == 0 { // nothing was written
		return all, nil
	}
	return all, written.RemoveStale(ctx, c.Out, earlier)
}

// runOne explains one checkpoint, together with Config.Against if it is set, and writes its results
// to out.
func runOne(ctx context.Context, s *eval.Session, c Config, out string) (*Result, error) {
	recorder := eval.NewRecorder(s.Networks[0])
	hasOutput := out != "" || c.Maps != "" || c.Scores
	if !hasOutput && recorder.Dir == "" {
		return nil, eval.Invalid("no output requested: use --out DIR, --scores or --maps FILE.safetensors")
	}

	x, err := NewExplainer(ctx, s, c)
	if err != nil {
		return nil, err
	}
	defer x.Close()
	if err := listParts(x.countSheets(len(s.Images))).Check(ctx, "--out", out); err != nil {
		return nil, err
	}

	r := &Result{Predictions: []Prediction{}, Maps: []MapStats{}}
	sheets := &sheetWriter{session: s, dir: out, files: []string{}}
	err = x.ForEachBatch(ctx, "explain", func(b eval.Batch, explanations []Explanation) error {
		for i, m := range b.Images {
			r.Predictions = append(r.Predictions, Prediction{m.Name, s.ClassName(int(explanations[0].Predicted[i])), explanations[0].Confidence[i]})
			for _, f := range explanations {
				r.Maps = append(r.Maps, f.stats(s, i, m.Name)...)
			}
		}
		return sheets.add(b, explanations)
	})
	if err == nil {
		err = sheets.flush()
	}
	if err == nil {
		err = s.Hash(ctx)
	}
	if err != nil {
		return nil, err
	}

	r.Images = len(s.Images)
	r.Sheets = sheets.files
	r.Measurement = s.Measurement()
	r.Precision = c.Precision
	r.Skipped = s.Skipped()
	r.Unreadable = s.UnreadableError()

	for k, n := range x.networks {
		for _, m := range n.methods {
			row := Row{
				ExplainRow: result.ExplainRow{
					Checkpoint: n.name, Method: m.Name, Images: r.Images, Seconds: math.Round(m.seconds*1e3) / 1e3,
				},
				NetworkInfo: s.Networks[k].Info(),
			}
			if cam, ok := m.Method.(explain.GradCAM); ok {
				row.Layer = cam.TargetLayer(n)
			}
			m.scores.fillRow(&row, n.randomizer)
			r.Rows = append(r.Rows, row)
		}
	}

	if recorder.Dir != "" && r.Images > 0 {
		err := c.record(recorder, r, sheets)
		if err != nil && !hasOutput {
			return nil, fmt.Errorf("store the maps in the run: %w; use --out DIR", err)
		}
		s.WarnIfUnrecorded(err)
		if !hasOutput {
			s.Note("the first maps are in the run's report, web page and TensorBoard; --out DIR writes all of them")
		}
	}

	if out != "" && r.Images > 0 {
		err = eval.WriteJSON(filepath.Join(out, result.ExplainFile), r)
	}
	if err == nil && c.Maps != "" && r.Images > 0 {
		state := &checkpoint.State{Model: x.tensors, Meta: checkpoint.Meta{Arch: s.Networks[0].Arch, Seed: c.MethodSeed}}
		if err = checkpoint.Export(c.Maps, state); err != nil {
			err = fmt.Errorf("save the attributions: %w", err)
		}
	}
	return r, err
}
