package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/median"
	"mp/job"
	"mp/ops"
)

// BenchTraining is `mp bench attack --training`.
type trainingOptions struct {
	on                 bool
	Models, Strategies []string
	Size, Workers      int
	precision          string
}

func (o *trainingOptions) add(c *cobra.Command) {
	f := c.Flags()
	f.BoolVar(&o.on, "training", false, "compare the time of adversarial training with natural training instead")
	f.StringSliceVar(&o.Models, "model", []string{job.ModelSimpleNet, job.ModelSceneNet}, "networks, separated by commas; without --training simplenet alone, unless others are given")
	f.StringSliceVar(&o.Strategies, "strategy", []string{job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM, job.AdversarialFree},
		"with --training: strategies, separated by commas, with their default steps; free counts every pass, including replays")
	f.StringVar(&o.precision, "adv-precision", job.AdvSame, "with --training: number format in the network during the attacks of pgd, fgsm-rs and nfgsm: same, bf16")
	f.IntVar(&o.Size, "image-size", 64, "with --training: side of the images in pixels")
	f.IntVar(&o.Workers, "workers", 0, "with --training: workers to compare with a single one, each with --threads (1 unless given); 0: one per core, 1: no comparison")
}

// trainingTimes is what a measurement says of one update.
type trainingTimes struct{ seconds, cpu float64 }

// measureUpdates takes updates in as many processes as the spec has workers.
func measureUpdates(spec stepSpec, command func(string) *exec.Cmd) (t trainingTimes, err error) {
	ranks, err := measureGroup(spec, command)
	if err != nil {
		return t, err
	}
	for _, s := range ranks[0].Seconds { // of free training's replays some are longer: the mean
		t.seconds += s / float64(len(ranks[0].Seconds))
	}
	for _, r := range ranks {
		t.cpu += r.CPU
	}
	return t, nil
}

// run measures natural training and every strategy in turn, by one worker and by several, and compares within each turn.
func (o *trainingOptions) run(ctx context.Context, e *cli.Env, a attackOptions) error {
	base, err := o.Base(a)
	if err != nil {
		return err
	}
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program, to measure in processes of its own: %w", err)
	}
	images, err := os.MkdirTemp("", "mp-bench-training-")
	if err != nil {
		return fmt.Errorf("make a folder for images: %w", err)
	}
	defer os.RemoveAll(images)
	if err := paintImages(ctx, images, a.Batch); err != nil {
		return err
	}
	base.Data = images
	ours := func(spec string) *exec.Cmd {
		return exec.CommandContext(ctx, program, "bench", "step", "--measure", spec)
	}
	var rows []Row
	for _, model := range o.Models {
		base.Model = model
		figures := make([]trainingFigures, len(o.Strategies)+1) // natural training first
		for range a.Repetitions {
			var natural trainingTimes
			for i, strategy := range append([]string{job.AdversarialNone}, o.Strategies...) {
				base.Strategy, base.Workers = strategy, 1
				one, err := measureUpdates(base, ours)
				if err != nil {
					return fmt.Errorf("measure %s %s: %w", model, strategy, err)
				}
				if i == 0 {
					natural = one
				}
				f := &figures[i]
				f.clock, f.cpu = append(f.clock, one.seconds/natural.seconds), append(f.cpu, one.cpu/natural.cpu)
				if o.Workers == 1 {
					continue
				}
				base.Workers = o.Workers
				many, err := measureUpdates(base, ours)
				if err != nil {
					return fmt.Errorf("measure %s %s by %d workers: %w", model, strategy, o.Workers, err)
				}
				f.scaling = append(f.scaling, one.seconds/many.seconds)
			}
		}
		for i, f := range figures {
			strategy := "natural"
			if i > 0 {
				strategy = o.Strategies[i-1]
			}
			more := f.rows(model+" "+strategy, o.Workers, i > 0)
			for _, r := range more {
				if !e.Quiet {
					fmt.Fprintf(e.Stderr, "%-32s %.3g %s\n", r.Name, r.Value, r.Unit)
				}
			}
			rows = append(rows, more...)
		}
	}
	return printBench(e, rows)
}

// trainingFigures are those of one strategy, a value a repetition.
type trainingFigures struct{ clock, cpu, scaling []float64 }

func (f trainingFigures) rows(name string, workers int, attacked bool) (rows []Row) {
	if attacked {
		rows = append(rows, Row{Name: name, Value: median.Of(f.clock), Unit: "times natural training, by the clock"},
			Row{Name: name, Value: median.Of(f.cpu), Unit: "times natural training, by processor time"})
	}
	if len(f.scaling) > 0 {
		rows = append(rows, Row{Name: fmt.Sprintf("%s, %d workers", name, workers), Value: median.Of(f.scaling), Unit: "times as fast as 1 worker"})
	}
	return rows
}

// Base is what all measurements have in common. Everything that is asked for is checked before the first.
func (o *trainingOptions) Base(a attackOptions) (stepSpec, error) {
	s := stepSpec{Mode: modeChannelsLast, CUDA: ops.CPU, Batch: a.Batch, Size: o.Size, Threads: max(a.Threads, 1), Seconds: a.Seconds, AdvPrecision: o.precision}
	if slices.Equal(a.modes, []string{modeBF16}) {
		s.Mode = modeBF16
	}
	if a.Batch < 1 || a.Repetitions < 1 || a.Threads < 0 || !(a.Seconds >= 0) || o.Size < 32 || o.Size > 256 || o.Workers < 0 || o.Workers > 64 {
		return s, fmt.Errorf("%w: want --batch-size and --repetitions of at least 1, --image-size of 32 to 256, --workers up to 64, --threads and --seconds not negative", job.ErrConfig)
	}
	if o.Workers == 0 {
		o.Workers = cli.Cores()
	}
	if s.Shards = o.Workers; a.Batch%s.Shards != 0 { // the same shards by one worker and by all: the same work
		return s, fmt.Errorf("%w: --batch-size %d must be cut evenly by --workers %d", job.ErrConfig, a.Batch, o.Workers)
	}
	s.Data = "painted" // once everything else is known to be right
	for _, s.Model = range o.Models {
		for _, s.Strategy = range o.Strategies {
			if s.Strategy == job.AdversarialNone {
				return s, fmt.Errorf("%w: --strategy none is what the others are compared with: leave it out", job.ErrConfig)
			}
			if _, err := s.job(); err != nil {
				return s, err
			}
		}
	}
	return s, nil
}
