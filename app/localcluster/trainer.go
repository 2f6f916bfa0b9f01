package localcluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"mp/coordinator"
	"mp/coordinator/server"
	"mp/internal/perm"
	"mp/internal/process"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/protocol/client"
	"mp/protocol/health"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
)

// ErrNotStarted is wrapped by the error of a run that ended before its first update.
var ErrNotStarted = errors.New("the run did not start")

// Config configures a run of `mp train` and its output.
type Config struct {
	Spec job.Spec
	// Recorded is Spec as written to job.yaml. It includes the initial weights, and a model graph
	// that is too large for a cluster job.
	Recorded     job.Spec
	Data         *mppb.Dataset // the hashes and sizes of the packs
	Fingerprint  string        // SHA-256 of the job's resolved options and inputs
	Packs        []*os.File    // training, validation and, if any, --extra-data
	Skipped      int           // unreadable images omitted from the packs
	LeftOut      int           // unreadable images, and those that are in no split
	Devices      []string      // per worker: "cpu" or a GPU index
	MixedDevices bool          // they are GPUs of different types
	NoGraphs     bool          // disables CUDA graphs
	AllReduce    string        // --allreduce of workers on GPUs
	Directory    string        // run directory; must exist
	Fresh        bool          // Directory was created for this run
	FailAfter    time.Duration // heartbeat timeout after which a worker counts as failed
	Web          server.WebConfig
	Copying      server.CopyConfig // remote copies of checkpoints
	Track        server.Tracking   // export to MLflow
	Monitor      *health.Monitor
	Version      string

	Console interface { // displays events
		metrics.Sink
		io.Closer
	}
	Out      io.Writer                    // other user-facing output
	Terminal bool                         // Out is a terminal
	Verbose  bool                         // show the events of the cluster even with one worker
	Logger   func(io.Writer) *slog.Logger // creates the coordinator's logger
}

// Trainer runs a cluster on one machine: a coordinator in this process, and a child process for
// each worker.
type Trainer struct {
	Config
	startTime    time.Time
	filter       *ConsoleFilter // in front of Console; also collects the statistics for the summary
	secret       string         // cluster token for the workers; the local user needs none
	client       *client.Client
	runDir       *runDirTracker // locks the run directory, and follows it if it is renamed
	warnedRunDir bool           // a run directory error has been reported
	jobID        string
	pendingSpec  *job.Spec // written to job.yaml once a worker has trained; nil if the file is up to date
}

// Train runs the job to completion. If ctx is cancelled, it saves a checkpoint and returns
// exitcode.ErrDrained. If the coordinator's state is corrupt, it moves that aside and resumes from the last
// checkpoint.
func (t *Trainer) Train(ctx context.Context) (Result, error) {
	t.startTime = time.Now()
	t.secret = trust.NewSecret()
	if !t.Fresh || t.Recorded.Graph != t.Spec.Graph {
		t.pendingSpec = &t.Recorded
	}

	var err error
	if t.runDir, err = trackRunDir(t.Directory, t.Recorded); err != nil {
		return Result{}, err
	}
	defer t.runDir.release()
	if err := t.replaceForeignState(); err != nil {
		return Result{}, err
	}
	defer t.shareState()

	raftDir := filepath.Join(t.Directory, rundir.ClusterFolder, rundir.RaftFolder)
	// Check before the log is opened.
	if err := coordinator.CheckDataDir(raftDir); err != nil && !errors.Is(err, coordinator.ErrCorrupt) {
		return Result{}, err
	}

	console := metrics.NewFanout(t.Console)
	t.filter = &ConsoleFilter{Sink: console}
	if len(t.Devices) == 1 && !t.Verbose {
		t.filter.Sink = singleWorkerFilter{next: console, isStopping: func() bool { return ctx.Err() != nil }}
	}
	fullDisk := &fullDiskFilter{next: t.filter.Sink, dir: t.Directory}
	t.filter.Sink = fullDisk
	stopWatching := fullDisk.startWatching(ctx)
	defer stopWatching()

	c := coordinator.DefaultConfig()
	c.Listen = "127.0.0.1:0"
	c.FailAfter = t.FailAfter
	c.Version = t.Version
	c.StopWorkersWhenIdle = true
	c.Embedded = true // a resumed job accepts other devices
	c.ExpectedWorkers = len(t.Devices)
	c.Token = t.secret
	c.LocalUser = true // admits this user without the token
	c.DataDir = raftDir
	c.RunsDir = filepath.Dir(t.Directory)

	if t.Spec.Resume != "" {
		absolute, err := filepath.Abs(t.Spec.Resume)
		if err != nil {
			return Result{}, err
		}
		t.Spec.Resume = absolute
	}
	if strings.HasPrefix(t.Spec.Init, rundir.InputsFolder+"/") { // the prefix would denote an uploaded input file
		t.Spec.Init = "./" + t.Spec.Init
	}
	c.LocalPaths = []string{t.Spec.Init, t.Spec.Resume, t.Spec.Teacher}

	log, closeLog, err := t.openCoordinatorLog()
	if err != nil {
		return Result{}, err
	}
	defer closeLog()
	c.ResumedEpochs = t.warnOfLostFiles()
	t.Track.Warn = func(text string) { t.warn(text, nil) }
	var result Result

	node := server.Config{
		Coordinator: c, Log: log, Console: t.filter,
		NATS: server.NATSEmbedded, NATSDir: filepath.Join(t.Directory, rundir.ClusterFolder, rundir.NATSFolder),
		OnEvent: t.emitClusterEvent, Web: t.Web, Copies: t.Copying, Track: t.Track, Run: filepath.Base(t.Directory),
	}
	body := func(serverCtx context.Context, srv *server.Server) error {
		var err error
		result, err = t.runJob(ctx, serverCtx, srv)
		return err
	}

	if err = server.Run(ctx, node, body); errors.Is(err, coordinator.ErrCorrupt) {
		t.warn(fmt.Sprintf("%v: moved it to %s; resuming from the last checkpoint", err, rundir.DamagedFolder), nil)
		if err = t.moveCorruptState(); err == nil {
			err = server.Run(ctx, node, body)
		}
	}

	if errors.Is(err, errWorkersExited) && ctx.Err() == nil {
		err = errors.Join(err, logCrash(t.runDir.currentPath(), err))
	}
	if err != nil && t.jobID == "" { // no job was submitted
		err = fmt.Errorf("%w: %w", ErrNotStarted, err)
	}
	stopWatching()
	return result, errors.Join(err, console.Close())
}

// moveCorruptState moves the raft state to DamagedFolder, so that the coordinator starts afresh.
// The NATS data moves too, because it is keyed by the old job IDs.
func (t *Trainer) moveCorruptState() error {
	aside := filepath.Join(t.Directory, rundir.DamagedFolder)
	err := os.MkdirAll(aside, perm.Dir)
	for _, name := range []string{rundir.RaftFolder, rundir.NATSFolder} {
		if err == nil {
			err = os.RemoveAll(filepath.Join(aside, name)) // from an earlier failure
		}
		if err == nil {
			err = os.Rename(filepath.Join(t.Directory, rundir.ClusterFolder, name), filepath.Join(aside, name))
		}
	}
	if err != nil {
		return fmt.Errorf("move the corrupt cluster state: %w", err)
	}
	return nil
}

// emitClusterEvent displays an event that belongs to no job, except for leader elections.
func (t *Trainer) emitClusterEvent(e *mppb.Event) {
	if e.Job == "" && e.Topic != "leader" {
		t.filter.Emit(server.ToMetricsEvent(e))
	}
}

// runJob submits the job, starts the workers and waits for the job to finish. userCtx is cancelled
// when the user stops the run; ctx is also cancelled if the coordinator fails.
func (t *Trainer) runJob(userCtx, ctx context.Context, srv *server.Server) (Result, error) {
	t.Monitor.SetHandlers(srv.Coordinator.Alive, srv.Metrics.Handler())
	t.Monitor.SetReadinessCheck(srv.Coordinator.Ready)
	var err error
	if srv.PageURL != "" {
		fmt.Fprintln(t.Out, "web page: "+t.Web.Link(srv.PageURL, t.Terminal))
	}

	if t.client, err = srv.Client(t.secret); err != nil {
		return Result{}, err
	}
	defer t.client.Close()

	t.filter.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindMessage, Message: &metrics.Message{
		Topic: "watch", Detail: true, Text: "from another terminal: " + shell.Command("mp watch --coordinator {}", srv.Coordinator.Address())}})
	if err := t.submit(ctx); err != nil { // Submit before starting the workers, which would otherwise resume a stale job.
		return Result{}, fmt.Errorf("submit the job: %w", err)
	}

	processes, err := t.startWorkers(srv.Coordinator.Address())
	if err != nil {
		if t.Fresh {
			err = fmt.Errorf("%w: %w", ErrNotStarted, err)
		}
		return Result{}, err
	}
	defer processes.stop()

	last, err := t.waitForJob(userCtx, ctx, srv, processes)
	if err != nil {
		return Result{}, err
	}
	return t.summarize(last)
}

// warn displays a warning, followed by the indented lines.
func (t *Trainer) warn(text string, lines []string) {
	advice := ""
	for _, line := range lines {
		advice += "\n    " + line
	}
	t.filter.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindMessage, Message: &metrics.Message{
		Topic: "process", Text: text, Warning: true, Advice: strings.TrimPrefix(advice, "\n    ")}})
}

// Polling interval and timeouts.
const (
	pollInterval = 100 * time.Millisecond
	saveTimeout  = time.Minute
	// saveRetryTimeout limits retries after a failed save, because the parent process may soon kill
	// this one.
	saveRetryTimeout = 10 * time.Second
)

// waitForJob waits until the job finishes. If userCtx is cancelled, it drains the job.
func (t *Trainer) waitForJob(userCtx, ctx context.Context, srv *server.Server, processes *workerPool) (*mppb.Job, error) {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		j, err := t.pollJob(ctx)
		if err != nil && userCtx.Err() == nil {
			return nil, err
		}
		switch {
		case userCtx.Err() != nil:
			return nil, t.drain(srv, processes)
		case !client.IsActive(j.State):
			return j, nil
		}

		if gone, why := processes.allExited(); gone {
			if j.Update == 0 && t.Fresh {
				why = fmt.Errorf("%w: %w", ErrNotStarted, why)
			} else if errors.As(why, new(deviceError)) {
				why = fmt.Errorf("%w; resume with: %s", why, shell.Command("mp train --resume {}", t.runDir.currentPath()))
			}
			return nil, fmt.Errorf("%w: %w", errWorkersExited, why)
		}
		select {
		case <-tick.C:
		case <-userCtx.Done():
		case <-ctx.Done():
		}
	}
}

// pollJob returns the job's status. It also restores the run directory's path if the directory was
// moved or deleted, and writes pendingSpec to job.yaml once the job has trained.
func (t *Trainer) pollJob(ctx context.Context) (*mppb.Job, error) {
	switch warning, err := t.runDir.reconcile(); {
	case err != nil && !t.warnedRunDir: // not fatal: the error may be transient
		t.warnedRunDir = true
		t.warn(err.Error(), nil)
	case warning != "":
		t.warn(warning, nil)
	}

	var j *mppb.Job
	err := client.CallLeader(ctx, t.client, func(ctx context.Context, c mppb.ClusterClient) error {
		d, err := c.Show(ctx, &mppb.JobName{Id: t.jobID})
		j = d.GetJob()
		return err
	})

	hasTrained := j.GetUpdate() > 0 || j.GetState() == mppb.Job_DONE
	if err == nil && t.pendingSpec != nil && hasTrained {
		t.pendingSpec.ShardChanges = server.NewJobInfo(j).Parsed.ShardChanges
		if err := server.WriteJob(t.Directory, *t.pendingSpec); err != nil {
			t.warn("cannot save the run's options: "+err.Error(), nil)
		}
		t.pendingSpec = nil
	}
	return j, err
}

// openCoordinatorLog returns the embedded coordinator's logger and a function that closes its file.
func (t *Trainer) openCoordinatorLog() (*slog.Logger, func(), error) {
	folder := filepath.Join(t.Directory, rundir.ClusterFolder)
	if err := os.MkdirAll(folder, perm.Dir); err != nil {
		return nil, nil, fmt.Errorf("create the cluster directory: %w", err)
	}
	f, err := process.OpenLog(filepath.Join(folder, "coordinator.log"))
	if err != nil {
		return nil, nil, fmt.Errorf("open the coordinator's log: %w", err)
	}
	return t.Logger(f), func() { f.Close() }, nil
}
