package eval

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"mp/app/eval/corruption"
	"mp/app/eval/smoothing"
	"mp/run/metrics/classification"
	"mp/run/result"
)

// Config configures Evaluate.
type Config struct {
	Options
	Inference
	Checkpoints []string // several form an ensemble
	Images      int      // number of evenly spaced images to evaluate; 0: all
	Out         string   // folder for results; empty: none are written

	// At most one of these three is set.
	AdversarialFile string   // a file of saved adversarial images, which replace those of Data
	Corruptions     []string // names, or all
	Smoothing       smoothing.Config

	Severities      []int  // of Corruptions
	CorruptionsFrom string // a folder with the published images of Corruptions; empty: they are computed
}

// Score holds the accuracies in per cent and the mean cross-entropy.
type Score struct {
	Top1 float64 `json:"top1"`
	Top5 float64 `json:"top5"`
	Loss float64 `json:"loss"`
}

// Result is the result of Evaluate.
type Result struct {
	Images int `json:"images"`
	Score
	classification.Summary
	Measurement
	result.Resolution // of the eps of saved adversarial images

	Networks    []NetworkScore    `json:"networks,omitempty"` // of an ensemble
	Corruptions *result.Corrupted `json:"corruptions,omitempty"`
	Smoothing   *result.Certified `json:"smoothing,omitempty"`
}

// NetworkScore is the individual result of one network of an ensemble.
type NetworkScore struct {
	Checkpoint string `json:"checkpoint"`
	Score
	NetworkInfo
}

// validate rejects invalid or conflicting options.
func (c Config) validate() error {
	smooth := c.Smoothing.Sigma != 0
	switch {
	case c.Images < 0:
		return Invalid("--images %d: must be positive, or 0 for all", c.Images)
	case c.AdversarialFile != "" && (c.Corruptions != nil || smooth):
		return Invalid("--on cannot be used with --corruptions or --smoothing")
	case c.AdversarialFile != "" && c.Mirror:
		return Invalid("--on evaluates the saved images unchanged: remove --mirror")
	case c.AdversarialFile != "" && c.ImageList != "":
		return Invalid("--on evaluates all saved images: remove --image-list")
	case c.Corruptions != nil && smooth:
		return Invalid("--corruptions and --smoothing cannot be used together")
	case smooth && c.Mirror:
		return Invalid("--smoothing and --mirror cannot be used together")
	case smooth:
		if err := c.Smoothing.Validate(); err != nil {
			return err
		}
	case c.Corruptions != nil:
		sorted := slices.Compact(slices.Sorted(slices.Values(c.Severities)))
		if len(sorted) == 0 {
			return Invalid("--severity is empty: list levels from 1 to %d", corruption.Severities)
		}
		if len(sorted) != len(c.Severities) || sorted[0] < 1 || sorted[len(sorted)-1] > corruption.Severities {
			return Invalid("--severity %v: must be distinct levels from 1 to %d", c.Severities, corruption.Severities)
		}
		if _, err := corruption.Find(c.Corruptions); err != nil {
			return err
		}
	}
	return CheckOut(c.Out)
}

// noiseSeed returns the seed for corruptions and smoothing. It is independent of the run's seed, so
// that different networks get the same images.
func (c Config) noiseSeed() uint64 {
	if c.Seed == nil {
		return 0
	}
	return *c.Seed
}

// Evaluate measures the accuracy of a network or an ensemble, and optionally its robustness.
func Evaluate(ctx context.Context, host Host, c Config) (*Result, error) {
	c.Smoothing.Batch = c.Batch
	c.Labels = RequireLabels
	if err := c.validate(); err != nil {
		return nil, err
	}
	if err := c.listPlannedParts().Check(ctx, "--out", c.Out); err != nil {
		return nil, err
	}
	if c.AdversarialFile != "" {
		return evaluateAdversarialSet(ctx, host, c)
	}

	s, err := openEnsemble(ctx, host, c.Options, c.Checkpoints)
	if err != nil {
		return nil, err
	}
	defer s.Close()
	recorder := NewRecorder(s.Networks[0])

	e, err := s.LoadEnsemble(ctx, c.Inference)
	if err != nil {
		return nil, err
	}
	defer e.Close()
	c.Precision = e.inference.Precision

	s.sampleEvenly(c.Images)
	if c.Corruptions != nil || c.Smoothing.Sigma != 0 {
		keepImages(s.Images)
	}
	totals := newMetricTotals(s, len(s.Images))

	s.wanted.digest = true
	if err := totals.addCheckedImages(ctx, e, s.checkDuplicates); err != nil {
		return nil, err
	}
	if err := s.Hash(ctx); err != nil {
		return nil, err
	}
	r := totals.result()

	certificates := &certificateJournal{}
	switch {
	case c.Corruptions != nil:
		r.Corruptions, err = evaluateCorruptions(ctx, s, e, c)
	case c.Smoothing.Sigma != 0:
		certificates = newCertificateJournal(e, c)
		r.Smoothing, err = certifyImages(ctx, e, c, certificates)
	}
	r.Warnings = s.Measurement().Warnings // those two may have added some

	if err == nil && c.Out != "" {
		err = r.write(ctx, s, c)
	}
	if err == nil {
		r.record(recorder, s, c)
		certificates.Remove()
	}
	return r, err
}

// record stores the result of a single network in its run.
func (r *Result) record(to Recorder, s *Session, c Config) {
	if to.Dir == "" || len(s.Networks) > 1 {
		return
	}

	conditions := fmt.Sprintf("%s; %s", r.SplitText(r.Images), r.Spec)
	if c.Mirror {
		conditions += "; with mirror images"
	}
	if r.Classifier != "" {
		conditions += fmt.Sprintf("; classifier %.12s", r.Classifier)
	}
	if c.Precision != "" {
		conditions += "; " + c.Precision
	}
	if c.AdversarialFile != "" {
		conditions = "saved adversarial images; " + conditions
		c.Data = []string{c.AdversarialFile}
	}

	c.Batch = 0 // it changes only the rounding
	c.Smoothing.Batch = 0
	s.WarnIfUnrecorded(to.Write(s, result.Record{
		Question: result.Identify(r.NetworkInfo, c.Inference, c.Logits, c.Seed, c.Corruptions, c.Severities, c.CorruptionsFrom, c.Smoothing),
		Images:   s.IdentifyImages(c.Options, "evaluate", c.Images),
		Evaluation: &result.Measured{
			Images:      r.Images,
			Top1:        r.Top1,
			Top5:        &r.Top5,
			Loss:        &r.Loss,
			Split:       r.Split,
			Conditions:  conditions,
			Averaged:    r.Averaged,
			Warnings:    r.Warnings,
			Corruptions: r.Corruptions,
			Smoothing:   r.Smoothing,
		},
	}))
}

// write saves the result with its charts and images.
func (r *Result) write(ctx context.Context, s *Session, c Config) error {
	if err := c.listPlannedParts().RemoveStale(ctx, c.Out, listParts(true, true)); err != nil {
		return err
	}
	if err := WriteJSON(filepath.Join(c.Out, result.MeasuredFile), r); err != nil {
		return err
	}
	if err := WriteFile(filepath.Join(c.Out, classesFile), formatClassesCSV(r.PerClass)); err != nil {
		return err
	}

	switch {
	case r.Smoothing != nil:
		figure := r.Smoothing.Chart()
		figure.Title = "Certified accuracy"
		figure.Subtitle = fmt.Sprintf("certified top-1 of %d images, %d noise samples, alpha %g",
			r.Images, r.Smoothing.EstimationSamples, r.Smoothing.Alpha)
		return WriteChart(filepath.Join(c.Out, certifiedChartFile), figure)
	case r.Corruptions != nil:
		figure := r.Corruptions.Chart(r.Top1)
		figure.Title = "Accuracy on corrupted images"
		figure.Subtitle = fmt.Sprintf("top-1 of %d images; severity 0 is clean", r.Images)
		if err := WriteChart(filepath.Join(c.Out, corruptionsChartFile), figure); err != nil {
			return err
		}
		return writeCorruptionSheet(ctx, s, c)
	}
	return nil
}
