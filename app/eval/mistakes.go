package eval

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"
	"strings"

	"mp/data"
	"mp/internal/outputs"
	"mp/internal/table"
	"mp/run/metrics/classification"
)

// MistakesConfig configures FindMistakes. Its Split defaults to all.
type MistakesConfig struct {
	Options
	Inference
	Checkpoints []string // several form an ensemble
	Top         int      // images to list for each split; 0: every misclassified one
	Out         string   // CSV file for every misclassified image; empty: none
}

// Mistakes is the result of FindMistakes.
type Mistakes struct {
	Images int             `json:"images"`
	Splits []SplitMistakes `json:"splits"`
	Measurement
}

// SplitMistakes lists the least likely labels of one split. Splits are ranked separately, because a
// network is far less sure that a label is wrong if it was trained on it.
type SplitMistakes struct {
	Split         string        `json:"split"`
	Images        int           `json:"images"`
	Misclassified int           `json:"misclassified"`
	Contradicted  []ScoredImage `json:"contradicted"` // misclassified images, least likely label first
	// Correctly classified training images, likewise. They fill the list up to Top, since a network
	// may have memorised a wrong label.
	Uncertain []ScoredImage `json:"uncertain"`
}

// ScoredImage is a labelled image with its prediction.
type ScoredImage struct {
	Image            string  `json:"image"`                   // its name in the dataset
	Path             string  `json:"path"`                    // its file, or its container's followed by its name; the name alone in a pack
	OriginalName     string  `json:"original_name,omitempty"` // the file name that its container records
	Class            string  `json:"class"`
	ClassProbability float64 `json:"class_probability"`
	Predicted        string  `json:"predicted"`
	Probability      float64 `json:"probability"` // of Predicted
}

// FindMistakes lists the images whose label a network or an ensemble most confidently contradicts.
func FindMistakes(ctx context.Context, host Host, c MistakesConfig) (*Mistakes, error) {
	if c.Top < 0 {
		return nil, Invalid("--top %d: must be positive, or 0 for all", c.Top)
	}
	if c.Out != "" && !IsCSV(c.Out) {
		return nil, Invalid("--out %s: the name must end in .csv", c.Out)
	}
	if err := PrepareOutFile(ctx, "out", c.Out, mistakesKind()); err != nil {
		return nil, err
	}

	c.Labels = RequireLabels
	if c.Split == "" {
		c.Split = data.All
	}

	s, err := openEnsemble(ctx, host, c.Options, c.Checkpoints)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	e, err := s.LoadEnsemble(ctx, c.Inference)
	if err != nil {
		return nil, err
	}
	defer e.Close()

	totals := newMetricTotals(s, 0)
	if err := totals.addCheckedImages(ctx, e, s.CheckHeldOut); err != nil {
		return nil, err
	}

	result := &Mistakes{Images: len(s.Images), Splits: s.rankLabels(totals.classes, c.Top), Measurement: s.Measurement()}
	if c.Out != "" {
		if err := WriteFile(c.Out, formatMistakesCSV(result.Splits)); err != nil {
			return nil, err
		}
		outputs.GuardEdits(ctx, c.Out)
	}

	for i, split := range result.Splits {
		if c.Top > 0 {
			result.Splits[i].Contradicted = split.Contradicted[:min(c.Top, split.Misclassified)]
		}
	}
	return result, nil
}

// IsCSV reports whether path names a CSV file.
func IsCSV(path string) bool { return strings.EqualFold(filepath.Ext(path), ".csv") }

// rankLabels returns all misclassified images of each split, and the uncertain training images that
// fill their list up to top. collected holds the predictions for s.Images.
func (s *Session) rankLabels(collected *classification.Collector, top int) []SplitMistakes {
	classes := s.ClassNames()
	splitOf := s.findSplits()
	var splits []SplitMistakes
	for _, split := range []data.Split{data.Train, data.Val, data.Test, data.All} {
		var images []Image
		var predictions []classification.Prediction
		for i, m := range s.Images {
			if splitOf[i] == split {
				images = append(images, m)
				predictions = append(predictions, collected.Predictions[i])
			}
		}
		if len(images) == 0 {
			continue
		}

		describe := func(indices []int) []ScoredImage {
			scored := make([]ScoredImage, len(indices))
			for k, i := range indices {
				m := images[i]
				p := predictions[i]
				scored[k] = ScoredImage{
					Image: m.Name, Path: cmp.Or(m.Path, m.Name), OriginalName: m.OriginalName(),
					Class: classes[p.Label], ClassProbability: p.LabelProbability(),
					Predicted: classes[p.Predicted], Probability: p.Confidence,
				}
			}
			return scored
		}

		wrong := classification.RankContradicted(predictions)
		var uncertain []int
		if split == data.Train && len(wrong) < top {
			uncertain = classification.RankUncertain(predictions)[:min(top, len(images))-len(wrong)]
		}
		splits = append(splits, SplitMistakes{string(split), len(images), len(wrong), describe(wrong), describe(uncertain)})
	}
	return splits
}

// findSplits returns the split of each image. That is data.All in a dataset that neither defines
// splits nor was split for training one of the networks.
func (s *Session) findSplits() []data.Split {
	splits := slices.Repeat([]data.Split{data.Split(s.Split)}, len(s.Images))
	c := s.dataset
	if s.Split != string(data.All) {
		return splits
	}

	byPath := map[string]data.Split{}
	if c.root != nil && (c.isTrainingData || c.root.HasValidation()) {
		for _, split := range slices.Backward(c.root.Splits()) { // an image in several splits belongs to the first
			for _, source := range c.root.Sources(split) {
				byPath[source.Path] = split
			}
		}
	}

	for i, m := range s.Images {
		if m.pack != nil {
			splits[i] = m.pack.Split()
		} else if split, ok := byPath[m.Path]; ok {
			splits[i] = split
		}
	}
	return splits
}

func formatMistakesCSV(splits []SplitMistakes) []byte {
	rows := [][]string{{"image", "path", "split", "class", "class_probability", "predicted", "probability", "original_name"}}
	for _, split := range splits {
		for _, m := range split.Contradicted {
			rows = append(rows, []string{
				m.Image, table.EscapePath(m.Path), split.Split, m.Class, formatNumber(m.ClassProbability),
				m.Predicted, formatNumber(m.Probability), m.OriginalName,
			})
		}
	}
	return table.CSV(rows)
}
