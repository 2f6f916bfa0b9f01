package web

import (
	"bytes"
	"cmp"
	"encoding/json"
	"strconv"
	"strings"
	"time"

	"mp/internal/jobstate"
	"mp/run/metrics"
	"mp/run/stored"
)

// stateUnknown is the state of a run without events, whose job no connected cluster knows.
const stateUnknown = "unknown"

// Run is the summary of a run. Unknown values are omitted.
type Run struct {
	Name   string `json:"name"`  // directory name
	State  string `json:"state"` // one of jobstate.All, stateUnknown or stored.StateStopped
	Reason string `json:"reason,omitempty"`
	Job    string `json:"job,omitempty"` // job ID in the connected cluster

	Undelivered []string `json:"undelivered,omitempty"` // see Job.Undelivered

	Dataset       string     `json:"dataset,omitempty"` // path, as in the job
	ValSHA256     string     `json:"val_sha256,omitempty"`
	Model         string     `json:"model,omitempty"`
	Recipe        string     `json:"recipe,omitempty"`
	HasFewClasses bool       `json:"few_classes,omitempty"`  // too few for top-5 accuracy
	Unsupervised  bool       `json:"unsupervised,omitempty"` // its accuracies are not measured, and 0
	Device        string     `json:"device,omitempty"`       // description of the device of the worker that emits the run's events
	Version       string     `json:"version,omitempty"`
	StartTime     *time.Time `json:"began,omitempty"`  // time of the first event
	LastEventTime *time.Time `json:"newest,omitempty"` // time of the last event

	Update     int                 `json:"update"`
	Updates    int                 `json:"updates"` // total; 0 if not known yet
	Epoch      int                 `json:"epoch"`
	Epochs     int                 `json:"epochs"`
	Step       *metrics.Step       `json:"step,omitempty"` // latest
	StepTime   *time.Time          `json:"step_time,omitempty"`
	LastEpoch  *metrics.Epoch      `json:"last_epoch,omitempty"` // its means are steadier than Step, which may cover a few images
	Best       *metrics.Validation `json:"best,omitempty"`
	Validation *metrics.Validation `json:"validation,omitempty"` // latest
	Workers    int                 `json:"workers"`              // with shards in the latest view
	Faults     int                 `json:"faults"`               // that caused a view change
	SHA256     string              `json:"sha256,omitempty"`     // of the final weights

	Problems []string `json:"problems,omitempty"` // problems with the log files, for display

	jobName string // its --name, or else its model
	logged  stored.LoggedState
}

// apply updates the summary with an event.
func (r *Run) apply(e metrics.Event) {
	if !e.Time.IsZero() {
		t := e.Time
		if r.StartTime == nil {
			r.StartTime = &t
		}
		if r.LastEventTime == nil || t.After(*r.LastEventTime) {
			r.LastEventTime = &t
		}
	}

	r.logged.Add(e)
	switch {
	case e.Start != nil:
		if r.Updates != 0 && r.Updates != e.Start.Updates { // a new batch size renumbers the updates
			r.Update = 0
		}
		r.Device = e.Start.Device
		r.Updates = e.Start.Updates
		r.Version = e.Start.Version
		r.ValSHA256 = e.Start.ValSHA256
		r.Update = max(r.Update, e.Start.Update)
		r.HasFewClasses = e.Start.HasFewClasses()
		r.applySpec(e.Start.Job)
	case e.Step != nil:
		s := *e.Step
		t := e.Time
		r.Step = &s
		r.StepTime = &t
		r.Update = s.Update
		r.Epoch = s.Epoch
		r.Epochs = s.Epochs
	case e.Epoch != nil:
		r.Update = e.Epoch.Update
		r.Epoch = e.Epoch.Epoch
		r.Epochs = e.Epoch.Epochs
		r.LastEpoch = new(*e.Epoch)
	case e.Validation != nil:
		v := *e.Validation
		r.Validation = &v
		if v.Best {
			r.Best = &v
		}
	case e.View != nil:
		r.applyView(*e.View)
	case e.Summary != nil:
		r.SHA256 = e.Summary.SHA256
	}
}

// applyView counts a fault if one caused the view, and updates the number of workers with shards.
func (r *Run) applyView(v metrics.View) {
	if v.Warning && v.RecoverSeconds == 0 { // caused by a fault, and not the later report of its recovery
		r.Faults++
	}
	if len(v.Members) > 0 {
		r.Workers = 0
		for _, m := range v.Members {
			if len(m.Shards) > 0 {
				r.Workers++
			}
		}
	}
}

// applySpec copies the options shown in the run list from a job's JSON.
func (r *Run) applySpec(job json.RawMessage) {
	var s struct {
		Data, Name, Model, Recipe, Outputs string
		Epochs                             int
	}
	if json.Unmarshal(job, &s) == nil {
		r.Dataset = cmp.Or(s.Data, r.Dataset)
		r.Model = s.Model
		r.Recipe = s.Recipe
		r.Unsupervised = s.Outputs != ""
		r.Epochs = max(r.Epochs, s.Epochs)
		r.jobName = cmp.Or(s.Name, s.Model)
	}
}

// resolveState sets the run's state. If known is true, j is its job in the cluster, whose state takes precedence
// unless the logs already record the end of the job. It also takes the job's ID, progress and digest from j.
func (r *Run) resolveState(j Job, known bool, dir string) {
	r.Reason = ""
	r.Job = ""
	r.Undelivered = j.Undelivered
	switch {
	case known:
		r.State = j.State
		r.Reason = cmp.Or(j.Waiting, j.Reason) // Waiting: why the job has no workers
		r.Job = j.ID
		if !jobstate.HasEnded(j.State) && jobstate.HasEnded(r.logged.State) {
			r.State, r.Reason = r.logged.Resolve(stored.Source{Dir: dir})
		}
		r.Update = max(r.Update, int(j.Update))
		r.Updates = max(r.Updates, int(j.Updates))
		r.SHA256 = cmp.Or(j.SHA256, r.SHA256)
	case r.StartTime == nil && r.logged.State == "":
		r.State = stateUnknown
	default:
		r.State, r.Reason = r.logged.Resolve(stored.Source{Dir: dir})
	}
}

// Setting is one option of a job.
type Setting struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// parseSettings returns a job's options in their stored order. Without JSON, it reads the "name:
// value" lines of job.yaml.
func parseSettings(job json.RawMessage, yaml []byte) []Setting {
	all := []Setting{}
	d := json.NewDecoder(bytes.NewReader(job))
	d.UseNumber()
	if t, err := d.Token(); err == nil && t == json.Delim('{') {
		for d.More() {
			name, err := d.Token()
			var value any
			if err != nil || d.Decode(&value) != nil {
				break
			}
			key, _ := name.(string)
			all = append(all, Setting{key, settingText(value)})
		}
		return all
	}

	for line := range strings.Lines(string(yaml)) {
		name, value, ok := strings.Cut(strings.TrimRight(line, "\r\n"), ": ")
		if !ok || name == "" {
			continue
		}
		if name[0] == ' ' || name[0] == '#' { // continuation or comment
			continue
		}
		if s, err := strconv.Unquote(value); err == nil {
			value = s
		}
		all = append(all, Setting{name, value})
	}
	return all
}

// settingText formats a decoded JSON value for display.
func settingText(value any) string {
	if text, ok := value.(string); ok {
		return text
	}
	text, _ := json.Marshal(value) // it was decoded from JSON
	return string(text)
}
