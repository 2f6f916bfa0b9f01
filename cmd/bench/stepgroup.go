package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/membership"
	"mp/data"
	"mp/data/layout"
	"mp/data/pack"
	"mp/data/synth"
	"mp/internal/median"
	"mp/job"
)

// groupTimes is what one rank of a measurement prints.
type groupTimes struct {
	Seconds []float64 `json:"seconds"` // of each step
	Working float64   `json:"working"` // seconds a step that communication was under way
	Waited  float64   `json:"waited"`  // seconds a step that it went on after this rank's backward pass
	CPU     float64   `json:"cpu"`     // seconds a step of processor time, of all this rank's threads
}

// groupSide is one of those that are compared.
type groupSide struct {
	name    string
	spec    stepSpec
	command func(spec string) *exec.Cmd
}

// groupFigures are one side's figures, a value a repetition.
type groupFigures struct{ rate, core, hidden, working, waited []float64 }

// prepareGroup fills in what `--workers` means where the command line leaves it open, and checks it.
func (o *benchStepOptions) prepareGroup(c *cobra.Command) error {
	open := func(flag string) bool { return !c.Flags().Changed(flag) }
	if open("model") {
		o.models = []string{job.ModelSimpleNet, job.ModelResNet18}
	}
	if open("mode") {
		o.modes = []string{modeChannelsLast}
	}
	if open("batch-size") {
		o.Batch = 64
	}
	if open("device") {
		o.device = job.DeviceCPU
	}
	if o.Threads == 0 {
		o.Threads = 1
	}
	if o.Workers < 2 || o.Workers > 64 {
		return fmt.Errorf("%w: --workers %d: choose 2 to 64, or leave it out to measure one process", job.ErrConfig, o.Workers)
	}
	if o.Shards == 0 {
		o.Shards = membership.ShardsFor(o.Workers, o.Batch)
	}
	switch {
	case o.device != job.DeviceCPU:
		return fmt.Errorf("%w: --workers measures on the CPU, where gloo is: leave --device out", job.ErrConfig)
	case o.Shards < o.Workers || o.Batch%o.Shards != 0 || o.Batch%o.Workers != 0:
		return fmt.Errorf("%w: --batch-size %d must be cut evenly by --workers %d and by --shards %d, and each worker needs a shard", job.ErrConfig, o.Batch, o.Workers, o.Shards)
	case o.Size > 256:
		return fmt.Errorf("%w: --image-size %d: choose 32 to 256 with --workers", job.ErrConfig, o.Size)
	}
	return nil
}

// recordsFile holds the images of the training pack without anything else, for PyTorch.
const recordsFile = "records"

// benchGroup measures every model in every mode: several processes of ours and of DistributedDataParallel, and one process of
// each, in turn.
func benchGroup(ctx context.Context, e *cli.Env, o benchStepOptions) error {
	program, err := o.prepare(ctx, e)
	if err != nil {
		return err
	}
	if all := o.Workers * o.Threads; all > cli.Cores() && !e.Quiet {
		fmt.Fprintf(e.Stderr, "%d threads share %d cores: the figures measure that, not how fast either side is with a core for each thread\n", all, cli.Cores())
	}
	images, err := os.MkdirTemp("", "mp-bench-step-")
	if err != nil {
		return fmt.Errorf("make a folder for images: %w", err)
	}
	defer os.RemoveAll(images)
	if err := paintImages(ctx, images, o.Batch); err != nil {
		return err
	}
	o.Data = images
	ours := func(spec string) *exec.Cmd {
		return exec.CommandContext(ctx, program, "bench", "step", "--measure", spec)
	}
	torchs := func(spec string) *exec.Cmd { return o.peer.runs(ctx, torchNetworks+torchStep, spec) }
	var rows []Row
	for _, model := range o.models {
		for _, mode := range o.modes {
			many := o.stepSpec
			many.Model, many.Mode = model, mode
			one := many
			one.Workers, one.Shards, one.Threads = 1, 1, many.Workers*many.Threads
			sides := []groupSide{{"ours", many, ours}, {"DDP", many, torchs}, {"one process", one, ours}, {"PyTorch", one, torchs}}
			if o.compiled {
				one.Compile = true
				sides = append(sides, groupSide{"torch.compile", one, torchs})
			}
			figures, err := measureGroups(sides, o.repetitions)
			if err != nil {
				return err
			}
			more := groupRows(many, figures)
			for _, r := range more {
				if !e.Quiet {
					fmt.Fprintf(e.Stderr, "%-44s %8.4g %s  %.2fx %s\n", r.Name, r.Value, r.Unit, r.Ratio, r.Peer)
				}
			}
			rows = append(rows, more...)
		}
	}
	return printBench(e, rows)
}

// paintImages packs made-up images, whole batches of them, for both sides to train on.
func paintImages(ctx context.Context, dir string, batch int) error {
	n := batch * max(8, (benchClasses+batch-1)/batch)
	if err := synth.Generate(ctx, synth.Config{Dir: dir, Classes: benchClasses, Train: n, Val: 1, Seed: 1}); err != nil {
		return err
	}
	root, err := layout.OpenMiniPlaces(dir)
	if err != nil {
		return err
	}
	for _, split := range []data.Split{data.Train, data.Val} {
		if err := pack.Write(ctx, pack.Config{Root: root, Split: split, Path: pack.Path(dir, split)}); err != nil {
			return err
		}
	}
	p, err := pack.Open(pack.Path(dir, data.Train))
	if err != nil {
		return err
	}
	defer p.Close()
	return os.WriteFile(filepath.Join(dir, recordsFile), p.Records(), 0o644)
}

// measureGroups returns the figures of each side. The order of sides turns round.
func measureGroups(sides []groupSide, repetitions int) ([]groupFigures, error) {
	figures := make([]groupFigures, len(sides))
	for rep := range repetitions {
		for turn := range sides {
			i := (rep + turn) % len(sides)
			spec := sides[i].spec
			times, err := measureGroup(spec, sides[i].command)
			if err != nil {
				return nil, fmt.Errorf("measure %s %s, %s: %w", spec.Model, spec.Mode, sides[i].name, err)
			}
			var working, waited, cpu float64
			for _, t := range times {
				working += t.Working / float64(len(times))
				waited += t.Waited / float64(len(times))
				cpu += t.CPU
			}
			hidden := 0.
			if working > 0 {
				hidden = max(0, 1-waited/working)
			}
			f := &figures[i]
			f.rate = append(f.rate, float64(spec.Batch)/median.Of(times[0].Seconds))
			f.core = append(f.core, float64(spec.Batch)/max(cpu, 1e-9))
			f.hidden, f.working, f.waited = append(f.hidden, hidden), append(f.working, working), append(f.waited, waited)
		}
	}
	return figures, nil
}

// measureGroup runs all ranks of one measurement and returns what they print, by rank.
func measureGroup(spec stepSpec, command func(spec string) *exec.Cmd) ([]groupTimes, error) {
	printed, err := measureRanks(spec.Workers, command, func(rank int, dir string) any {
		spec.Rank, spec.Dir = rank, dir
		return spec
	})
	if err != nil {
		return nil, err
	}
	times := make([]groupTimes, len(printed))
	for rank, out := range printed {
		if err := json.Unmarshal(out, &times[rank]); err != nil || len(times[rank].Seconds) == 0 {
			return nil, fmt.Errorf("rank %d prints no seconds: %.100q", rank, out)
		}
	}
	return times, nil
}

// groupRows turns the figures of ours, DistributedDataParallel, one process of each and, if it was asked, torch.compile into rows.
func groupRows(spec stepSpec, f []groupFigures) []Row {
	name := fmt.Sprintf("%s %s, %d workers", spec.Model, spec.Mode, spec.Workers)
	ratio := func(a, b []float64) float64 {
		var r []float64
		for i := range a {
			if b[i] > 0 {
				r = append(r, a[i]/b[i])
			}
		}
		if len(r) == 0 {
			return 0
		}
		return median.Of(r)
	}
	ms := func(f groupFigures) string {
		return fmt.Sprintf("waited %.3g of %.3g ms a step", 1e3*median.Of(f.waited), 1e3*median.Of(f.working))
	}
	ours, ddp, one, torch := f[0], f[1], f[2], f[3]
	alone := fmt.Sprintf("%s %s, 1 process of %d threads", spec.Model, spec.Mode, spec.Workers*spec.Threads)
	rows := []Row{
		{Name: name, Value: median.Of(ours.rate), Unit: "images/s", Ratio: ratio(ours.rate, ddp.rate), Peer: fmt.Sprintf("DDP %.5g", median.Of(ddp.rate))},
		{Name: name + ", by processor time", Value: median.Of(ours.core), Unit: "images/s/core", Ratio: ratio(ours.core, ddp.core), Peer: fmt.Sprintf("DDP %.5g", median.Of(ddp.core))},
		{Name: name + ", hidden", Value: median.Of(ours.hidden), Unit: "of the sum", Ratio: ratio(ours.hidden, ddp.hidden),
			Peer: fmt.Sprintf("DDP %.3g; %s, DDP %s", median.Of(ddp.hidden), ms(ours), ms(ddp))},
		{Name: alone, Value: median.Of(one.rate), Unit: "images/s",
			Ratio: ratio(one.rate, torch.rate), Peer: fmt.Sprintf("PyTorch %.5g", median.Of(torch.rate))},
		{Name: name + ", beside 1 process", Value: ratio(ours.rate, one.rate), Unit: "times", Ratio: 0,
			Peer: fmt.Sprintf("PyTorch's DDP beside its 1 process: %.3g times", ratio(ddp.rate, torch.rate))},
	}
	if len(f) < 5 {
		return rows
	}
	compiled := f[4]
	best, theirs := slices.Clone(ours.rate), slices.Clone(ddp.rate) // of each turn
	for i := range best {
		best[i], theirs[i] = max(best[i], one.rate[i]), max(theirs[i], torch.rate[i], compiled.rate[i])
	}
	return append(rows,
		Row{Name: alone, Value: median.Of(one.rate), Unit: "images/s", Ratio: ratio(one.rate, compiled.rate), Peer: fmt.Sprintf("torch.compile %.5g", median.Of(compiled.rate))},
		Row{Name: fmt.Sprintf("%s %s, the best of ours", spec.Model, spec.Mode), Value: median.Of(best), Unit: "images/s", Ratio: ratio(best, theirs), Peer: fmt.Sprintf("the best of PyTorch's %.5g", median.Of(theirs))})
}
