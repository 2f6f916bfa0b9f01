package drill

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"mp/app/faultcluster"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/ctxtime"
	"mp/internal/exitcode"
	"mp/internal/perm"
	"mp/internal/process"
	"mp/internal/quantity"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
)

// SoakOptions configures Soak.
type SoakOptions struct {
	Options
	Minutes      float64
	Every        time.Duration
	Workers      int
	Coordinators int
	Verify       bool
	Faults       []string
}

// Fault types of a soak test.
const (
	FaultKill   = "kill"   // SIGKILL to a worker, which is restarted
	FaultStop   = "stop"   // SIGSTOP to a worker, and SIGCONT after three times --fail-after
	FaultTerm   = "term"   // SIGTERM to a worker, which is restarted
	FaultLeader = "leader" // SIGKILL to the leader, which is restarted
)

// Validate checks the options.
func (o SoakOptions) Validate() error {
	if err := o.Options.Validate(); err != nil {
		return err
	}
	workersInRange := o.Workers >= 1 && o.Workers <= 64
	if !(o.Minutes > 0) || o.Every < time.Second || !workersInRange {
		return fmt.Errorf("%w: invalid --minutes %g, --every %s or --workers %d: expected more than 0, at least 1s, and 1 to 64",
			job.ErrConfig, o.Minutes, o.Every, o.Workers)
	}

	for _, f := range o.Faults {
		if !slices.Contains([]string{FaultKill, FaultStop, FaultTerm, FaultLeader}, f) {
			return fmt.Errorf("%w: unknown fault type %s in --faults: expected kill, stop, term or leader", job.ErrConfig, f)
		}
		if f == FaultLeader && o.Coordinators < 3 {
			return fmt.Errorf("%w: --faults leader needs --coordinators 3 or 5", job.ErrConfig)
		}
	}
	if len(o.Faults) == 0 {
		return fmt.Errorf("%w: --faults is empty: expected kill, stop, term or leader", job.ErrConfig)
	}
	return nil
}

// SoakResult is the JSON output of `mp drill soak`.
type SoakResult struct {
	metrics.GoodputReport
	Injected        map[string]int `json:"injected"`
	Unrecoverable   int            `json:"unrecoverable"` // faults after which no step followed within a minute
	SamplesLost     uint64         `json:"samples_lost"`
	SamplesRepeated uint64         `json:"samples_repeated"`
	EpochsVerified  int            `json:"epochs_proven"` // complete epochs that used every sample exactly once
	EpochsComplete  int            `json:"epochs_whole"`
	SHA256          string         `json:"sha256,omitempty"`      // with --verify
	ReferenceSHA256 string         `json:"undisturbed,omitempty"` // with --verify: of the run without faults
	BitIdentical    bool           `json:"same_bits"`             // with --verify
}

// Soak runs a soak test. It passes if training recovers from every fault, uses each sample once and,
// with o.Verify, ends with the weights of a run without faults.
func Soak(ctx context.Context, o SoakOptions) (result SoakResult, passed bool, err error) {
	t, cleanup, err := newHarness(ctx, o.Options)
	if err != nil {
		return result, false, err
	}
	result, err = t.executeSoak(ctx, o)
	ledgerExact := result.SamplesLost == 0 && result.SamplesRepeated == 0 && result.EpochsVerified == result.EpochsComplete
	weightsMatch := !o.Verify || result.BitIdentical
	recovered := err == nil && result.Unrecoverable == 0
	passed = recovered && ledgerExact && weightsMatch
	cleanup(!passed && ctx.Err() == nil)
	return result, passed, err
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// executeSoak starts a cluster, injects random faults for o.Minutes and collects the result.
func (t *harness) executeSoak(ctx context.Context, o SoakOptions) (SoakResult, error) {
	var s job.Spec
	var err error
	if o.Verify {
		s, err = t.specForDuration(ctx, t.Model, time.Duration(o.Minutes*float64(time.Minute)))
	} else {
		s, err = t.specForEpochs(t.Model, 100_000) // effectively endless
	}
	if err != nil {
		return SoakResult{}, err
	}
	s.CheckpointEvery = 0

	dir, err := perm.MkdirTemp(t.dir, "soak-")
	if err != nil {
		return SoakResult{}, err
	}
	f, err := faultcluster.Start(ctx, faultcluster.Config{
		Program: t.program, Environ: t.Host.Environ, Dir: dir, Data: t.Data, Coordinators: o.Coordinators, FailAfter: t.FailAfter, NATS: server.NATSNone, Secret: t.secret,
	})
	if err != nil {
		return SoakResult{}, err
	}
	defer f.Close()

	r := &drillRun{Cluster: f, host: t.Host, spec: s, random: rand.New(rand.NewPCG(o.Seed, 0))}
	b := soakRun{drillRun: r, o: o, injected: map[string]int{}}
	if err := b.run(ctx); err != nil {
		return SoakResult{}, f.WithLogDir(err)
	}

	result := SoakResult{GoodputReport: b.goodput.Report(time.Now()), Injected: b.injected, Unrecoverable: b.unrecoverable}
	if o.Verify {
		j, err := f.WaitUntilFinished(ctx, time.Hour)
		if err != nil {
			return SoakResult{}, f.WithLogDir(err)
		}
		ref, err := t.referenceRun(ctx, s)
		if err != nil {
			return SoakResult{}, err
		}
		result.SHA256 = j.Outcome.GetSha256()
		result.ReferenceSHA256 = ref.GetSha256()
		result.BitIdentical = result.SHA256 == result.ReferenceSHA256 && j.Outcome.GetOptimizerSha256() == ref.GetOptimizerSha256()
	}

	for _, l := range r.LedgerWithEpochs(0) {
		i := server.NewLedgerInfo(l)
		result.SamplesLost += i.Missing
		result.SamplesRepeated += i.Repeated
		if i.Complete {
			result.EpochsComplete++
		}
		if i.Proven { // the epoch has ended and used every sample exactly once
			result.EpochsVerified++
		}
	}
	return result, nil
}

// soakRun is the state of a running soak test.
type soakRun struct {
	*drillRun
	o             SoakOptions
	goodput       metrics.Goodput
	injected      map[string]int
	unrecoverable int
	commitsSeen   int    // commits already processed
	epoch         uint64 // of the newest commit passed to goodput
	eventsSeen    int    // events already passed to goodput
}

// run injects faults until the time is up or the job finishes.
func (b *soakRun) run(ctx context.Context) error {
	if err := b.startWorkers(ctx, b.o.Workers); err != nil {
		return err
	}

	end := time.Now().Add(time.Duration(b.o.Minutes * float64(time.Minute)))
	next := time.Now().Add(b.nextFaultDelay())
	for time.Now().Before(end) && client.IsActive(b.JobStatus().GetState()) {
		if time.Now().After(next) {
			if err := b.injectFault(ctx); err != nil {
				return err
			}
			next = time.Now().Add(b.nextFaultDelay())
		}
		if err := b.restartExited(); err != nil {
			return err
		}
		b.updateGoodput()

		if err := ctxtime.Sleep(ctx, faultcluster.PollInterval); err != nil {
			return err
		}
	}
	b.updateGoodput()
	return nil
}

// nextFaultDelay samples the time to the next fault. Faults form a Poisson process.
func (b *soakRun) nextFaultDelay() time.Duration {
	return time.Duration(b.random.ExpFloat64() * float64(b.o.Every))
}

// restartExited restarts the processes that have exited, as a supervisor would.
func (b *soakRun) restartExited() error {
	for i := 1; i <= b.o.Workers; i++ {
		p := b.Workers[faultcluster.WorkerName(i)]
		if !p.HasExited() {
			continue
		}
		if p.Code == exitcode.BadInput {
			return fmt.Errorf("%s exited with code %d: %s", p.Name, p.Code, process.LastLine(p.Log, p.Name))
		}
		if _, err := b.StartWorker(i); err != nil {
			return err
		}
	}
	for _, n := range b.Nodes {
		if !n.HasExited() {
			continue
		}
		if err := b.StartNode(n); err != nil {
			return err
		}
	}
	return nil
}

// injectFault injects one random fault and waits for the next step, restarting processes that exit.
// If none follows within a minute, it counts the fault as unrecoverable and returns an error. It
// skips a leader fault while there is no leader.
func (b *soakRun) injectFault(ctx context.Context) error {
	kind := b.o.Faults[b.random.IntN(len(b.o.Faults))]
	victim := b.Workers[faultcluster.WorkerName(1+b.random.IntN(b.o.Workers))]
	name := victim.Name
	at := time.Now()
	startUpdate := b.JobStatus().GetUpdate()

	switch kind {
	case FaultKill:
		victim.Signal(syscall.SIGKILL)
	case FaultTerm:
		victim.Signal(syscall.SIGTERM)
	case FaultStop:
		victim.Signal(syscall.SIGSTOP)
		defer func() { victim.Signal(syscall.SIGCONT) }()
	case FaultLeader:
		queryCtx, cancel := context.WithTimeout(ctx, 5*b.FailAfter)
		n, err := b.FindLeader(queryCtx)
		cancel()
		if err != nil {
			return nil // an election is still in progress
		}
		n.Signal(syscall.SIGKILL)
		name = n.ID
	}

	b.injected[kind]++
	if kind == FaultStop {
		if err := ctxtime.Sleep(ctx, 3*b.FailAfter); err != nil {
			return err
		}
	}

	err := b.WaitFor(ctx, time.Minute, "a step after "+kind, func() bool {
		recovered := b.restartExited() == nil && b.JobStatus().GetUpdate() > startUpdate && b.timeToRecover(at) > 0
		return recovered || !client.IsActive(b.JobStatus().GetState())
	})
	if err != nil {
		b.unrecoverable++
		return err
	}
	fmt.Fprintf(b.host.Log, "%s  %-6s %-14s update %d, next step after %s\n", at.Format(time.TimeOnly), kind, name, startUpdate, quantity.FormatDuration(b.timeToRecover(at)))
	return nil
}

// timeToRecover returns the longest wait for a step after a fault, or 0 if training has not recovered yet. Heartbeats may
// still report steps from before the fault, so an early commit does not show that it has.
func (b *soakRun) timeToRecover(faultAt time.Time) time.Duration {
	if b.TimeToNextCommit(faultAt.Add(b.FailAfter/2)) == 0 {
		return 0
	}
	return b.LongestPause(faultAt)
}

// updateGoodput passes new events and commits to the goodput tracker. It uses only the first commit
// of each epoch, so that validation and checkpoints do not count as a cost of faults.
func (b *soakRun) updateGoodput() {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	for ; b.eventsSeen < len(b.Events); b.eventsSeen++ {
		b.recordEvent(b.Events[b.eventsSeen])
	}
	updatesPerEpoch := b.Job.GetUpdates() / uint64(b.spec.Epochs)
	for ; updatesPerEpoch > 0 && b.commitsSeen < len(b.Commits); b.commitsSeen++ {
		s := b.Commits[b.commitsSeen]
		if epoch := s.Update / updatesPerEpoch; epoch != b.epoch {
			b.epoch = epoch
			b.goodput.Step(int(s.Update), int(s.Workers), s.At)
		}
	}
}

// recordEvent passes a fault, recovery or change of workers to the goodput tracker. It ignores rebalancing, which
// also happens without faults: on a busy machine, in almost every epoch.
func (b *soakRun) recordEvent(e *mppb.Event) {
	switch {
	case e.RecoverSeconds > 0:
		b.goodput.Recovered(seconds(e.RecoverSeconds))
	case e.Topic == membership.TopicView && e.Warning, e.Topic == membership.TopicLeader:
		b.goodput.Fault(seconds(e.DetectSeconds))
	case e.Topic == membership.TopicJoin, e.Topic == membership.TopicLeave:
		b.goodput.Disturb() // not a fault, but the next steps do not count as fault-free
	}
}
