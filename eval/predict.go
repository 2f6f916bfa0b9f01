package eval

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"mp/checkpoint"
)

// TopClasses is how many classes a prediction lists, as in the MiniPlaces challenge.
const TopClasses = 5

// PredictConfig is what Predict classifies.
type PredictConfig struct {
	Options
	Inference
	Checkpoints []string // several are an ensemble
	Classes     int      // that the networks must have; 0: any number
}

// Prediction is the most likely classes of an image, the most likely first.
type Prediction struct {
	Image         string    `json:"image"`
	Labels        []int     `json:"labels"`
	Classes       []string  `json:"classes,omitempty"` // the labels' names, if they are known
	Probabilities []float64 `json:"probabilities"`
}

// Predictions is the result of Predict.
type Predictions struct {
	Images  []Prediction `json:"images"`
	Skipped []string     `json:"skipped"` // unreadable images, with the reason
	Measurement

	Unreadable error `json:"-"` // about Skipped; nil if there are none
}

// Predict classifies every image.
func Predict(ctx context.Context, host Host, c PredictConfig) (*Predictions, error) {
	c.Labels = Unlabelled
	s, err := openEnsemble(ctx, host, c.Options, c.Checkpoints)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	if c.Classes > 0 && c.Classes != s.Outputs() {
		return nil, Invalid("--classes %d, but the model has %d classes: remove --classes", c.Classes, s.Outputs())
	}
	e, err := s.Ensemble(ctx, c.Inference)
	if err != nil {
		return nil, err
	}
	defer e.Close()
	found := []Prediction{}
	bar := s.Progress("predict", int64(len(s.Images)))
	defer bar.Finish()
	err = s.Batches(ctx, c.Batch, func(b Batch) error {
		logits, err := e.Logits(ctx, b)
		if err != nil {
			return err
		}
		for i, m := range b.Images {
			p := Prediction{Image: m.Name}
			if p.Labels, p.Probabilities = Top(Row(logits[0], len(b.Images), i), TopClasses); math.IsNaN(p.Probabilities[0]) {
				return fmt.Errorf("%w: model output for %s contains NaN or Inf: training diverged (try a lower learning rate), or the checkpoint is corrupt", checkpoint.ErrFormat, m.Name)
			}
			for _, label := range p.Labels {
				if s.Classes != nil {
					p.Classes = append(p.Classes, s.Classes[label])
				}
			}
			found = append(found, p)
		}
		bar.Add(int64(len(b.Images)))
		return nil
	})
	return &Predictions{found, s.Skipped(), s.Measurement(), s.UnreadableError()}, err
}

// Top returns the classes of the k largest logits, the largest first and ties by index, with their probabilities.
func Top(logits []float32, k int) (classes []int, probabilities []float64) {
	for i, v := range logits {
		at := len(classes)
		for at > 0 && cmp.Compare(v, logits[classes[at-1]]) > 0 {
			at--
		}
		if at < k {
			classes = slices.Insert(classes, at, i)
			classes = classes[:min(len(classes), k)]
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
