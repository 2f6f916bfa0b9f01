package server

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"mp/coordinator"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/metrics/tensorboard"
)

// runSinks creates the sinks for jobs' events: the files in their run directories, the web page,
// Prometheus and, for events since startup, the console. It is safe for concurrent use.
type runSinks struct {
	runs           string // folder of run directories
	fixedRun       string // if set, the run directory of all jobs; see Config.Run
	LookupJob      func(job string) (*mppb.Job, error)
	claim          func(run string) error        // marks a run directory as its job's, or fails if another run has taken it over
	console        metrics.Sink                  // nil: none
	webSink        func(run string) metrics.Sink // sink of the web page; may be nil
	started        time.Time
	prometheusSink func(job string) metrics.Sink // nil: none
	log            *slog.Logger
	replicate      bool // see Config.Replicate

	openMu sync.Mutex
	logs   sync.Map // the *runLog of each job that has one open

	// rescued has the last events in a job's deleted logs, until they are reopened. No other coordinator may have them yet.
	rescued sync.Map

	lastFailure atomic.Pointer[error] // of any sink, since all events were last found recorded
}

func newRunSinks(c Config) *runSinks {
	return &runSinks{
		runs: c.Coordinator.RunsDir, fixedRun: c.Run, claim: func(string) error { return nil },
		console: c.Console, started: time.Now(), log: c.Log, replicate: c.Replicate,
	}
}

// sink returns the sink for the events of a job that arrive at this node, or nil if open finds no
// run. When its Emit returns, the event is in the files, or Err reports the failure. Events
// replicated from other nodes go only to the files, so that Prometheus counts each event
// once.
func (r *runSinks) sink(job string) (metrics.Sink, error) {
	log, err := r.open(job)
	if err != nil || log == nil {
		return nil, r.noteFailure(err)
	}
	all := metrics.Tee{log}
	if r.prometheusSink != nil {
		all = append(all, r.prometheusSink(job))
	}
	if r.console != nil {
		all = append(all, sinceFilter{sink: r.console, since: r.started})
	}
	return jobSink{all, log.uid, r}, nil
}

// open returns the log of a job's run, which the caller must close. The log is a shared sink that
// writes each event once to the JSONL logs, sample images and TensorBoard files, and maintains
// job.yaml. open creates the directory on first use. It returns nil for an unknown job, or one
// whose directory now belongs to another run.
func (r *runSinks) open(job string) (*runLog, error) {
	j, err := r.LookupJob(job)
	if errors.Is(err, client.ErrRefused) { // the job belonged to a cluster that no longer exists
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("find the run of %s: %w", job, err)
	}
	run := cmp.Or(r.fixedRun, j.Directory)
	if run == "" || !filepath.IsLocal(run) {
		return nil, fmt.Errorf("find the run of %s: invalid directory name %q", job, run)
	}
	r.openMu.Lock()
	defer r.openMu.Unlock()
	if value, ok := r.logs.Load(job); ok {
		previous := value.(*runLog)
		if previous.acquire() {
			return previous, nil
		}
		previous.rescue()
	}
	if err := r.claim(run); errors.Is(err, checkpoint.ErrOtherRun) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	dir := filepath.Join(r.runs, run)
	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return nil, fmt.Errorf("create the run directory: %w", err)
	}
	file := &jobFile{dir: dir, isDerived: r.replicate, lookupJob: func() (*mppb.Job, error) { return r.LookupJob(job) }, final: r.fixedRun != "" || j.Started != 0}
	if err := file.write(j); err != nil {
		return nil, err
	}
	files, err := r.openLogFiles(dir)
	if err != nil {
		return nil, err
	}
	all := metrics.Tee{metrics.NewSampleImageWriter(dir, files), file}
	l := &runLog{run: run, jobFile: file, uid: j.Uid, tail: metrics.Tail{Dir: dir}, seen: map[uint64]bool{}, refs: 1}
	l.mayHaveLostEvents.Store(j.Update > 0)
	// Every node writes under one name, so that the copy recorded at the end replaces the others.
	curves, err := tensorboard.New(tensorboard.Config{
		Dir: filepath.Join(dir, rundir.TensorBoardFolder), Name: coordinator.DefaultConfig().ID,
	}, l.readHistory)
	if err != nil {
		return nil, errors.Join(err, all.Close())
	}
	all = append(all, curves)
	if r.webSink != nil {
		all = append(all, r.webSink(run)) // after the files, because it makes the page read them
	}
	l.files = all
	l.curves = curves
	l.rescue = sync.OnceFunc(func() {
		if events := files.ReadUnlinked(); events != nil {
			r.rescued.Store(job, events)
		}
	})
	l.release = func() {
		l.rescue()
		r.logs.CompareAndDelete(job, l)
		r.hideOutdatedResults(dir)
	}
	r.mergeRescued(job, l)
	r.logs.Store(job, l)
	return l, nil
}

func (r *runSinks) mergeRescued(job string, l *runLog) {
	value, _ := r.rescued.LoadAndDelete(job)
	events, _ := value.([]metrics.Event)
	for _, e := range events {
		if e.SampleImage == nil { // the log lacks its pixels
			l.Emit(e)
		}
	}
}

// hideOutdatedResults updates TensorBoard after mp train, which may have replaced the weights of results. A cluster's
// runs have no such view, because it would miss later uploads and withdrawals.
func (r *runSinks) hideOutdatedResults(dir string) {
	if r.fixedRun == "" {
		return
	}
	if err := tensorboard.ShowResults(dir); err != nil {
		r.log.Warn("TensorBoard may show outdated results", "directory", dir, "error", err)
	}
}

// openLogFiles opens the logs in dir. If they are replicated, it drops damaged lines, whose events the other
// coordinators send again.
func (r *runSinks) openLogFiles(dir string) (*metrics.JSONL, error) {
	if !r.replicate {
		return metrics.NewJSONL(dir)
	}
	if dropped, err := metrics.DropCorruptLines(dir); err != nil {
		return nil, err
	} else if dropped > 0 {
		r.log.Warn("removed damaged lines from the logs of a run", "directory", dir, "lines", dropped)
	}
	files, err := metrics.NewJSONL(dir)
	if err == nil {
		files.Replicate()
	}
	return files, err
}

// noteFailure remembers err, unless it is nil, and returns it.
func (r *runSinks) noteFailure(err error) error {
	if err != nil {
		r.lastFailure.Store(&err)
	}
	return err
}

// jobSink drops the events of other jobs with the same name. A worker that outlived its cluster may still send them.
type jobSink struct {
	metrics.Tee
	uid   string
	sinks *runSinks
}

func (s jobSink) Err() error { return s.sinks.noteFailure(s.Tee.Err()) }

func (s jobSink) Emit(e metrics.Event) {
	if e.BelongsTo(s.uid) {
		s.Tee.Emit(e)
	}
}

// sinceFilter drops events older than since.
type sinceFilter struct {
	sink  metrics.Sink
	since time.Time
}

func (n sinceFilter) Emit(e metrics.Event) {
	if !e.Time.Before(n.since) {
		n.sink.Emit(e)
	}
}
