package drill

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/job"
	"mp/internal/metrics"
	"mp/internal/process"
	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/quantity"
)

// A harness holds the dataset and output directory of the drills. A drillRun is a running drill
// with its cluster of processes, whose Nodes are the coordinators.

// soakOptions holds the flags of `mp drill soak`.
type soakOptions struct {
	drillOptions
	minutes      float64
	every        time.Duration
	workers      int
	coordinators int
	verify       bool
	faults       []string
}

// Fault types of a soak test.
const (
	faultKill   = "kill"   // SIGKILL to a worker, which is restarted
	faultStop   = "stop"   // SIGSTOP to a worker, and SIGCONT after three times --fail-after
	faultTerm   = "term"   // SIGTERM to a worker, which is restarted
	faultLeader = "leader" // SIGKILL to the leader, which is restarted
)

// newSoakCommand returns `mp drill soak`.
func newSoakCommand(e *cli.Env) *cobra.Command {
	var o soakOptions
	c := &cobra.Command{
		Use:   "soak",
		Short: "Inject random faults for a long time and measure their cost",
		Long: "Train on a cluster of processes on this machine and inject faults at random times, one per --every on average. The summary\nreports committed " +
			"steps, lost samples, detection and recovery times, and goodput: the time that the committed steps would take\nwithout faults, divided by the " +
			"elapsed time. The fault-free step time comes from the median fault-free epoch, including its\nvalidation and checkpoint.",
		Example: "  mp drill soak --minutes 30 --every 15s\n  mp drill soak --minutes 30 --every 60s --verify",
		Args:    cobra.NoArgs,
	}
	o.addFlags(c)
	f := c.Flags()
	f.Float64Var(&o.minutes, "minutes", 30, "how long to inject faults, in minutes")
	f.DurationVar(&o.every, "every", 15*time.Second, "mean time between faults")
	f.IntVar(&o.workers, "workers", 3, "workers")
	f.IntVar(&o.coordinators, "coordinators", 3, "number of coordinators: 1, 3 or 5")
	f.BoolVar(&o.verify, "verify", false, "train to completion, repeat without faults on one worker, and check that the weights are bit-identical")
	f.StringSliceVar(&o.faults, "faults", []string{faultKill, faultStop, faultTerm, faultLeader}, "fault types: kill, stop, term, leader")
	c.RunE = func(c *cobra.Command, _ []string) error {
		if err := o.validate(); err != nil {
			return err
		}
		return runSoak(c.Context(), e, o)
	}
	return c
}

func (o soakOptions) validate() error {
	if err := o.drillOptions.validate(); err != nil {
		return err
	}
	workersInRange := o.workers >= 1 && o.workers <= 64
	if !(o.minutes > 0) || o.every < time.Second || !workersInRange {
		return fmt.Errorf("%w: invalid --minutes %g, --every %s or --workers %d: expected more than 0, at least 1s, and 1 to 64",
			job.ErrConfig, o.minutes, o.every, o.workers)
	}
	for _, f := range o.faults {
		if !slices.Contains([]string{faultKill, faultStop, faultTerm, faultLeader}, f) {
			return fmt.Errorf("%w: unknown fault type %s in --faults: expected kill, stop, term or leader", job.ErrConfig, f)
		}
		if f == faultLeader && o.coordinators < 3 {
			return fmt.Errorf("%w: --faults leader needs --coordinators 3 or 5", job.ErrConfig)
		}
	}
	if len(o.faults) == 0 {
		return fmt.Errorf("%w: --faults is empty: expected kill, stop, term or leader", job.ErrConfig)
	}
	return nil
}

// soakResult is the JSON output of `mp drill soak`.
type soakResult struct {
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

// runSoak runs a soak test and prints its result.
func runSoak(ctx context.Context, e *cli.Env, o soakOptions) error {
	t, cleanup, err := newHarness(ctx, e, o.drillOptions)
	if err != nil {
		return err
	}
	result, err := t.executeSoak(ctx, o)
	ledgerExact := result.SamplesLost == 0 && result.SamplesRepeated == 0 && result.EpochsVerified == result.EpochsComplete
	weightsMatch := !o.verify || result.BitIdentical
	recovered := err == nil && result.Unrecoverable == 0
	passed := recovered && ledgerExact && weightsMatch
	cleanup(!passed && ctx.Err() == nil)
	if err != nil {
		return err
	}
	if e.JSON {
		err = e.PrintJSON(result)
	} else {
		err = result.print(e, o)
	}
	if err == nil && !passed {
		err = fmt.Errorf("soak test %w", errFailed)
	}
	return err
}

func (s soakResult) print(e *cli.Env, o soakOptions) error {
	var injected []string
	for _, f := range o.faults {
		injected = append(injected, fmt.Sprintf("%d %s", s.Injected[f], f))
	}
	goodput := "unknown: no epoch was free of faults; increase --minutes or --every"
	if s.StepSeconds > 0 {
		goodput = fmt.Sprintf("%.1f %%: %s of %s, at %s per fault-free step",
			100*s.Fraction, quantity.FormatDuration(seconds(s.UsefulSeconds)), quantity.FormatDuration(seconds(s.WallSeconds)), quantity.Milliseconds(s.StepSeconds))
	}
	rows := [][]string{
		{"faults injected", fmt.Sprintf("%s; one every %s on average", strings.Join(injected, ", "), o.every)},
		{"committed steps", quantity.Thousands(s.CommittedSteps)},
		{"goodput", goodput},
		{"detected after", fmt.Sprintf("median %s, p99 %s", quantity.FormatDuration(seconds(s.DetectMedian)), quantity.FormatDuration(seconds(s.DetectP99)))},
		{"next step after", fmt.Sprintf("median %s, p99 %s, counted from detection",
			quantity.FormatDuration(seconds(s.RecoverMedian)), quantity.FormatDuration(seconds(s.RecoverP99)))},
		{"unrecoverable", fmt.Sprint(s.Unrecoverable)},
		{"samples lost", fmt.Sprintf("%d, repeated %d; %d of %d complete epochs verified",
			s.SamplesLost, s.SamplesRepeated, s.EpochsVerified, s.EpochsComplete)},
	}
	if o.verify {
		same := "DIFFERENT"
		if s.BitIdentical {
			same = "identical"
		}
		rows = append(rows, []string{"SHA-256", fmt.Sprintf("%s, without faults %s: %s", shortHash(s.SHA256), shortHash(s.ReferenceSHA256), same)})
	}
	return cli.WriteTable(e.Stdout, []string{"soak", ""}, rows)
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// executeSoak starts a cluster, injects random faults for o.minutes and collects the result.
func (t *harness) executeSoak(ctx context.Context, o soakOptions) (soakResult, error) {
	s, err := t.specForEpochs(t.model, 100_000) // effectively endless
	if o.verify {
		s, err = t.specForDuration(ctx, t.model, time.Duration(o.minutes*float64(time.Minute)))
	}
	if err != nil {
		return soakResult{}, err
	}
	s.CheckpointEvery = 0
	dir, err := os.MkdirTemp(t.dir, "soak-")
	if err != nil {
		return soakResult{}, err
	}
	f, err := NewTestCluster(ctx, TestClusterConfig{
		Program: t.program, Dir: dir, Data: t.data, Coordinators: o.coordinators, FailAfter: t.failAfter, NATS: server.NATSNone, secret: t.secret,
	})
	if err != nil {
		return soakResult{}, err
	}
	defer f.Close()
	r := &drillRun{TestCluster: f, spec: s, random: rand.New(rand.NewPCG(o.seed, 0)), out: t.env.Human()}
	b := soakRun{drillRun: r, o: o, injected: map[string]int{}}
	if err := b.run(ctx); err != nil {
		return soakResult{}, f.withLogDir(err)
	}
	result := soakResult{GoodputReport: b.goodput.Report(time.Now()), Injected: b.injected, Unrecoverable: b.unrecoverable}
	if o.verify {
		j, err := f.waitUntilFinished(ctx, time.Hour)
		if err != nil {
			return soakResult{}, f.withLogDir(err)
		}
		ref, err := t.referenceRun(ctx, s)
		if err != nil {
			return soakResult{}, err
		}
		result.SHA256, result.ReferenceSHA256 = j.Outcome.GetSha256(), ref.GetSha256()
		result.BitIdentical = result.SHA256 == result.ReferenceSHA256 && j.Outcome.GetOptimizerSha256() == ref.GetOptimizerSha256()
	}
	for _, l := range r.ledgerWithEpochs(0) {
		i := server.NewLedgerInfo(l)
		result.SamplesLost, result.SamplesRepeated = result.SamplesLost+i.Missing, result.SamplesRepeated+i.Repeated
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
	o             soakOptions
	goodput       metrics.Goodput
	injected      map[string]int
	unrecoverable int
	commitsSeen   int    // commits already processed
	epoch         uint64 // of the newest commit passed to goodput
	eventsSeen    int    // events already passed to goodput
}

// run injects faults until the time is up or the job finishes.
func (b *soakRun) run(ctx context.Context) error {
	if err := b.startWorkers(ctx, b.o.workers); err != nil {
		return err
	}
	end := time.Now().Add(time.Duration(b.o.minutes * float64(time.Minute)))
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
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	b.updateGoodput()
	return nil
}

// nextFaultDelay samples the time to the next fault. Faults form a Poisson process.
func (b *soakRun) nextFaultDelay() time.Duration {
	return time.Duration(b.random.ExpFloat64() * float64(b.o.every))
}

// restartExited restarts the processes that have exited, as a supervisor would.
func (b *soakRun) restartExited() error {
	for i := 1; i <= b.o.workers; i++ {
		p := b.Workers[workerName(i)]
		select {
		case <-p.Done:
		default:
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
		select {
		case <-n.Done:
			if err := b.startNode(n); err != nil {
				return err
			}
		default:
		}
	}
	return nil
}

// injectFault injects one random fault and waits for the next step, restarting processes that exit.
// If none follows within a minute, it counts the fault as unrecoverable and returns an error. It
// skips a leader fault while there is no leader.
func (b *soakRun) injectFault(ctx context.Context) error {
	kind := b.o.faults[b.random.IntN(len(b.o.faults))]
	victim := b.Workers[workerName(1+b.random.IntN(b.o.workers))]
	name := victim.Name
	at, startUpdate := time.Now(), b.JobStatus().GetUpdate()
	switch kind {
	case faultKill:
		victim.Signal(syscall.SIGKILL)
	case faultTerm:
		victim.Signal(syscall.SIGTERM)
	case faultStop:
		victim.Signal(syscall.SIGSTOP)
		defer func() { victim.Signal(syscall.SIGCONT) }()
	case faultLeader:
		queryCtx, cancel := context.WithTimeout(ctx, 5*b.FailAfter)
		n, err := b.findLeader(queryCtx)
		cancel()
		if err != nil {
			return nil // an election is still in progress
		}
		n.Signal(syscall.SIGKILL)
		name = n.ID
	}
	b.injected[kind]++
	if kind == faultStop {
		if err := sleep(ctx, 3*b.FailAfter); err != nil {
			return err
		}
	}
	err := b.waitFor(ctx, time.Minute, "a step after "+kind, func() bool {
		recovered := b.restartExited() == nil && b.JobStatus().GetUpdate() > startUpdate && b.timeToRecover(at) > 0
		return recovered || !client.IsActive(b.JobStatus().GetState())
	})
	if err != nil {
		b.unrecoverable++
		return err
	}
	fmt.Fprintf(b.out, "%s  %-6s %-14s update %d, next step after %s\n", at.Format(time.TimeOnly), kind, name, startUpdate, quantity.FormatDuration(b.timeToRecover(at)))
	return nil
}

// timeToRecover returns the longest wait for a step after a fault, or 0 if training has not recovered yet. Heartbeats may
// still report steps from before the fault, so an early commit does not show that it has.
func (b *soakRun) timeToRecover(faultAt time.Time) time.Duration {
	if b.timeToNextCommit(faultAt.Add(b.FailAfter/2)) == 0 {
		return 0
	}
	return b.longestPause(faultAt)
}

// updateGoodput passes new events and commits to the goodput tracker. It uses only the first commit
// of each epoch, so that validation and checkpoints do not count as a cost of faults.
func (b *soakRun) updateGoodput() {
	b.Mu.Lock()
	defer b.Mu.Unlock()
	for ; b.eventsSeen < len(b.Events); b.eventsSeen++ {
		b.recordEvent(b.Events[b.eventsSeen])
	}
	updatesPerEpoch := b.job.GetUpdates() / uint64(b.spec.Epochs)
	for ; updatesPerEpoch > 0 && b.commitsSeen < len(b.Commits); b.commitsSeen++ {
		s := b.Commits[b.commitsSeen]
		if epoch := s.Update / updatesPerEpoch; epoch != b.epoch {
			b.epoch = epoch
			b.goodput.Step(int(s.Update), int(s.workers), s.at)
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
