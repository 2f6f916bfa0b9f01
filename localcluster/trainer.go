package localcluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"mp/checkpoint"
	"mp/coordinator"
	"mp/coordinator/server"
	"mp/internal/shell"
	"mp/internal/transfer"
	"mp/job"
	"mp/metrics"
	"mp/protocol/client"
	"mp/protocol/health"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// ErrNotBegun is in the chain of the error of a run that ended before its first update.
var ErrNotBegun = errors.New("the run did not start")

// Config is a run of `mp train` and how it is shown.
type Config struct {
	Spec        job.Spec
	Recorded    job.Spec // the same for the run's directory: with what it began from, and with a network that is too long for a cluster's job
	Data        *mppb.Dataset
	Fingerprint string     // see job.Spec.Fingerprint
	Packs       []*os.File // of training and validation images, then that of --extra-data, if any
	Skipped     int        // images that were left out of them
	Devices     []string   // of each worker: "cpu", or the number of a GPU
	NoGraphs    bool       // GPUs do without CUDA graphs
	AllReduce   string     // --allreduce of workers on GPUs
	Directory   string     // of the run, which is there
	Fresh       bool       // it was made for this run
	FailAfter   time.Duration
	Web         server.Page
	Copying     server.Copying // of the checkpoints, elsewhere
	Track       server.Tracking
	Monitor     *health.Monitor
	Version     string

	Console interface { // shows events to people
		metrics.Sink
		io.Closer
	}
	Out      io.Writer                    // what else people are told
	Terminal bool                         // Out is one
	Logger   func(io.Writer) *slog.Logger // makes the coordinator's log
}

// Trainer is a cluster in one command: a coordinator in this process, and a child process for each worker.
type Trainer struct {
	Config
	began  time.Time
	people *ConsoleFilter
	secret string // of this cluster, for its workers; the user of this process needs none
	client *client.Client
	place  *place
	lost   bool      // its directory: that was said
	id     string    // of the job
	job    *job.Spec // for the directory of a run that goes on, until a worker has begun; nil: it is there
}

// Train runs the job to its end, or until ctx ends: then everything is saved.
func (t *Trainer) Train(ctx context.Context) (Result, error) {
	t.began, t.secret = time.Now(), trust.NewSecret()
	if !t.Fresh || t.Recorded.Graph != t.Spec.Graph {
		t.job = &t.Recorded
	}
	var err error
	if t.place, err = holdPlace(t.Directory, t.Recorded); err != nil {
		return Result{}, err
	}
	defer t.place.release()
	raftDir := filepath.Join(t.Directory, checkpoint.ClusterFolder, checkpoint.RaftFolder)
	if err := coordinator.CheckDataDir(raftDir); err != nil && !errors.Is(err, coordinator.ErrDamaged) { // before the log is opened
		return Result{}, err
	}
	shown := metrics.NewFanout(t.Console)
	t.people = &ConsoleFilter{Sink: shown}
	c := coordinator.DefaultConfig()
	c.Listen, c.FailAfter, c.Version, c.Dismiss, c.Embedded = "127.0.0.1:0", t.FailAfter, t.Version, true, true
	c.ExpectedWorkers, c.Token, c.LocalUser = len(t.Devices), t.secret, true
	c.DataDir, c.RunsDir = raftDir, filepath.Dir(t.Directory)
	if t.Spec.Resume != "" {
		absolute, err := filepath.Abs(t.Spec.Resume)
		if err != nil {
			return Result{}, err
		}
		t.Spec.Resume = absolute
	}
	if strings.HasPrefix(t.Spec.Init, checkpoint.InputsFolder+"/") { // or it would be a file that came with the job
		t.Spec.Init = "./" + t.Spec.Init
	}
	c.LocalPaths = []string{t.Spec.Init, t.Spec.Resume}
	log, closeLog, err := t.log()
	if err != nil {
		return Result{}, err
	}
	defer closeLog()
	t.Copying.Last, t.Copying.Trouble = saveWithin, func(text string) { t.sayWarning(text, nil) }
	t.Track.Warn = t.Copying.Trouble
	var result Result
	node := server.Config{
		Coordinator: c, NATS: server.NATSEmbedded, NATSDir: filepath.Join(t.Directory, checkpoint.ClusterFolder, checkpoint.NATSFolder), Log: log, Console: t.people,
		Story: t.general, Web: t.Web, Copies: t.Copying, Track: t.Track, Run: filepath.Base(t.Directory),
	}
	lead := func(serverCtx context.Context, h *server.Server) error {
		var err error
		result, err = t.lead(ctx, serverCtx, h)
		return err
	}
	if err = server.Run(ctx, node, lead); errors.Is(err, coordinator.ErrDamaged) {
		t.sayWarning(fmt.Sprintf("%v: moved it to %s; resuming from the last checkpoint", err, damagedFolder), nil)
		if err = t.setAside(); err == nil {
			err = server.Run(ctx, node, lead)
		}
	}
	if err != nil && t.id == "" { // nothing was handed in
		err = fmt.Errorf("%w: %w", ErrNotBegun, err)
	}
	return result, errors.Join(err, shown.Close())
}

// damagedFolder is beside the folder of the cluster, and gets its place when a power cut has damaged it.
const damagedFolder = checkpoint.ClusterFolder + ".damaged"

// setAside lets the run's coordinator begin anew. Its NATS server does, too: what that has is numbered by jobs which are forgotten.
func (t *Trainer) setAside() error {
	aside := filepath.Join(t.Directory, damagedFolder)
	err := errors.Join(os.RemoveAll(aside), os.MkdirAll(aside, 0o755))
	for _, name := range []string{checkpoint.RaftFolder, checkpoint.NATSFolder} {
		if err == nil {
			err = os.Rename(filepath.Join(t.Directory, checkpoint.ClusterFolder, name), filepath.Join(aside, name))
		}
	}
	if err != nil {
		return fmt.Errorf("move the corrupt cluster state: %w", err)
	}
	return nil
}

// general shows what the cluster tells of no job.
func (t *Trainer) general(e *mppb.Event) {
	if e.Job == "" && e.Topic != "leader" {
		t.people.Emit(server.EventOf(e))
	}
}

// lead starts the workers, hands in the job and waits for its end. asked ends when a person wants the run to stop, ctx when
// the coordinator is broken too.
func (t *Trainer) lead(asked, ctx context.Context, h *server.Server) (Result, error) {
	t.Monitor.Show(h.Coordinator.Alive, h.Numbers.Handler())
	t.Monitor.Watch(h.Coordinator.Ready)
	var err error
	if h.Page != "" {
		fmt.Fprintln(t.Out, "web page: "+t.Web.Link(h.Page, t.Terminal))
	}
	if t.client, err = h.Client(t.secret); err != nil {
		return Result{}, err
	}
	defer t.client.Close()
	t.people.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStory, Story: &metrics.Story{
		Topic: "watch", Detail: true, Text: "from another terminal: mp watch --coordinator " + h.Coordinator.Address()}})
	if err := t.submit(ctx); err != nil { // before there are workers: they would go on with what the coordinator remembers
		return Result{}, fmt.Errorf("submit the job: %w", err)
	}
	processes, err := t.startWorkers(h.Coordinator.Address())
	if err != nil {
		if t.Fresh {
			err = fmt.Errorf("%w: %w", ErrNotBegun, err)
		}
		return Result{}, err
	}
	defer processes.dismiss()
	last, err := t.follow(asked, ctx, h, processes)
	if err != nil {
		return Result{}, err
	}
	return t.conclude(last)
}

// workers is the workers' processes.
type workers struct {
	workers []*Supervisor
	cancel  context.CancelFunc
	wait    sync.WaitGroup

	mu     sync.Mutex
	alive  int
	spared map[*Supervisor]bool // who is not counted in alive any more although it has not been told of
	worst  error                // of those that will not start again
}

// spare says whether there are others beside s, and counts on them from then on.
func (c *workers) spare(s *Supervisor) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.alive < 2 {
		return false
	}
	c.alive--
	c.spared[s] = true
	return true
}

// startWorkers starts the workers.
func (t *Trainer) startWorkers(address string) (*workers, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("locate the mp executable: %w", err)
	}
	folder := filepath.Join(t.Directory, checkpoint.WorkersFolder)
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return nil, fmt.Errorf("create the workers' directory: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	c := &workers{cancel: cancel, alive: len(t.Devices), spared: map[*Supervisor]bool{}}
	for i, device := range t.Devices {
		number := strconv.Itoa(i + 1)
		args := []string{"worker", "--restart=false", "--local-paths", "--coordinator", address, "--data", t.Spec.Data, "--listen", "127.0.0.1:0", "--name", "worker " + number,
			"--threads", strconv.Itoa(t.Spec.Threads), "--scratch", filepath.Join(folder, number)}
		if device == job.DeviceCPU {
			args = append(args, "--cpu", "--slot", strconv.Itoa(i))
		} else {
			args = append(args, "--gpu", device, fmt.Sprintf("--cuda-graphs=%t", !t.NoGraphs), "--allreduce", t.AllReduce)
		}
		for _, f := range t.Packs { // images may change and be packed anew while the run goes on, and a worker start again
			args = append(args, "--open-pack", f.Name())
		}
		s := &Supervisor{
			Config: ProcessConfig{Name: "worker " + number, Program: program, Args: args, Files: t.Packs, Log: filepath.Join(folder, number+".log"), More: []string{EnvironmentPrefix + "TOKEN=" + t.secret}},
			Say:    t.sayWarning,
		}
		s.Spare = func() bool { return c.spare(s) }
		c.workers = append(c.workers, s)
		c.wait.Go(func() {
			last, lost, err := s.Run(ctx)
			c.ended(s, last, lost, err)
		})
	}
	return c, nil
}

// sayWarning tells people of a child that ended.
func (t *Trainer) sayWarning(text string, lines []string) {
	advice := ""
	for _, line := range lines {
		advice += "\n    " + line
	}
	t.people.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindStory, Story: &metrics.Story{
		Topic: "process", Text: text, Warning: true, Advice: strings.TrimPrefix(advice, "\n    ")}})
}

func (c *workers) ended(s *Supervisor, last *Process, lost bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.spared[s] {
		return
	}
	c.alive--
	switch {
	case err == nil && lost && last.OutOfMemory:
		c.worst = fmt.Errorf("%s: repeatedly %s; lower --batch-size or --workers, increase --shards, or use --precision bf16", s.Config.Name, last.why())
	case err != nil:
		c.worst = err
	case lost && last.Code == ExitBadInput:
		c.worst = fmt.Errorf("%w: %s", job.ErrConfig, LastLine(last.Log, s.Config.Name))
	case lost && c.worst == nil:
		c.worst = fmt.Errorf("%s: %s", last.Cause, LastLine(last.Log, s.Config.Name))
	}
}

// LastLine is the last line that a child wrote, without the name of its verb.
func LastLine(log, name string) string {
	lines := LastLines(log, 1)
	if len(lines) == 0 {
		return name + " exited without output; see " + log
	}
	return strings.TrimPrefix(lines[0], "mp worker: ")
}

// gone says whether no worker is left and none will start again, and why.
func (c *workers) gone() (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.alive == 0, c.worst
}

// dismiss ends the workers and waits for them.
func (c *workers) dismiss() {
	c.cancel()
	c.wait.Wait()
}

// submit submits the job, unless the coordinator remembers it from before: then it goes on where it was.
func (t *Trainer) submit(ctx context.Context) error {
	text, err := json.Marshal(t.Spec)
	if err != nil {
		return fmt.Errorf("write job as JSON: %w", err)
	}
	name := filepath.Base(t.Directory)
	var submitted *mppb.Job
	err = client.AskLeader(ctx, t.client, func(ctx context.Context, c mppb.ClusterClient) error {
		known, err := c.Jobs(ctx, &mppb.JobsRequest{})
		if err != nil {
			return err
		}
		for _, j := range slices.Backward(known.Jobs) {
			// Under another name, the run's directory was renamed or copied after a crash: the job's workers would save there.
			sameData := j.Data.GetTrainSha256() == t.Data.GetTrainSha256() && j.Data.GetValSha256() == t.Data.GetValSha256()
			same := j.Directory == name && sameData && sameJob(j.Spec, t.Spec)
			switch {
			case same && j.State == mppb.Job_DONE, same && client.Active(j.State):
				submitted = j
				if j.State == mppb.Job_PAUSED || j.State == mppb.Job_DRAINING {
					_, err = c.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_RESUME})
				}
				return err
			case client.Active(j.State): // its options or its name have changed: another job takes over from its last checkpoint
				if _, err := c.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_CANCEL}); err != nil {
					return err
				}
			}
		}
		submitted, err = c.Submit(ctx, &mppb.SubmitRequest{Spec: text, Directory: name, Data: t.Data, Fingerprint: t.Fingerprint})
		return err
	})
	if t.id = submitted.GetId(); err != nil {
		return err
	}
	return t.place.setOwner(server.RunInfoOf(submitted))
}

// sameJob says whether a job that the coordinator remembers is the one that is asked for. Where it began does not count:
// by now it has gone on.
func sameJob(known []byte, s job.Spec) bool {
	var k job.Spec
	if json.Unmarshal(known, &k) != nil {
		return false
	}
	k.Resume, s.Resume, k.Given, s.Given = "", "", "", ""
	k.Init, k.InitPartial, s.Init, s.InitPartial = "", false, "", false // a run begins once: who resumes it does not say from what
	return k == s
}

// Times of following a job.
const (
	lookEvery  = 100 * time.Millisecond
	saveWithin = time.Minute
	// troubleWithin is how long saving may be tried again after a first failure: whoever started this process may end it soon.
	troubleWithin = 10 * time.Second
)

// follow waits for the job's end, or, when a person asks, until it is saved.
func (t *Trainer) follow(asked, ctx context.Context, h *server.Server, processes *workers) (*mppb.Job, error) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		j, err := t.look(ctx)
		if err != nil && asked.Err() == nil {
			return nil, err
		}
		switch {
		case asked.Err() != nil:
			return nil, t.drain(h, processes)
		case !client.Active(j.State):
			return j, nil
		}
		if gone, why := processes.gone(); gone {
			if j.Update == 0 && t.Fresh {
				why = fmt.Errorf("%w: %w", ErrNotBegun, why)
			}
			return nil, fmt.Errorf("all workers have exited: %w", why)
		}
		select {
		case <-tick.C:
		case <-asked.Done():
		case <-ctx.Done():
		}
	}
}

// look asks how the job is, and keeps its directory together.
func (t *Trainer) look(ctx context.Context) (*mppb.Job, error) {
	switch news, err := t.place.look(); {
	case err != nil && !t.lost: // it may come right again
		t.lost = true
		t.sayWarning(err.Error(), nil)
	case news != "":
		t.sayWarning(news, nil)
	}
	var j *mppb.Job
	err := client.AskLeader(ctx, t.client, func(ctx context.Context, c mppb.ClusterClient) error {
		d, err := c.Show(ctx, &mppb.JobName{Id: t.id})
		j = d.GetJob()
		return err
	})
	if err == nil && t.job != nil && (j.Update > 0 || j.State == mppb.Job_DONE) {
		if err := server.WriteJob(t.Directory, *t.job); err != nil {
			t.sayWarning("cannot save the run's options: "+err.Error(), nil)
		}
		t.job = nil
	}
	return j, err
}

// drain lets the workers finish their step and save, and returns how to go on.
func (t *Trainer) drain(h *server.Server, processes *workers) error {
	within := saveWithin
	t.people.trouble() // what there was before is over
	if t.obstacle() != "" {
		within = troubleWithin
	}
	ctx, cancel := transfer.WithIdleTimeout(context.Background(), within)
	defer cancel()
	fmt.Fprintln(t.Out, "stopping after this step and saving a checkpoint; press Ctrl-C again to exit immediately")
	err := client.AskLeader(ctx, t.client, func(ctx context.Context, c mppb.ClusterClient) error {
		_, err := c.Steer(ctx, &mppb.SteerRequest{Id: t.id, Verb: mppb.SteerRequest_DRAIN})
		return err
	})
	if errors.Is(err, client.ErrRefused) { // it is draining or has ended: on a busy machine the request may have been repeated
		err = nil
	}
	var last uint64 // update that the run has reached
	obstacle := ""
	for err == nil {
		var j *mppb.Job
		if j, err = t.look(ctx); err != nil {
			break
		}
		if last = j.Update; obstacle == "" && h.Coordinator.Stalled() < time.Second {
			transfer.Progressed(ctx)
		}
		if j.State == mppb.Job_PAUSED || !client.Active(j.State) {
			return fmt.Errorf("%w: mp train --resume %s", ErrDrained, shell.Path(t.place.now()))
		}
		if gone, _ := processes.gone(); gone {
			err = errors.New("all workers have exited")
			break
		}
		if what := t.obstacle(); what != "" {
			if obstacle == "" {
				defer time.AfterFunc(troubleWithin, cancel).Stop()
			}
			obstacle = what
		}
		select {
		case <-time.After(lookEvery):
		case <-ctx.Done():
			err = fmt.Errorf("timed out after %s", within)
		}
	}
	if obstacle = cmp.Or(t.obstacle(), obstacle); obstacle != "" {
		err = errors.New(obstacle)
	}
	return t.unsaved(last, err)
}

// obstacle is why nothing can be saved now; empty: it may be.
func (t *Trainer) obstacle() string {
	if free, err := freeBytes(t.Directory); err == nil && free < littleSpace {
		return fmt.Sprintf("no space left on the disk of %s", t.place.now())
	}
	return t.people.trouble()
}

// unsaved is the error of a run that could not save its last updates.
func (t *Trainer) unsaved(last uint64, why error) error {
	from := "the start"
	if saved, err := checkpoint.Newest(t.Directory); err == nil {
		from = fmt.Sprintf("update %d", saved.Step)
	}
	if last > 0 {
		from += fmt.Sprintf(" of %d completed", last)
	}
	return fmt.Errorf("stopped without saving a checkpoint: %w; resume from %s with: mp train --resume %s", why, from, shell.Path(t.place.now()))
}

// littleSpace is what a checkpoint of the smallest network needs, in bytes.
const littleSpace = 8 << 20

// freeBytes is what a disk has left for this user.
func freeBytes(path string) (uint64, error) {
	var s syscall.Statfs_t
	err := syscall.Statfs(path, &s)
	return s.Bavail * uint64(s.Bsize), err
}

// conclude tells what a job that has ended amounts to.
func (t *Trainer) conclude(j *mppb.Job) (Result, error) {
	if j.State != mppb.Job_DONE {
		err := fmt.Errorf("run %s: %s", strings.ToLower(j.State.String()), j.Reason)
		if j.Update == 0 && t.Fresh {
			return Result{}, fmt.Errorf("%w: %w", ErrNotBegun, err)
		}
		return Result{}, fmt.Errorf("%w; resume with: mp train --resume %s", err, shell.Path(t.place.now()))
	}
	o := j.Outcome
	dir := t.place.now()
	best, _, err := checkpoint.Best(dir)
	if err != nil {
		return Result{}, err
	}
	ended := t.Spec.EndedEarly(int(o.GetEpochs()), int(o.GetBestEpoch()))
	took, survived := time.Since(t.began), t.people.survived()
	s := &metrics.Summary{
		Title: t.Spec.Model, Adversarial: t.Spec.TrainingAttack(), BestTop1: o.GetBestTop1(), BestTop5: o.GetBestTop5(), BestEpoch: int(o.GetBestEpoch()), Epochs: int(o.GetEpochs()), Ended: ended,
		Seconds: took.Seconds(), ImagesPerSecond: t.people.Rate(), Directory: dir, Checkpoint: best, SHA256: o.GetSha256(), Skipped: t.Skipped,
		Goodput: &survived,
		Next: []string{
			fmt.Sprintf("mp evaluate %s --checkpoint %s --mirror", shell.Path(t.Spec.Data), shell.Path(dir)),
			fmt.Sprintf("mp report %s", shell.Path(dir)),
			fmt.Sprintf("mp checkpoint show %s", shell.Path(best)),
		},
	}
	if t.Spec.Attacked() {
		s.Next[0] = fmt.Sprintf("mp attack %s --checkpoint %s --attack apgd-ce --eps %s", shell.Path(t.Spec.Data), shell.Path(dir), shell.Quote(t.Spec.AdvEps))
		if t.Spec.AdvNorm == job.AdvL2 {
			s.Next[0] += " --norm l2"
		}
	}
	t.people.Findings(dir).Fill(s)
	t.people.Emit(metrics.Event{Time: time.Now(), Kind: metrics.KindSummary, Summary: s})
	return Result{
		Adversarial: s.Adversarial, Robust: s.Robust, Warnings: s.Warnings,
		Headline: s.Headline, BestTop1: o.GetBestTop1(), BestTop5: o.GetBestTop5(), Epochs: int(o.GetEpochs()), Ended: ended, Seconds: took.Seconds(), Checkpoint: best,
		SHA256: o.GetSha256(), OptimizerSHA256: o.GetOptimizerSha256(), Directory: dir,
		Goodput: survived.Share, Faults: survived.Faults, Skipped: t.Skipped,
	}, nil
}

// log opens the log of the coordinator in this process, which is of interest only when something is wrong.
func (t *Trainer) log() (*slog.Logger, func(), error) {
	folder := filepath.Join(t.Directory, checkpoint.ClusterFolder)
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return nil, nil, fmt.Errorf("create the cluster directory: %w", err)
	}
	f, err := openLog(filepath.Join(folder, "coordinator.log"))
	if err != nil {
		return nil, nil, fmt.Errorf("open the coordinator's log: %w", err)
	}
	return t.Logger(f), func() { f.Close() }, nil
}
