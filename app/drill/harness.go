package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"mp/app/faultcluster"
	"mp/app/launch"
	"mp/coordinator/server"
	"mp/data/pack"
	"mp/data/synth"
	"mp/internal/host"
	"mp/internal/perm"
	"mp/internal/quantity"
	"mp/internal/sharding"
	"mp/internal/tempdir"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
)

// harness holds what all drills share: the dataset, the output directory and the fault-free
// reference runs.
type harness struct {
	Options
	program    string
	dir        string
	secret     string // cluster secret for TLS; empty: no TLS
	references map[job.Spec]reference
	epochTime  map[string]time.Duration // by model, with one worker
}

// reference is the result of a run without faults.
type reference struct {
	*mppb.Outcome        // digests of the last weights and optimizer state, and the best accuracy
	log           runLog // metrics and events; only with --network
}

// natsMode returns the coordinators' --nats. Metrics are recorded only if they are compared.
func (t *harness) natsMode() string {
	if t.Mbit > 0 {
		return server.NATSEmbedded
	}
	return server.NATSNone
}

// errSeparateNATS skips a drill whose separate NATS server is not reachable from the simulated network.
var errSeparateNATS = errors.New("this drill has a separate NATS server, which --network does not support")

// newHarness prepares the dataset and the output directory. cleanup removes a temporary directory
// unless keep is set.
func newHarness(ctx context.Context, o Options) (t *harness, cleanup func(keep bool), err error) {
	t = &harness{Options: o, references: map[job.Spec]reference{}, epochTime: map[string]time.Duration{}}
	if o.TLS == client.TLSOn {
		t.secret = trust.NewSecret()
	}
	if t.program, err = os.Executable(); err != nil {
		return nil, nil, fmt.Errorf("locate the mp executable: %w", err)
	}

	cleanup = func(bool) {}
	t.dir = o.Keep
	if t.dir == "" {
		if t.dir, err = tempdir.New("drill"); err != nil {
			return nil, nil, fmt.Errorf("create the drill directory: %w", err)
		}
		cleanup = func(keep bool) {
			if keep {
				fmt.Fprintf(o.Host.Log, "logs and runs are in %s\n", t.dir)
				return
			}
			_ = os.RemoveAll(t.dir)
		}
	} else if err := os.MkdirAll(t.dir, perm.Dir); err != nil {
		return nil, nil, fmt.Errorf("create the drill directory: %w", err)
	}

	if t.Data == "" {
		t.Data = filepath.Join(t.dir, "images")
		if _, statErr := os.Stat(t.Data); statErr != nil {
			err = synth.Generate(ctx, synth.Config{Dir: t.Data, Classes: 8, Train: 320, Val: 64, Seed: 1})
		}
	}

	if err == nil {
		var train, val *pack.Pack
		// Build the packs once, before the workers race to do so.
		if train, val, err = o.Host.OpenPacks(ctx, t.Data); err == nil {
			err = errors.Join(train.Close(), val.Close())
		}
	}
	if err != nil {
		cleanup(false)
		return nil, nil, err
	}
	return t, cleanup, nil
}

// specForDuration returns a job with short steps that runs for about the given duration, calibrated
// by a short reference run. It uses batch norm, EMA and augmentation, so that a divergence in any
// of them changes the result.
func (t *harness) specForDuration(ctx context.Context, model string, duration time.Duration) (job.Spec, error) {
	const calibration, minEpochs = 2, 8 // epochs; the minimum applies on a very busy machine
	if t.Mbit > 0 {                     // bandwidth limits the speed, so a single worker's is no guide
		return t.specForEpochs(model, minEpochs*max(1, int(duration/(40*time.Second))))
	}
	if t.epochTime[model] == 0 {
		s, err := t.specForEpochs(model, calibration)
		if err != nil {
			return s, err
		}
		if _, err := t.referenceRun(ctx, s); err != nil {
			return s, err
		}
	}
	// Several workers are faster than the calibration run, by at most the number of cores.
	speedup := min(host.Local.Cores(), 3)
	return t.specForEpochs(model, max(minEpochs, int(duration*time.Duration(speedup)/t.epochTime[model])+1))
}

// specForEpochs returns a CPU job with small batches and frequent checkpoints.
func (t *harness) specForEpochs(model string, epochs int) (job.Spec, error) {
	s, err := job.Default(job.Spec{Model: model, Epochs: epochs})
	if err != nil {
		return s, err
	}
	s.Data = launch.WorkersDataset // the job uses its first worker's dataset
	s.Device = job.DeviceCPU
	s.Threads = 1
	s.BatchSize = 16
	s.Shards = sharding.CPUDefault
	s.PrintFreq = 5
	s.CheckpointEvery = 10
	if job.FindModel(s.Model).ImageSize == 0 {
		s.ImageSize = "32"
	}
	return s, s.Validate()
}

// referenceRun trains s on one worker without faults. Results are cached.
func (t *harness) referenceRun(ctx context.Context, s job.Spec) (reference, error) {
	key := s
	if t.Mbit == 0 { // the checkpoint interval affects only the logged events
		key.CheckpointEvery = 0
	}
	if o, ok := t.references[key]; ok {
		return o, nil
	}

	fmt.Fprintf(t.Host.Log, "reference run without faults: %d epochs of %s on one worker\n", s.Epochs, s.Model)
	dir, err := perm.MkdirTemp(t.dir, "undisturbed-")
	if err != nil {
		return reference{}, err
	}
	f, err := faultcluster.Start(ctx, faultcluster.Config{
		Program: t.program, Environ: t.Host.Environ, Dir: dir, Data: t.Data, Coordinators: 1, FailAfter: t.FailAfter, NATS: t.natsMode(),
	})
	if err != nil {
		return reference{}, err
	}
	defer f.Close()

	if _, err := f.StartWorker(1); err != nil {
		return reference{}, err
	}
	if err := f.Submit(ctx, s); err != nil {
		return reference{}, err
	}
	if err := f.WaitForUpdate(ctx, 1); err != nil {
		return reference{}, f.WithLogDir(fmt.Errorf("reference run: %w", err))
	}

	start := time.Now()
	j, err := f.WaitUntilFinished(ctx, time.Hour)
	if err != nil {
		return reference{}, f.WithLogDir(fmt.Errorf("reference run: %w", err))
	}
	if t.epochTime[s.Model] == 0 {
		t.epochTime[s.Model] = time.Since(start) / time.Duration(s.Epochs)
	}

	ref := reference{Outcome: j.Outcome}
	if t.Mbit > 0 {
		// Wait for the last three events.
		last := "state " + metrics.State{Epoch: s.Epochs, Update: int(j.Updates)}.Position()
		complete := func(r runLog) bool {
			return r[jobDone].value != "" && r[last].value != "" && r[fmt.Sprint("validation ", s.Epochs)].value != ""
		}
		ref.log = pollRunLog(ctx, f, f.Nodes[0], complete)
		if !complete(ref.log) {
			return ref, f.WithLogDir(errors.New("reference run: its last metrics were not recorded"))
		}
	}
	t.references[key] = ref
	return ref, nil
}

// drillRun is the state of a running drill.
type drillRun struct {
	*faultcluster.Cluster
	natsServer *natsProcess // nil: the drill needs none
	spec       job.Spec
	random     *rand.Rand
	host       Host
	result     Result
}

// check records the outcome of an assertion. A failure does not stop the drill.
func (r *drillRun) check(passed bool, what, got, want string) {
	r.result.Checks = append(r.result.Checks, Check{what, got, want, passed})
}

// recordLatency keeps the longest times from a fault to its detection and to the next step.
func (r *drillRun) recordLatency(detected, next time.Duration) {
	r.result.Detect = max(r.result.Detect, detected.Seconds())
	r.result.Recover = max(r.result.Recover, next.Seconds())
}

// checkWithin asserts that got is at most limit. A got of 0 means that the event never happened,
// and fails.
func (r *drillRun) checkWithin(what string, got, limit time.Duration) {
	text := quantity.FormatDuration(got)
	if got <= 0 {
		text = "never"
	}
	r.check(got > 0 && got <= limit, what, text, "at most "+quantity.FormatDuration(limit))
}

// drillTimeout fails a drill that hangs, so that the next one can run.
const drillTimeout = 15 * time.Minute

// runDrill runs one drill and returns its result. The drill is skipped if this machine cannot
// inject the fault.
func (t *harness) runDrill(ctx context.Context, d Drill) Result {
	ctx, cancel := context.WithTimeout(ctx, drillTimeout)
	defer cancel()
	start := time.Now()
	v := Result{}
	r, err := t.execute(ctx, d)
	if r != nil {
		v = r.result
	}

	v.Drill = d.Name
	v.Number = d.Number
	v.Seconds = time.Since(start).Seconds()
	v.Passed = err == nil
	for _, c := range v.Checks {
		v.Passed = v.Passed && c.Passed
	}

	switch {
	case errors.Is(err, faultcluster.ErrNoNamespaces), errors.Is(err, faultcluster.ErrCannotMount), errors.Is(err, errNoFakeClock), errors.Is(err, errSeparateNATS):
		v.SkipReason = err.Error()
	case err != nil:
		v.Error = err.Error()
	}
	if v.Checks == nil {
		v.Checks = []Check{}
	}
	return v
}

// checkPrerequisites returns an error if this process cannot create the drill's network namespaces
// or file systems. It is called before any training.
func (d Drill) checkPrerequisites(dir string) error {
	if d.useNamespaces {
		if err := faultcluster.CheckNamespaces(); err != nil {
			return err
		}
	}
	if d.smallDiskDir == "" {
		return nil
	}
	return faultcluster.CheckMount(filepath.Join(dir, "probe"))
}

// execute starts a cluster, runs the drill on it and compares the finished job with the reference
// run.
func (t *harness) execute(ctx context.Context, d Drill) (*drillRun, error) {
	dir, err := perm.MkdirTemp(t.dir, d.Name+"-")
	if err != nil {
		return nil, err
	}
	if d.nats && t.Mbit > 0 {
		return nil, errSeparateNATS
	}
	if err := d.checkPrerequisites(dir); err != nil {
		return nil, err
	}

	c := faultcluster.Config{
		Program: t.program, Environ: t.Host.Environ, Dir: dir, Data: t.Data, FailAfter: t.FailAfter, NATS: t.natsMode(),
		Coordinators: max(d.coordinators, 1), MinWorkers: d.minWorkers, Standby: d.standby,
		UseNamespaces: d.useNamespaces || t.Mbit > 0, Mbit: t.Mbit, Secret: t.secret, SmallDiskDir: d.smallDiskDir, Seed: t.Seed,
	}
	s, err := t.specForDuration(ctx, cmp.Or(d.model, t.Model), d.jobDuration())
	if err != nil {
		return nil, err
	}
	if d.spec != nil {
		d.spec(&s)
	}
	ref, err := t.referenceRun(ctx, s)
	if err != nil {
		return nil, err
	}

	var server *natsProcess
	if d.nats {
		if server, err = startNATSProcess(ctx, c); err != nil {
			return nil, err
		}
		defer func() { server.Nodes[0].Kill() }()
		c.NATS = server.url
	}

	f, err := faultcluster.Start(ctx, c)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	r := &drillRun{Cluster: f, host: t.Host, natsServer: server, spec: s, random: rand.New(rand.NewPCG(t.Seed, uint64(d.Number)))}
	if d.workers > 0 {
		if err := r.startWorkers(ctx, d.workers); err != nil {
			return r, f.WithLogDir(err)
		}
	}
	if err := d.run(ctx, r); err != nil {
		return r, f.WithLogDir(err)
	}

	j, err := f.WaitUntilFinished(ctx, 5*time.Minute)
	if err != nil {
		return r, f.WithLogDir(err)
	}
	if t.Mbit > 0 {
		r.verifyRunLog(ctx, ref.log)
	}
	return r, r.verify(ctx, j, ref.Outcome)
}

// verify checks the invariants of every drill: no sample is lost or repeated, and the result is
// bit-identical to the reference run's. It stores the checks, totals and latencies in r.result, and
// returns an error only if the ledger does not arrive.
func (r *drillRun) verify(ctx context.Context, j *mppb.Job, want *mppb.Outcome) error {
	hasLastEpoch := func() bool { return r.LedgerWithEpochs(int(j.Outcome.GetEpochs())) != nil }
	if err := r.WaitFor(ctx, 10*time.Second, "the ledger of the last epoch", hasLastEpoch); err != nil {
		return err
	}

	v := &r.result
	unproven := 0
	for _, l := range r.LedgerWithEpochs(0) {
		i := server.NewLedgerInfo(l)
		v.Lost += i.Missing
		v.Repeated += i.Repeated
		if !i.Proven {
			unproven++
		}
	}
	for _, e := range r.EventsSince(time.Time{}, func(e *mppb.Event) bool { return e.Job == j.Id }) {
		v.Detect = max(v.Detect, e.DetectSeconds)
		v.Recover = max(v.Recover, e.RecoverSeconds)
	}

	got := j.Outcome
	v.Steps = j.Update
	v.BitIdentical = got.GetSha256() != "" && got.GetSha256() == want.GetSha256() && got.GetOptimizerSha256() == want.GetOptimizerSha256()

	r.check(v.Steps == j.Updates, "steps committed", fmt.Sprint(v.Steps), fmt.Sprint(j.Updates))
	r.check(v.Lost == 0 && v.Repeated == 0 && unproven == 0, "samples lost, samples repeated, unverified epochs",
		fmt.Sprintf("%d, %d, %d", v.Lost, v.Repeated, unproven), "0, 0, 0")
	r.check(v.BitIdentical, "SHA-256 of the weights and optimizer state",
		ShortHash(got.GetSha256())+", "+ShortHash(got.GetOptimizerSha256()), ShortHash(want.GetSha256())+", "+ShortHash(want.GetOptimizerSha256()))
	r.check(got.GetBestEpoch() == want.GetBestEpoch() && got.GetBestTop1() == want.GetBestTop1(), "best epoch and its top-1",
		fmt.Sprintf("%d, %.4f %%", got.GetBestEpoch(), got.GetBestTop1()), fmt.Sprintf("%d, %.4f %%", want.GetBestEpoch(), want.GetBestTop1()))
	return nil
}

// ShortHash abbreviates a hash for display.
func ShortHash(hash string) string { return hash[:min(len(hash), 16)] }
