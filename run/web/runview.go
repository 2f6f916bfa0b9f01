package web

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"mp/internal/jobstate"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/metrics"
)

// loadedRun is the content of a run's log files, read incrementally. Its memory is bounded, except
// for a few hundred bytes per logged step and epoch.
type loadedRun struct {
	name string

	mu sync.Mutex
	logState
}

// logState is the state accumulated from a run's log files.
type logState struct {
	pos cursor          // bytes read of each log file
	run Run             // the summary, as in the list of runs
	job json.RawMessage // latest spec

	history       metrics.History // steps, epochs and validations, without those that a rollback or resume superseded
	events        []metrics.Event // the last maxEvents views, faults, messages and similar events
	droppedEvents int             // number of older events
	workers       map[uint64]*Worker
	members       []metrics.ViewMember

	tracker       metrics.GoodputTracker
	loggedGoodput *metrics.GoodputReport // as logged by the run
	invalidLines  int                    // lines that are not valid events
}

// Limits of a loadedRun.
const (
	maxEvents       = 2000
	maxSampleImages = 400
	maxSkews        = 24 // ArrivalSkew values per worker
)

// Worker is the status of a worker in the latest view.
type Worker struct {
	Worker uint64 `json:"worker"`
	Name   string `json:"name"`
	Shards []int  `json:"shards"`

	// From its latest report; Reported is nil before the first.
	Reported        *time.Time `json:"reported,omitempty"`
	Update          int        `json:"update"`
	ShardSeconds    float64    `json:"shard_seconds"`
	ImagesPerSecond float64    `json:"images_per_second"`
	MemoryBytes     int64      `json:"memory_bytes"`
	ArrivalSkew     float64    `json:"arrival_skew"` // seconds per step that the ring waits for it
	ReduceSeconds   float64    `json:"reduce_seconds"`
	ReduceHidden    float64    `json:"reduce_hidden"` // fraction of the all-reduce time that overlaps with computation
	Skews           []float64  `json:"skews"`         // from the recent reports, oldest first

	GPU      *metrics.GPU      `json:"gpu,omitempty"` // nil without a GPU or driver statistics
	StepTime *metrics.StepTime `json:"step_time,omitempty"`

	// From the cluster, if it knows the job.
	Host    string `json:"host,omitempty"`
	Device  string `json:"device,omitempty"`
	State   string `json:"state,omitempty"`
	Phase   string `json:"phase,omitempty"`
	Standby string `json:"standby,omitempty"` // why the job runs without this worker
}

func newLoadedRun(name string) *loadedRun { return &loadedRun{name: name, logState: newLogState(name)} }

func newLogState(name string) logState {
	return logState{run: Run{Name: name}, workers: map[uint64]*Worker{}}
}

// refresh reads the lines appended since the last call. If the log files were replaced, it discards the state and
// reads them from the start.
func (b *loadedRun) refresh(dir *os.Root) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	p, replaced, err := openRunLogs(dir, b.pos)
	if err == nil && replaced { // start over
		b.logState = newLogState(b.name)
		p, _, err = openRunLogs(dir, b.pos)
	}
	if err != nil {
		return err
	}
	defer p.close()

	if err := b.read(p); err != nil {
		return fmt.Errorf("read run %s: %w", b.name, err)
	}
	b.pos = p.cursor()
	b.run.Problems = logProblems(p, b.invalidLines)
	return nil
}

// logProblems describes missing log files and invalid lines.
func logProblems(p runLogs, invalid int) []string {
	var all []string
	if p.metrics.file == nil {
		all = append(all, "There is no "+rundir.MetricsFile+" yet: no step has been reported.")
	}
	if p.events.file == nil {
		all = append(all, "There is no "+rundir.EventsFile+", so the run's events are unknown.")
	}
	if invalid > 0 {
		all = append(all, fmt.Sprintf("Skipped %d invalid lines in %s and %s.", invalid, rundir.MetricsFile, rundir.EventsFile))
	}
	return all
}

// read applies the lines of both files in the order in which they were logged.
func (b *loadedRun) read(p runLogs) error {
	for e := range metrics.Interleave(p.events.Events(), p.metrics.Events()) {
		b.apply(e)
	}
	b.invalidLines += p.events.Invalid + p.metrics.Invalid
	return errors.Join(p.events.Err, p.metrics.Err)
}

// apply updates the run's state with an event.
func (b *loadedRun) apply(e metrics.Event) {
	previous := b.run.logged.State // the job's state according to the logs
	b.run.apply(e)
	wasWaiting := previous == jobstate.Paused || previous == jobstate.Queued
	if wasWaiting && b.run.logged.State == jobstate.Running {
		b.tracker.Resume(e.Time) // a requested pause does not reduce goodput
	}
	b.tracker.Add(e)
	b.history.Add(e)

	switch {
	case e.Start != nil:
		if len(e.Start.Job) > 0 {
			b.job = slices.Clone(e.Start.Job)
		}
		s := *e.Start
		s.Job = nil // already in Snapshot.Config
		e.Start = &s
		b.appendEvent(e)
	case e.Worker != nil:
		b.applyWorkerReport(*e.Worker, e.Time)
	case e.Goodput != nil:
		b.loggedGoodput = e.Goodput
	case e.View != nil:
		b.applyView(*e.View)
		b.appendEvent(e)
	case e.Leader != nil, e.Fault != nil, e.Message != nil, e.Summary != nil:
		b.appendEvent(e)
	}
}

// appendEvent adds e to the event list, dropping the oldest beyond maxEvents.
func (b *loadedRun) appendEvent(e metrics.Event) {
	e.Origin = nil // the page does not need the NATS sequence number
	b.events = append(b.events, e)
	if len(b.events) > maxEvents {
		b.droppedEvents += len(b.events) - maxEvents
		b.events = keepLast(b.events, maxEvents)
	}
}

// keepLast drops all but the last n elements, in place.
func keepLast[T any](all []T, n int) []T {
	if len(all) <= n {
		return all
	}
	return slices.Delete(all, 0, len(all)-n)
}

// applyView records the members of a view, and forgets the reports of other workers.
func (b *loadedRun) applyView(v metrics.View) {
	if len(v.Members) == 0 { // idle, or replaced before its members were recorded
		return
	}
	b.members = slices.Clone(v.Members)
	for id := range b.workers {
		if !slices.ContainsFunc(b.members, func(m metrics.ViewMember) bool { return m.Worker == id }) {
			delete(b.workers, id)
		}
	}
}

// applyWorkerReport replaces a worker's statistics with those of w, and extends its history of
// arrival skews.
func (b *loadedRun) applyWorkerReport(w metrics.Worker, at time.Time) {
	k := b.workers[w.Worker]
	if k == nil {
		k = &Worker{Worker: w.Worker}
		b.workers[w.Worker] = k
	}
	skews := keepLast(append(k.Skews, w.ArrivalSkew), maxSkews)
	*k = Worker{
		Worker: w.Worker, Name: w.Name, Shards: slices.Clone(w.Shards), Reported: &at, Update: w.Update,
		ShardSeconds: w.ShardSeconds, ImagesPerSecond: w.ImagesPerSecond, MemoryBytes: w.MemoryBytes, ArrivalSkew: w.ArrivalSkew,
		ReduceSeconds: w.ReduceSeconds, ReduceHidden: w.ReduceHidden, Skews: skews, GPU: w.GPU, StepTime: w.StepTime,
	}
}

// workerRows returns the workers of the latest view in rank order, merged with d, the cluster's description of the
// job. Workers that only the cluster knows come last.
func (b *loadedRun) workerRows(d Detail) []Worker {
	all := []Worker{}
	for _, m := range b.members {
		w := Worker{Worker: m.Worker, Skews: []float64{}}
		if k := b.workers[m.Worker]; k != nil {
			w = *k
			w.Skews = slices.Clone(k.Skews)
		}
		w.Name = m.Name
		w.Shards = cloneNonNil(m.Shards)
		all = append(all, w)
	}

	for _, m := range d.Workers {
		i := slices.IndexFunc(all, func(w Worker) bool { return w.Worker == m.Worker })
		if i < 0 { // not in a logged view
			all = append(all, Worker{Worker: m.Worker, Name: m.Name, Shards: []int{}, Skews: []float64{}})
			i = len(all) - 1
		}

		w := &all[i]
		w.Host = m.Host
		w.Device = m.Device
		w.State = m.State
		w.Phase = m.Phase
		w.Standby = m.Standby

		s := m.Status
		if w.Reported != nil && s.Update > w.Update && s.ShardSeconds > 0 { // a long run logs few reports
			w.Update = s.Update
			w.ShardSeconds = s.ShardSeconds
			w.ImagesPerSecond = s.ImagesPerSecond
			w.MemoryBytes = s.MemoryBytes
			w.ArrivalSkew = s.ArrivalSkew
			w.StepTime = cmp.Or(s.StepTime, w.StepTime)
		}
	}
	return all
}

// goodput returns the goodput so far, or nil before the second step.
func (b *loadedRun) goodput() *metrics.GoodputReport {
	if b.loggedGoodput != nil {
		return b.loggedGoodput
	}
	if r := b.tracker.Report(); r.WallSeconds > 0 {
		return &r
	}
	return nil
}

// readJob returns a run's migrated job file, or nil if it is unreadable.
func readJob(dir *os.Root) []byte {
	text, _ := run.JobYAML(dir.FS())
	return text
}
