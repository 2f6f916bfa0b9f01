package bench

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"mp/internal/median"
	"mp/internal/tempdir"
	"mp/run/job"
)

// A machine's eight lanes are independent and share its link, so a replay runs one: a process per machine, with an eighth
// of the gradient and of the bandwidth. Time is slowed by one factor, so that few cores keep up. All seconds in
// this package's structs are those of the real cluster.

//go:embed replay.py
var glooReplay string

const (
	laneMbit        = 8e-6 * EthernetSpeed / GPUsPerMachine
	defaultSlowdown = 100
)

// replaySystem is a way to sum the gradients. Its key is a value of --what, and the task of its ranks.
type replaySystem struct {
	key string
	scalingSystem
}

// The keys of the baselines, which replay.py shares.
const (
	replayDDP      = "ddp"
	replayHook     = "fp16"
	replayPowerSGD = "powersgd"
)

func replaySystems() []replaySystem {
	return []replaySystem{
		{replayDDP, scalingSystem{name: "DDP", isTorch: true}},
		{replayHook, scalingSystem{name: "DDP, fp16 hook", isTorch: true}},
		{replayPowerSGD, scalingSystem{name: "DDP, PowerSGD of rank 4", isTorch: true}},
		{"32", scalingSystem{name: "mp", sumBits: 32}},
		{"16", scalingSystem{name: "mp, 16 bits, ahead", sumBits: 16, advAhead: true}},
		{"8", scalingSystem{name: "mp, 8 bits, ahead", sumBits: 8, advAhead: true}},
		{"6", scalingSystem{name: "mp, 6 bits, ahead", sumBits: 6, advAhead: true}},
	}
}

// selectReplaySystems returns the systems with the given keys, or all.
func selectReplaySystems(keys []string) ([]replaySystem, error) {
	var known []string
	var selected []replaySystem
	for _, system := range replaySystems() {
		known = append(known, system.key)
		if len(keys) == 0 || slices.Contains(keys, system.key) {
			selected = append(selected, system)
		}
	}
	for _, key := range keys {
		if !slices.Contains(known, key) {
			return nil, fmt.Errorf("%w: --what %q: with --replay, choose from %s", job.ErrConfig, key, strings.Join(known, ", "))
		}
	}
	return selected, nil
}

// replaySpec is what a rank needs in addition to its ringSpec. mp and replay.py read the same JSON.
type replaySpec struct {
	Gradients     string         `json:"gradients"` // see recordedStep
	LaneGradients int            `json:"lane_gradients"`
	Buckets       []replayBucket `json:"buckets"`
	Phases        stepPhases     `json:"phases"`
	Slowdown      float64        `json:"slowdown"`
	Costs         hostCosts      `json:"costs"`
	Address       string         `json:"address"` // of this rank's machine
}

// stretch returns how long something of so many seconds takes in the replay.
func (s *replaySpec) stretch(seconds float64) time.Duration {
	return time.Duration(seconds * s.Slowdown * float64(time.Second))
}

func (s *replaySpec) laneLength() int { return s.Buckets[len(s.Buckets)-1].Hi }

// replayedStep is a rank's reply to a task.
type replayedStep struct {
	Seconds float64 `json:"seconds"`
	Norm    float64 `json:"norm"` // of the summed gradients; 0 with PowerSGD
}

// ReplayRow is one system's result. Value is its efficiency, and Ratio compares that with DDP's.
type ReplayRow struct {
	Row
	System      string  `json:"system"`
	StepSeconds float64 `json:"step_seconds"`
	Bits        float64 `json:"bits"`       // per element, in the reduce-scatter plus the all-gather, with all headers
	HookRatio   float64 `json:"hook_ratio"` // Value divided by that of DDP with the fp16 hook
	Norm        float64 `json:"norm"`       // of the summed gradients; 0 with PowerSGD
}

// Replay measures the efficiency of a step whose gradients are in the folder o.Replay, on simulated machines.
func Replay(ctx context.Context, h Host, o RingOptions) ([]ReplayRow, error) {
	systems, err := selectReplaySystems(o.Reductions)
	if err != nil {
		return nil, err
	}
	spec, err := o.prepareReplay(ctx, h, systems)
	if err != nil {
		return nil, err
	}
	network, err := newDelayedLinks(ctx, spec.Size, spec.LinkSpeed, spec.Step.stretch(HopSeconds))
	if err != nil {
		return nil, err
	}
	defer network.close()
	fmt.Fprintf(h.Log, "%d machines, %.3g times slower than real; one core packs %s\n", spec.Size, spec.Step.Slowdown, spec.Step.Costs)

	run := replayRun{host: h, spec: spec, network: network}
	var rows []ReplayRow
	for _, isTorch := range []bool{true, false} {
		command := selfCommand(ctx, "ring")
		if isTorch {
			command = o.Python.standaloneCommand(ctx, glooReplay)
		}
		isOther := func(s replaySystem) bool { return s.isTorch != isTorch }
		more, err := run.measureSystems(ctx, command, slices.DeleteFunc(slices.Clone(systems), isOther))
		if err != nil {
			return nil, cmp.Or(ctx.Err(), err) // an interrupt kills the ranks
		}
		rows = append(rows, more...)
	}
	compareReplayRows(rows)
	return rows, nil
}

// prepareReplay validates the options, and returns the settings that all ranks share.
func (o *RingOptions) prepareReplay(ctx context.Context, h Host, systems []replaySystem) (ringSpec, error) {
	mbit := cmp.Or(o.LinkSpeed, laneMbit/defaultSlowdown)
	if inRange := mbit >= 1 && mbit <= laneMbit; !inRange || o.Rounds < 1 {
		return ringSpec{}, fmt.Errorf("%w: with --replay, --link-speed must be 1 to %g Mbit/s, and --rounds at least 1", job.ErrConfig, laneMbit)
	}
	recorded, err := readRecordedStep(o.Replay)
	if err != nil {
		return ringSpec{}, fmt.Errorf("%w: --replay %s needs the output of scripts/bench/gradients.py: %w", job.ErrConfig, o.Replay, err)
	}
	if systems[0].isTorch {
		if err := o.Python.locate(ctx, h); err != nil {
			return ringSpec{}, err
		}
	}
	costs, err := measureHostCosts(ctx)
	if err != nil {
		return ringSpec{}, err
	}

	machines := recorded.Shards / GPUsPerMachine
	return ringSpec{
		Size:      machines,
		Machines:  machines,
		Rounds:    o.Rounds,
		LinkSpeed: mbit,
		Step: &replaySpec{
			Gradients:     o.Replay,
			LaneGradients: recorded.countLaneGradients(),
			Buckets:       recorded.splitBuckets(),
			Phases:        newStepPhases(recorded.Shards, recorded.laneLength*GPUsPerMachine),
			Slowdown:      laneMbit / mbit,
			Costs:         costs,
		},
	}, nil
}

// compareReplayRows fills in the ratios to those baselines that were measured.
func compareReplayRows(rows []ReplayRow) {
	for _, baseline := range rows {
		for i := range rows {
			switch baseline.System {
			case replayDDP:
				rows[i].Ratio = rows[i].Value / baseline.Value
				rows[i].Baseline = fmt.Sprintf("DDP %.3g", baseline.Value)
			case replayHook:
				rows[i].HookRatio = rows[i].Value / baseline.Value
			}
		}
	}
}

// replayRun is a replay on connected machines.
type replayRun struct {
	host    Host
	spec    ringSpec
	network *delayedLinks
}

// measureSystems starts one resident process on each machine, and measures systems that share this command.
func (r *replayRun) measureSystems(ctx context.Context, command func(spec string) *exec.Cmd, systems []replaySystem) ([]ReplayRow, error) {
	if len(systems) == 0 {
		return nil, nil
	}
	dir, err := tempdir.New("bench")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	ranks, err := startRanks(r.spec.Size, func(rank int) any { return r.specOf(rank, dir) }, func(rank int, spec string) *exec.Cmd {
		return r.network.command(ctx, rank, command(spec).Args)
	})
	if err != nil {
		return nil, err
	}
	defer ranks.stop()
	defer ranks.kill()

	var rows []ReplayRow
	for _, system := range systems {
		row, err := r.measureSystem(ctx, ranks, system)
		if err != nil {
			return nil, fmt.Errorf("measure %s: %w", system.name, err)
		}
		fmt.Fprintf(r.host.Progress, "%-24s %5.1f %%\n", system.name, 100*row.Value)
		rows = append(rows, row)
	}
	return rows, nil
}

func (r *replayRun) specOf(rank int, dir string) ringSpec {
	step := *r.spec.Step
	step.Address = r.network.addresses[rank]
	spec := r.spec
	spec.Rank = rank
	spec.Dir = dir
	spec.Step = &step
	return spec
}

// measureSystem returns a row without ratios, for the median of the steps after a warm-up.
func (r *replayRun) measureSystem(ctx context.Context, ranks rankProcesses, system replaySystem) (ReplayRow, error) {
	warmUp, err := replayStep(ranks, system.key)
	if err != nil {
		return ReplayRow{}, err
	}

	before, err := r.network.sumSentBytes(ctx)
	if err != nil {
		return ReplayRow{}, err
	}
	var seconds []float64
	for range r.spec.Rounds {
		step, err := replayStep(ranks, system.key)
		if err != nil {
			return ReplayRow{}, err
		}
		seconds = append(seconds, step.Seconds)
	}
	after, err := r.network.sumSentBytes(ctx)
	if err != nil {
		return ReplayRow{}, err
	}

	gpus := r.spec.Size * GPUsPerMachine
	stepSeconds := median.Of(seconds)
	hops := r.spec.Rounds * (r.spec.Size - 1) * r.spec.Step.laneLength() // of all elements in each phase
	return ReplayRow{
		Row: Row{
			Name:  fmt.Sprintf("as %d GPUs: %s", gpus, system.name),
			Value: r.spec.Step.Phases.calculateEfficiency(gpus, stepSeconds),
			Unit:  "of linear scaling",
		},
		System:      system.key,
		StepSeconds: stepSeconds,
		Bits:        8 * float64(after-before) / float64(hops),
		Norm:        warmUp.Norm,
	}, nil
}

// replayStep returns the reply of the slowest rank.
func replayStep(ranks rankProcesses, task string) (replayedStep, error) {
	for _, p := range ranks {
		_, _ = fmt.Fprintln(p.tasks, task) // if the process has exited, receive reports why
	}
	steps := make([]replayedStep, len(ranks))
	err := ranks.await(func(rank int, p *residentProcess) error { return p.receive(&steps[rank]) })
	return slices.MaxFunc(steps, func(a, b replayedStep) int { return cmp.Compare(a.Seconds, b.Seconds) }), err
}
