package web

import (
	"encoding/json"
	"slices"
	"strings"

	"mp/run/metrics"
	"mp/run/stored"
)

// State is the frequently changing part of a Snapshot. A stream sends all of it on each change.
type State struct {
	Run
	WorkerRows  []Worker               `json:"crew"`
	Goodput     *metrics.GoodputReport `json:"goodput,omitempty"` // nil: nothing to measure yet
	Ledger      []Ledger               `json:"ledger"`
	Checkpoints []Checkpoint           `json:"checkpoints"`
	// Cluster is one of "knows": the cluster has the job, and supplies its ledger, checkpoints and
	// worker phases; "forgot": it does not have the job; "silent": it is unreachable; "none": there
	// is no cluster.
	Cluster      string `json:"cluster"`
	ClusterError string `json:"trouble,omitempty"`
	Revision     int    `json:"revision"` // changes whenever the history changes other than by appending
}

// Snapshot is the complete state of a run up to Cursor.
type Snapshot struct {
	State
	Cursor        string                `json:"cursor"` // byte offsets in the log files, from which a stream continues
	Config        []Setting             `json:"config"`
	Steps         Columns               `json:"steps"`
	Charts        []Chart               `json:"charts"` // of Steps
	EpochList     []metrics.Epoch       `json:"epoch_list"`
	Validations   []metrics.Validation  `json:"validations"`
	Events        []metrics.Event       `json:"story"`
	DroppedEvents int                   `json:"forgotten"` // number of older events that were dropped
	SampleImages  []metrics.SampleImage `json:"pictures"`
	Tables        []string              `json:"tables"` // names of downloadable CSV files

	Chosen  []string        `json:"chosen"` // the options in Config that the user set
	Parents []stored.Parent `json:"parents"`
	IsLocal bool            `json:"local"`   // trained by `mp train`
	Command string          `json:"command"` // serves this page after the server has exited
}

// Columns holds the logged steps by column, in training order. Long runs are downsampled to one
// point per Each steps: the mean for noisy metrics, and the last value for the others.
type Columns struct {
	Each    int                        `json:"each"`
	Update  []int                      `json:"update"`
	Time    []int64                    `json:"time"` // Unix milliseconds
	Numbers map[string][]metrics.Value `json:"-"`    // by name; inlined in JSON
}

// MarshalJSON writes every column under its own name.
func (c Columns) MarshalJSON() ([]byte, error) {
	all := map[string]any{"each": c.Each, "update": c.Update, "time": c.Time}
	for name, column := range c.Numbers {
		all[name] = column
	}
	return json.Marshal(all)
}

// Chart describes the chart of a per-step metric; see metrics.StepMetric.
type Chart struct {
	Name     string `json:"name"` // of its column
	Title    string `json:"title"`
	Axis     string `json:"axis"`      // label of the y axis
	Cluster  bool   `json:"cluster"`   // describes the speed of the workers, not learning
	Measured bool   `json:"measured"`  // the metric is optional: 0 means not measured
	FromZero bool   `json:"from_zero"` // the axis starts at zero
	Noisy    bool   `json:"noisy"`     // downsampling averages the values
	Fraction bool   `json:"share"`     // the values are fractions of 1
}

// charts returns the per-step charts in display order.
func charts() (all []Chart) {
	for _, n := range metrics.StepMetrics() {
		if n.Title != "" {
			all = append(all, Chart{
				Name: n.Name, Title: n.Title, Axis: axisLabel(n), Cluster: strings.HasPrefix(n.Curve, "speed/"),
				Measured: n.Optional, FromZero: n.FromZero, Noisy: n.Noisy, Fraction: n.Fraction,
			})
		}
	}
	return all
}

// axisLabel names a metric's values on the y axis of its chart.
func axisLabel(n metrics.StepMetric) string {
	label := strings.ReplaceAll(n.Name, "_", " ")
	if n.Fraction {
		label += ", %"
	}
	return label
}

// maxPoints limits the points per column. It exceeds a screen's width in pixels.
const maxPoints = 4000

// snapshot returns the run's current Snapshot, merged with the cluster's information. yaml is the run's job file,
// which is used if the logs lack the options.
func (b *loadedRun) snapshot(c clusterInfo, yaml []byte, dir string) Snapshot {
	b.mu.Lock()
	defer b.mu.Unlock()
	return Snapshot{
		State: b.stateLocked(c, dir), Cursor: b.pos.String(), Config: slices.DeleteFunc(parseSettings(b.job, yaml), isMethodGraph),
		Steps: b.downsampleSteps(maxPoints), Charts: append(charts(), b.scalarCharts()...),
		EpochList: b.history.Epochs(), Validations: b.history.Validations(), Events: cloneNonNil(b.events), DroppedEvents: b.droppedEvents,
		SampleImages: keepLast(b.history.SampleImages(), maxSampleImages),
	}
}

// cloneNonNil returns a copy of s that encodes as a JSON array even if empty.
func cloneNonNil[T any](s []T) []T { return append([]T{}, s...) }

// currentState returns the run's State.
func (b *loadedRun) currentState(c clusterInfo, dir string) State {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.stateLocked(c, dir)
}

// stateLocked is currentState with b.mu held.
func (b *loadedRun) stateLocked(c clusterInfo, dir string) State {
	s := State{
		Run: b.run, Goodput: b.goodput(), Ledger: cloneNonNil(c.detail.Ledger), Checkpoints: cloneNonNil(c.detail.Checkpoints),
		Cluster: c.status, Revision: b.history.Revision(),
	}

	// The logs may also have abandoned and late validations.
	s.Best = nil
	s.Validation = nil
	for _, v := range b.history.Validations() {
		s.Validation = &v
		if v.Best {
			s.Best = &v
		}
	}

	s.resolveState(c.job, c.known, dir) // combines the job's state with that in the logs
	if c.err != nil {
		s.ClusterError = c.err.Error()
	}
	s.WorkerRows = b.workerRows(c.detail)
	return s
}

// downsampleSteps returns the steps as columns of at most n points.
func (b *loadedRun) downsampleSteps(n int) Columns {
	steps, times := b.history.Steps()
	c := Columns{Each: max(1, (len(steps)+n-1)/n), Update: []int{}, Time: []int64{}, Numbers: map[string][]metrics.Value{}}
	for first := 0; first < len(steps); first += c.Each {
		last := min(first+c.Each, len(steps)) - 1
		c.Update = append(c.Update, steps[last].Update)
		c.Time = append(c.Time, times[last].UnixMilli())
	}

	for _, n := range metrics.StepMetrics() {
		if n.Title == "" && n.Name != "top1" && n.Name != "top5" { // accuracy is drawn by epoch
			continue
		}
		column := []metrics.Value{}
		for group := range slices.Chunk(steps, c.Each) {
			if !n.Noisy {
				group = group[len(group)-1:]
			}
			sum := 0.
			for _, step := range group {
				sum += n.Value(step)
			}
			column = append(column, metrics.Value(sum/float64(len(group))))
		}
		c.Numbers[n.Name] = column
	}
	addScalarColumns(&c, steps)
	return c
}
