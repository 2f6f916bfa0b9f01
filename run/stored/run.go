package stored

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"mp/internal/jobstate"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

// Source locates a run.
type Source struct {
	Name  string // for display
	Dir   string
	Files fs.FS // the content of Dir; nil: os.DirFS

	// OnEvent, if set, is called with every event of the logs, superseded or not. The run then keeps its History.
	OnEvent func(metrics.Event)

	// What a cluster knows about the run's job; zero without one.
	State, Reason string
	Spec          *job.Spec         // for a job whose directory is still empty
	Inputs        map[string]string // SHA-256 by path in the run
	Err           error             // why Dir could not be downloaded
}

// Run is the content of a run directory. It is safe for concurrent use.
type Run struct {
	Name    string // Source.Name
	Dir     string
	State   string // one of jobstate.All, StateStopped or StateUnreadable
	Reason  string // for the state
	started time.Time
	Spec    job.Spec  // as the workers logged it, without its graphs
	Options Values    // those that define the experiment; nil if the job is unknown
	Written *job.Spec // the job file, which has the user's paths, or else the logged job; nil without either
	JobErr  error     // why the job file cannot be read

	Results     Results
	Epochs      []metrics.Epoch
	Validations []metrics.Validation
	History     *metrics.History // nil without Source.OnEvent
	Damage      []run.LogDamage
	Notes       []string // caveats, other than those of Results

	content      Values     // see stage
	ancestors    []ancestor // nearest first
	methodChange methodChange
}

// IsDone reports whether the run has finished training.
func (r *Run) IsDone() bool { return r.State == jobstate.Done }

// DescribeValidationNoise returns a caveat about the logged accuracies of a run with --noise, or else "".
func (r *Run) DescribeValidationNoise() string {
	if r.Spec.Noise == 0 {
		return ""
	}
	return fmt.Sprintf("validation during training used images with Gaussian noise %g; mp evaluate measures the accuracy without noise", r.Spec.Noise)
}

// LabelValidation returns label, which names the logged validation or its images, with the noise that was added to them.
func (r *Run) LabelValidation(label string) string {
	if r.Spec.Noise == 0 {
		return label
	}
	return fmt.Sprintf("%s with noise %g", label, r.Spec.Noise)
}

// NewUnreadableRun returns a run whose directory cannot be opened.
func NewUnreadableRun(name string, err error) *Run {
	return &Run{Name: name, State: StateUnreadable, Reason: err.Error()}
}

// Read reads a run of any version. Damage becomes its state, or a note.
func Read(s Source) *Run {
	if s.Files == nil {
		s.Files = os.DirFS(s.Dir)
	}
	r := &Run{Name: s.Name, Dir: s.Dir}
	starts := r.readLogs(s)
	r.JobErr = r.readJob(s, starts)
	if err := errors.Join(s.Err, checkpoint.CheckRunVersion(s.Dir), r.JobErr); err != nil {
		r.State = StateUnreadable
		r.Reason = err.Error()
	}
	r.Results = ReadResults(s)
	return r
}

// readLogs sets the run's metrics and state, and returns its starts.
func (r *Run) readLogs(s Source) (starts []*metrics.Start) {
	history := &metrics.History{}
	events, damage := run.Outline(s.Files)
	if s.OnEvent != nil {
		events, damage = run.Events(s.Dir)
		r.History = history
	}

	var logged LoggedState
	headline := ""
	for e := range events {
		if s.OnEvent != nil {
			s.OnEvent(e)
		}
		history.Add(e)
		logged.Add(e)
		if r.started.IsZero() {
			r.started = e.Time
		}
		if e.Start != nil {
			starts = append(starts, e.Start)
		}
		if e.Summary != nil {
			headline = e.Summary.Headline
		}
		if warning := e.GPUCheckWarning(); warning != "" {
			r.Notes = append(r.Notes, warning)
		}
	}

	for _, d := range damage {
		if d.Invalid > 0 || d.Err != nil {
			r.Notes = append(r.Notes, d.File+" could not be read completely")
		}
	}
	if headline != "" {
		r.Notes = append(r.Notes, headline)
	}
	r.Damage = damage
	r.Epochs = history.Epochs()
	r.Validations = history.Validations()
	r.State, r.Reason = logged.Resolve(s)
	return starts
}
