package bench

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mp/app/faultcluster"
	"mp/coordinator/server"
	"mp/internal/ctxtime"
	"mp/internal/process"
	"mp/internal/tempdir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
)

// LiveOptions configures `mp bench control --live`.
type LiveOptions struct {
	Workers        int
	Rounds         int           // times that some workers are killed and replaced
	SteadyDuration time.Duration // duration of the steady-state measurement
	FailAfter      time.Duration // the coordinator's heartbeat timeout, after which a silent worker counts as failed
}

// ControlLive measures a real coordinator process, with its raft log on disk, under the load
// of fake workers in this process.
func ControlLive(ctx context.Context, h Host, o LiveOptions) ([]Row, error) {
	workersInRange := o.Workers >= 2 && o.Workers <= 10_000
	durationsValid := o.SteadyDuration >= time.Second && o.FailAfter >= 100*time.Millisecond
	if !workersInRange || o.Rounds < 1 || !durationsValid {
		return nil, fmt.Errorf("%w: --live: 2 to 10000; --rounds: at least 1; --rest: at least 1s; --fail-after: at least 100ms", job.ErrConfig)
	}

	dir, err := tempdir.New("bench-control")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	program, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the mp executable: %w", err)
	}

	f, err := faultcluster.Start(ctx, faultcluster.Config{
		Program: program, Environ: h.Environ, Dir: dir, Coordinators: 1, FailAfter: o.FailAfter, NATS: server.NATSNone,
	})
	if err != nil {
		return nil, err
	}
	defer f.Close()

	b := &liveBench{
		LiveOptions: o, cluster: f, node: f.Nodes[0],
		fakes: newFakeWorkers(f.Nodes[0].Address, h.Version, o.FailAfter, o.Workers),
		logf:  func(format string, args ...any) { fmt.Fprintf(h.Log, format+"\n", args...) },
	}
	rows, err := b.run(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w\nthe coordinator's last log lines: %q", err, process.LastLines(f.Nodes[0].Log, 3))
	}
	return rows, nil
}

// liveBench is the state of one run of ControlLive.
type liveBench struct {
	LiveOptions
	cluster *faultcluster.Cluster // runs the coordinator process
	node    *faultcluster.Node    // the only coordinator
	fakes   *fakeWorkers          // simulated workers, which follow the protocol but compute nothing
	logf    func(format string, args ...any)
	job     *mppb.Job
	perConn int   // fake workers that share a connection
	rows    []Row // the results so far
}

func (b *liveBench) addRow(what string, value float64, unit string) {
	b.rows = append(b.rows, Row{Name: fmt.Sprintf("%d workers: %s", b.Workers, what), Value: value, Unit: unit})
}

// addRowWithGoal adds a result and its ratio to a target value.
func (b *liveBench) addRowWithGoal(goal float64, what string, value float64, unit string) {
	b.addRow(what, value, unit)
	r := &b.rows[len(b.rows)-1]
	r.Ratio = value / goal
	r.Baseline = fmt.Sprintf("goal of %g %s", goal, unit)
}

// run submits a job, runs each phase of the benchmark on it and returns the results.
func (b *liveBench) run(ctx context.Context) ([]Row, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer b.fakes.wg.Wait()
	defer cancel()

	spec := fmt.Appendf(nil, `{"name": "crowd", "shards": %d, "batch-size": %d, "epochs": 100000, "keep-checkpoints": 2}`, b.Workers, b.Workers)
	err := client.CallLeader(ctx, b.cluster.Client, func(ctx context.Context, c mppb.ClusterClient) (err error) {
		b.job, err = c.Submit(ctx, &mppb.SubmitRequest{Spec: spec})
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("submit: %w", err)
	}

	if b.perConn, err = workersPerConnection(b.Workers); err != nil {
		return nil, err
	}
	// Fake workers per TCP connection.
	b.addRow("that share a connection", float64(b.perConn), "workers")

	b.fakes.wg.Go(func() { b.fakes.run(ctx) })
	for _, phase := range []func(context.Context) error{b.measureJoin, b.measureSteadyState, b.measureFaults, b.measureFinalState} {
		if err := phase(ctx); err != nil {
			return nil, err
		}
	}
	return b.rows, nil
}

// measureJoin starts all workers and measures the time until they are in one view. It then waits
// for 20 updates, as a warm-up.
func (b *liveBench) measureJoin(ctx context.Context) error {
	start := time.Now()
	if err := b.fakes.startWorkers(ctx, b.Workers, b.perConn); err != nil {
		return err
	}
	allJoined := func() bool { return b.fakes.isStableLocked() && len(b.fakes.alive) == b.Workers }
	if err := b.fakes.waitFor(ctx, "wait for all workers to join one view", allJoined); err != nil {
		return err
	}

	took := time.Since(start)
	b.logf("%d workers are in one view after %s", b.Workers, took.Round(time.Millisecond))
	// Time from starting all workers simultaneously until the view is stable.
	b.addRow("all at once come into one view", took.Seconds(), "s")
	from := b.fakes.countUpdates()
	return b.fakes.waitFor(ctx, "wait for the first updates", func() bool { return b.fakes.update >= from+20 })
}

// resourceUsage is a sample of the coordinator's cumulative resource use.
type resourceUsage struct {
	at                 time.Time
	cpu                time.Duration
	received, dataSize uint64 // bytes received by all workers; size of the data directory
	written            uint64 // bytes written to disk
	index              uint64 // of the raft log
	update             uint64 // updates that the fake workers have completed
	views              int    // distinct views that they have received
}

// sampleUsage reads the coordinator's resource use and the fake workers' progress.
func (b *liveBench) sampleUsage(ctx context.Context) (u resourceUsage, err error) {
	s, err := b.cluster.QueryStatus(ctx)
	if err != nil {
		return u, fmt.Errorf("query the coordinator status: %w", err)
	}

	var t unix.Timespec
	const schedClock = 2 // clock_getcpuclockid(3): the low bits of a process's clock
	if err := unix.ClockGettime(int32(^b.node.Pid)<<3|schedClock, &t); err != nil {
		return u, fmt.Errorf("read the coordinator's processor time: %w", err)
	}
	proc := filepath.Join("/proc", strconv.Itoa(b.node.Pid))
	if u.written, err = readProcValue(filepath.Join(proc, "io"), "write_bytes:"); err != nil {
		return u, err
	}
	if u.dataSize, err = folderSize(filepath.Join(b.cluster.Dir, b.node.ID, "data")); err != nil {
		return u, err
	}

	b.fakes.mu.Lock()
	defer b.fakes.mu.Unlock()
	u.at = time.Now()
	u.cpu = time.Duration(t.Nano())
	u.index = s.RaftIndex
	u.received = b.fakes.receivedBytes.Load()
	u.update = b.fakes.update
	u.views = b.fakes.views
	return u, nil
}

// readProcValue returns the number that follows label in a /proc file.
func readProcValue(path, label string) (uint64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(text)) {
		var value uint64
		if _, err := fmt.Sscanf(line, label+" %d", &value); err == nil {
			return value, nil
		}
	}
	return 0, fmt.Errorf("%s has no %s", path, label)
}

func folderSize(dir string) (uint64, error) {
	size := uint64(0)
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			size += uint64(info.Size())
		}
		return err
	})
	return size, err
}

// measureSteadyState measures the coordinator's load during training without faults.
func (b *liveBench) measureSteadyState(ctx context.Context) error {
	from, err := b.sampleUsage(ctx)
	if err != nil {
		return err
	}

	if err := ctxtime.Sleep(ctx, b.SteadyDuration); err != nil {
		return err
	}

	to, err := b.sampleUsage(ctx)
	if err != nil {
		return err
	}

	seconds := to.at.Sub(from.at).Seconds()
	b.logf("%.1f s of steps: %d updates, %s of CPU time", seconds, to.update-from.update, (to.cpu - from.cpu).Round(time.Millisecond))
	b.addRow("steady: updates", float64(to.update-from.update)/seconds, "1/s")
	if to.views != from.views {
		b.logf("the view changed during the measurement: the machine is not idle")
	}

	cpuFraction := (to.cpu - from.cpu).Seconds() / seconds
	// The coordinator's CPU utilization with one step per 100 ms, then its CPU time per second and
	// worker.
	b.addRowWithGoal(1, "steady: coordinator's processor in a step of 100 ms", 100*cpuFraction, "% of a core")
	b.addRow("steady: the same, by worker", cpuFraction*1e6/float64(b.Workers), "us/s")
	b.addRow("steady: sent by the coordinator", float64(to.received-from.received)/seconds, "bytes/s")
	b.addRow("steady: entries of the raft log", float64(to.index-from.index)/seconds, "1/s")
	b.addRow("steady: written to disk", float64(to.written-from.written)/seconds, "bytes/s")
	// Growth of the coordinator's data directory.
	b.addRow("steady: growth of its folder", (float64(to.dataSize)-float64(from.dataSize))/seconds, "bytes/s")
	return nil
}

// measureFaults repeatedly kills and replaces workers, and measures the time until all members have
// the next view.
func (b *liveBench) measureFaults(ctx context.Context) error {
	c := b.fakes
	// Seconds, one value per round. first, all: from the kill until the first member, or every
	// member, has the next view. single, many: the values of all for rounds with one death, or
	// several. joins: from starting the replacements until every member has a view that includes
	// them.
	var first, all, single, many, joins []float64
	from, err := b.sampleUsage(ctx)
	if err != nil {
		return err
	}
	for round := range b.Rounds {
		deaths := 1
		if round%4 == 3 {
			deaths = max(2, b.Workers/100)
		}
		at := c.kill(deaths)
		if err := c.waitFor(ctx, "wait for a view without the killed workers", c.isViewCompleteLocked); err != nil {
			return err
		}

		c.mu.Lock()
		firstDelay := c.firstReceived.Sub(at).Seconds()
		lastDelay := c.allReceived.Sub(at).Seconds()
		c.mu.Unlock()
		first = append(first, firstDelay)
		all = append(all, lastDelay)
		if deaths == 1 {
			single = append(single, lastDelay)
		} else {
			many = append(many, lastDelay)
		}

		at = time.Now()
		if err := c.startWorkers(ctx, deaths, b.perConn); err != nil {
			return err
		}
		allJoined := func() bool { return c.isViewCompleteLocked() && len(c.members) == len(c.alive) }
		if err := c.waitFor(ctx, "wait for a view with the new workers", allJoined); err != nil {
			return err
		}

		joins = append(joins, time.Since(at).Seconds())
		if err := c.waitFor(ctx, "wait for shards for the new workers", c.isStableLocked); err != nil {
			return err
		}
		b.logf("round %d: %d died, the first had the next view after %.3f s, all after %.3f s", round+1, deaths, firstDelay, lastDelay)
		until := c.countUpdates() + 5
		if err := c.waitFor(ctx, "wait for updates", func() bool { return c.update >= until }); err != nil {
			return err
		}
	}

	to, err := b.sampleUsage(ctx)
	if err != nil {
		return err
	}
	views := float64(to.views - from.views)

	// The number of rounds, then the times from a kill until the next view reaches the first member
	// ("at the first") or every member ("at all"). "a death" covers all rounds, "one death" only
	// those that killed a single worker.
	b.addRow("deaths: rounds", float64(b.Rounds), "rounds")
	b.addRow("a death: next view at the first, median", quantile(first, 0.5), "s")
	b.addRowWithGoal(2, "a death: next view at all, median", quantile(all, 0.5), "s")
	b.addRowWithGoal(2, "a death: next view at all, 99th percentile", quantile(all, 0.99), "s")
	b.addRow("one death: next view at all, median", quantile(single, 0.5), "s")
	if len(many) > 0 {
		b.addRow(fmt.Sprintf("%d deaths at once: next view at all, median", max(2, b.Workers/100)), quantile(many, 0.5), "s")
	}
	// Time from starting the replacements, whose first message is Hello, until every member has a
	// view that includes them.
	b.addRow("joining: from Hello to a view with it at all, median", quantile(joins, 0.5), "s")

	// Over all rounds: the number of views, the bytes that the coordinator sent per view, its CPU
	// time per view (including the steps between the faults), and its CPU utilization.
	b.addRow("faults: views", views, "views")
	b.addRow("faults: sent a view", float64(to.received-from.received)/views, "bytes")
	b.addRow("faults: coordinator's processor a view, steps between included", (to.cpu-from.cpu).Seconds()/views, "s")
	b.addRow("faults: coordinator's processor", 100*(to.cpu-from.cpu).Seconds()/to.at.Sub(from.at).Seconds(), "% of a core")
	return nil
}

// quantile returns the q-quantile of x, without interpolation. It sorts x.
func quantile(x []float64, q float64) float64 {
	slices.Sort(x)
	return x[min(len(x)-1, int(q*float64(len(x))))]
}

// measureFinalState adds rows for the coordinator's memory and disk use after the other phases, for
// unexpected session failures and for the verified epochs. It fails if the ledger shows that an
// epoch skipped or repeated an image.
func (b *liveBench) measureFinalState(ctx context.Context) error {
	proc := filepath.Join("/proc", strconv.Itoa(b.node.Pid), "status")
	// Current and peak RSS.
	for _, m := range []struct{ what, key string }{{"resident memory in the end", "VmRSS:"}, {"resident memory at most", "VmHWM:"}} {
		kib, err := readProcValue(proc, m.key)
		if err != nil {
			return err
		}
		b.addRow(m.what, float64(kib)/1024, "MiB")
	}

	u, err := b.sampleUsage(ctx)
	if err != nil {
		return err
	}
	b.addRow("raft log and snapshots in the end", float64(u.dataSize)/(1<<20), "MiB")
	b.addRow("entries of the raft log in the end", float64(u.index), "entries")

	b.fakes.mu.Lock()
	// Sessions that ended unexpectedly, and failed attempts to open a session.
	lost := len(b.fakes.lost)
	refused := b.fakes.refused
	if lost > 0 {
		b.logf("a session ended although no worker was killed: %s", b.fakes.lost[0])
	}
	b.fakes.mu.Unlock()
	b.addRow("sessions that ended although nobody was killed", float64(lost), "sessions")
	// Failed attempts to open a session.
	b.addRow("tries to join that were in vain", float64(refused), "tries")

	var d *mppb.JobDetail
	if err := client.CallLeader(ctx, b.cluster.Client, func(ctx context.Context, c mppb.ClusterClient) error {
		d, err = c.Show(ctx, &mppb.JobName{Id: b.job.Id})
		return err
	}); err != nil {
		return fmt.Errorf("query the ledger: %w", err)
	}

	proven := 0
	for _, l := range d.Ledger {
		switch i := server.NewLedgerInfo(l); {
		case i.Proven:
			proven++
		case i.Complete || i.Missing > 0 || i.Repeated > 0:
			return fmt.Errorf("the ledger of epoch %d misses %d images and repeats %d; this is a bug in mp, please report it", i.Epoch, i.Missing, i.Repeated)
		}
	}
	b.addRow("epochs proven by the ledger", float64(proven), "epochs")
	return nil
}

// workersPerConnection returns how many workers must share a connection to stay within the open
// file limit, in this process and in the coordinator.
func workersPerConnection(workers int) (int, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("read the limit of open files: %w", err)
	}
	const reserved = 200
	available := max(1, int(min(limit.Cur, 1<<20))-reserved)
	return (workers + workers/10 + available - 1) / available, nil
}
