package report

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/internal/lists"
	"mp/internal/median"
	"mp/internal/quantity"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/result"
	"mp/run/stored"
)

// Run is the content of a run directory.
type Run struct {
	Input                  // the directory, training command and warnings
	Name            string // short, and unique within a report
	source          *stored.Run
	portable        bool           // omit this machine's paths
	start           *metrics.Start // the latest
	startTime       time.Time      // zero if unknown
	resumes         int
	roundingChanged bool // a worker logged metrics.TopicRounding

	gpuChecks    []metrics.Event // with a warning
	steps        []metrics.Step
	epochs       []metrics.Epoch
	validations  []metrics.Validation
	workers      map[uint64]bool // the IDs of those that reported
	epochsDone   int             // including those without a validation
	maxMembers   int             // of a view
	summary      *metrics.Summary
	goodput      *metrics.GoodputReport
	incidents    []incident       // in order
	collapse     *metrics.Message // the last warning of catastrophic overfitting; may be nil
	sampleImages []metrics.SampleImage
	evaluation   *result.Evaluation // a checkpoint's results on the validation images, from evaluation.json; may be nil
	saliency     *result.Saliency

	// The current results.
	attacks         []shownAttack
	worstCases      []shownAttack
	curvePoints     []shownAttack // of `mp attack --curve`
	explanations    []result.Record
	evaluateResults []measured
	convolutions    []result.Convolution
}

// incident is a fault, warning or resume.
type incident struct {
	at   time.Time
	text string
}

// newRun collects what a report shows of a run. It fails only if the path is not a run; corrupt files become
// warnings.
func newRun(in Input) (*Run, error) {
	r := &Run{Input: in, workers: map[uint64]bool{}}
	_, err := run.Open(in.Directory)
	if errors.As(err, new(run.NotFoundError)) {
		err = fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err != nil {
		return nil, err
	}

	saved, _ := checkpoint.LatestMeta(in.Directory) // before the logs, which may be growing; there may be none
	r.source = stored.Read(stored.Source{Name: in.Directory, Dir: in.Directory, OnEvent: r.applyEvent})
	r.warnAboutJobFile()
	history := r.source.History
	for _, d := range r.source.Damage {
		r.warnAboutDamage(d)
	}

	r.steps, _ = history.Steps()
	r.epochs = history.Epochs()
	r.validations = history.Validations()
	r.sampleImages = history.SampleImages()
	r.epochsDone = history.EpochsDone()

	coverage := &history.Coverage // finds the epochs and steps that the logs lack
	if epochs := coverage.Missing(max(coverage.Done(), saved.Epoch)); epochs != "" {
		r.warnf("The metrics of %s are missing from `%s`, so figures and totals leave them out.", epochs, rundir.MetricsFile)
	}
	if epochs := coverage.Incomplete(); epochs != "" {
		r.warnf("The metrics of some steps of %s are missing from `%s`.", epochs, rundir.MetricsFile)
	}
	if note := r.source.DescribeForeignBest(); note != "" {
		r.warnf("The run's options did not train the weights of its results: %s.", note)
	}

	r.readResults()
	return r, nil
}

// warnf records a problem with the run's files.
func (r *Run) warnf(format string, args ...any) {
	r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
}

func (r *Run) warnAboutJobFile() {
	switch err := r.source.JobErr; {
	case errors.Is(err, fs.ErrNotExist):
		r.warnf("There is no `%s`; options are taken from the event log.", rundir.JobFile)
	case err != nil:
		first, _, _ := strings.Cut(err.Error(), "\n")
		r.warnf("`%s` cannot be read (%s).", rundir.JobFile, first)
	}
}

func (r *Run) warnAboutDamage(damage run.LogDamage) {
	name := damage.File
	if damage.Truncated {
		r.warnf("Skipped the last line of `%s`, which is truncated: the run was interrupted while writing it.", name)
	}
	if damage.Invalid > 0 {
		r.warnf("Skipped %s of `%s` that cannot be parsed, starting at line %d.", quantity.Count(damage.Invalid, "line"), name, damage.First)
	}
	if damage.Err != nil {
		r.warnf("`%s` cannot be read (%v).", name, damage.Err)
	}
}

// applyEvent updates the run's start, collapse, worker statistics, summary, goodput and incidents from an event.
func (r *Run) applyEvent(e metrics.Event) {
	if r.startTime.IsZero() || e.Time.Before(r.startTime) {
		r.startTime = e.Time
	}
	if e.Message != nil && e.Message.Headline() != "" {
		r.collapse = e.Message
	}
	r.roundingChanged = r.roundingChanged || e.ChangesRounding()
	if e.GPUCheckWarning() != "" {
		r.gpuChecks = append(r.gpuChecks, e)
	}
	if e.View != nil {
		r.maxMembers = max(r.maxMembers, len(e.View.Members))
	}

	switch {
	case e.Start != nil:
		if r.start != nil {
			r.resumes++
		}
		r.start = e.Start
	case e.Worker != nil:
		r.workers[e.Worker.Worker] = true
	case e.Summary != nil:
		r.summary = e.Summary
	case e.Goodput != nil:
		r.goodput = e.Goodput
	// A view that a fault caused (Warning), or its first committed update (RecoverSeconds).
	case e.View != nil && (e.View.Warning || e.View.RecoverSeconds > 0):
		text := e.View.Reason
		if e.View.RecoverSeconds > 0 {
			text += fmt.Sprintf(": the next update was committed after %s", quantity.FormatSeconds(e.View.RecoverSeconds))
		}
		r.incidents = append(r.incidents, incident{e.Time, text})
	case e.Fault != nil && e.Fault.View == 0: // it caused no new view; otherwise that view's event repeats its text
		r.incidents = append(r.incidents, incident{e.Time, e.Fault.Text})
	case e.Message != nil && (e.Message.Warning || e.Message.Topic == "resume"):
		r.incidents = append(r.incidents, incident{e.Time, e.Message.Text})
	case e.Leader != nil && e.Leader.Previous != "":
		r.incidents = append(r.incidents,
			incident{e.Time, fmt.Sprintf("coordinator %s replaced %s as leader; leader election took %s",
				e.Leader.ID, e.Leader.Previous, quantity.FormatSeconds(e.Leader.Seconds))})
	}
}

// option returns the value of a job option in command-line syntax, or "" if it is unknown.
func (r *Run) option(name string) string {
	value := r.source.FormatOption(name)
	isDownload := (name == "init" || name == "model") && r.option("pretrained") != "" // in this machine's cache
	if hidesPath := r.portable || isDownload; hidesPath && filepath.IsAbs(value) {
		return filepath.Base(value)
	}
	return value
}

// isAdversarial reports whether the run uses adversarial training.
func (r *Run) isAdversarial() bool {
	a := r.option("adversarial")
	return a != "" && a != "none"
}

// bestValidation returns the validation of the best checkpoint, or nil.
func (r *Run) bestValidation() *metrics.Validation {
	for i := range slices.Backward(r.validations) {
		if r.validations[i].Best {
			return &r.validations[i]
		}
	}
	return nil
}

// showsTop5 reports whether the summary includes top-5 accuracy, which says little with few classes. If their
// number is unknown, a top-5 of 100 % in every epoch is taken as a sign of that.
func (r *Run) showsTop5() bool {
	if r.evaluation != nil {
		return r.evaluation.ShowsTop5()
	}
	return !r.start.HasFewClasses() && slices.ContainsFunc(r.validations, func(v metrics.Validation) bool { return v.Top5 < 100 })
}

// totalSeconds returns the training and validation time, or 0 if it is unknown.
func (r *Run) totalSeconds() float64 {
	if r.summary != nil {
		return r.summary.Seconds
	}
	return r.secondsUntil(math.MaxInt)
}

// throughput returns the training images per second over all epochs.
func (r *Run) throughput() float64 {
	images := 0.
	seconds := 0.
	for _, e := range r.epochs {
		images += e.ImagesPerSecond * e.Seconds
		seconds += e.Seconds
	}
	if seconds == 0 {
		return 0
	}
	return images / seconds
}

// epochSeconds returns the median time of an epoch.
func (r *Run) epochSeconds() float64 {
	return median.Of(lists.Map(r.epochs, func(e metrics.Epoch) float64 { return e.Seconds }))
}

// peakMemory returns the maximum memory use of the logged steps, in bytes.
func (r *Run) peakMemory() int64 {
	most := int64(0)
	for _, s := range r.steps {
		most = max(most, s.MemoryBytes)
	}
	return most
}

// Summary holds a run's main results. Unknown values are omitted from JSON.
type Summary struct {
	BestTop1   *float64 `json:"best_top1,omitempty"` // per cent
	BestTop5   *float64 `json:"best_top5,omitempty"`
	BestEpoch  int      `json:"best_epoch,omitempty"`
	Epochs     int      `json:"epochs,omitempty"` // done
	RobustTop1 *float64 `json:"robust_top1,omitempty"`
	Seconds    float64  `json:"seconds,omitempty"`
	Parameters int64    `json:"parameters,omitempty"`
}

// Summary returns the run's main results.
func (r *Run) Summary() Summary {
	f := Summary{Seconds: r.totalSeconds(), Epochs: r.epochsDone}
	if v := r.bestValidation(); v != nil {
		f.BestTop1 = &v.Top1
		f.BestTop5 = &v.Top5
		f.BestEpoch = v.Epoch
		if v.Robust != nil {
			f.RobustTop1 = &v.Robust.Top1
		}
	}
	if r.evaluation != nil {
		f.Parameters = r.evaluation.Parameters
	}
	return f
}

func listSources(runs ...*Run) []*stored.Run {
	return lists.Map(runs, func(r *Run) *stored.Run { return r.source })
}
