package experiment

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"mp/internal/jobstate"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
)

// States of a run. The others are in package jobstate.
const (
	stateStopped    = "stopped" // unfinished, and no process trains it
	stateUnreadable = "unreadable"
	stateDuplicate  = "duplicate" // a newer run has the same options and seed
	stateUnmeasured = "unmeasured"
)

// Source locates a run.
type Source struct {
	Name  string // for display
	Dir   string
	Files fs.FS // the content of Dir; nil: os.DirFS

	// What a cluster knows about the run's job; zero without one.
	State, Reason string
	Spec          *job.Spec         // for a job whose directory is still empty
	Inputs        map[string]string // SHA-256 by path in the run
	Err           error             // why Dir could not be downloaded
}

// Run is what a table needs of a run directory. It is safe for concurrent use.
type Run struct {
	name, state, reason string
	crash               string // why all workers exited since the last start, if they did
	started             time.Time
	spec                job.Spec
	options             values     // nil if the job is unknown
	content             values     // see stage
	ancestors           []ancestor // nearest first

	results     result.Store
	epochs      []metrics.Epoch
	validations []metrics.Validation
	attacks     []Attack // including those on earlier weights; oldest first
	notes       []string
}

// IsDone reports whether the run has finished training.
func (r *Run) IsDone() bool { return r.state == jobstate.Done }

// NewUnreadableRun returns a run whose directory cannot be opened.
func NewUnreadableRun(name string, err error) *Run {
	return &Run{name: name, state: stateUnreadable, reason: err.Error()}
}

// ReadRun reads a run of any version. Damage becomes its state, or a note in the table.
func ReadRun(s Source) *Run {
	if s.Files == nil {
		s.Files = os.DirFS(s.Dir)
	}
	r := &Run{name: s.Name}
	starts := r.readLogs(s.Files)
	r.resolveState(s)
	spec, err := run.SpecIn(s.Files)
	if err != nil && s.Spec != nil {
		spec, err = *s.Spec, nil
	}
	if err == nil {
		r.setOptions(s, spec, starts)
	}
	if err = errors.Join(s.Err, checkpoint.CheckRunVersion(s.Dir), err); err != nil {
		r.state, r.reason = stateUnreadable, err.Error()
	}
	r.results = result.Read(s.Dir, s.Files)
	if r.IsDone() {
		r.collectAttacks()
	}
	return r
}

// HasFinished is IsDone for the run in dir. It reads only the logs.
func HasFinished(dir string) bool {
	var r Run
	r.readLogs(os.DirFS(dir))
	return r.IsDone()
}

// readLogs sets the run's metrics and logged state, and returns its starts.
func (r *Run) readLogs(files fs.FS) (starts []*metrics.Start) {
	var history metrics.History
	headline := ""
	events, damage := run.Outline(files)
	for e := range events {
		history.Add(e)
		if r.started.IsZero() {
			r.started = e.Time
		}
		switch {
		case e.Start != nil:
			starts, r.crash = append(starts, e.Start), ""
		case e.Message != nil && e.Message.Topic == metrics.TopicCrash:
			r.crash = e.Message.Text
		case e.Summary != nil:
			r.state, headline = jobstate.Done, e.Summary.Headline
		case e.Message != nil && e.Message.EnteredState() != "":
			r.state, r.reason = e.Message.EnteredState(), e.Message.Text
		}
	}
	for _, d := range damage {
		if d.Invalid > 0 || d.Err != nil {
			r.notes = append(r.notes, d.File+" could not be read completely")
		}
	}
	if headline != "" {
		r.notes = append(r.notes, headline)
	}
	r.epochs, r.validations = history.Epochs(), history.Validations()
	return starts
}

func (r *Run) resolveState(s Source) {
	switch {
	case s.State == jobstate.Copying: // its weights are final
		r.state = jobstate.Done
	case s.State != "":
		r.state, r.reason = s.State, s.Reason
	case jobstate.HasEnded(r.state):
	case r.crash != "" && !run.InUse(s.Dir):
		r.state, r.reason = jobstate.Failed, r.crash
	case r.state == "" || !run.InUse(s.Dir):
		r.state, r.reason = stateStopped, "training has not finished"
	default:
		r.reason = ""
	}
}

// findValidation returns the logged validation of the best or last weights.
func (r *Run) findValidation(weights string) (metrics.Validation, bool) {
	saved, hasCheckpoint := r.results.Checkpoint(weights)
	for _, v := range slices.Backward(r.validations) {
		isBestInLog := !hasCheckpoint && weights == checkpoint.WeightsBest && v.Best
		if isBestInLog || hasCheckpoint && v.Epoch == saved.Meta.Epoch {
			return v, true
		}
	}
	if weights == checkpoint.WeightsBest && r.hasInheritedBest() { // only the parent has logged it
		return metrics.Validation{Epoch: saved.Meta.Epoch, Images: r.validations[0].Images, Top1: saved.Meta.BestTop1}, true
	}
	return metrics.Validation{}, false
}
