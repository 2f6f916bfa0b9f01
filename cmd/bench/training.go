package bench

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/job"
	"mp/ops"
)

// BenchTraining is `mp bench attack --training`.
type trainingOptions struct {
	on, peer           bool
	Models, Strategies []string
	Size, Workers      int
	precision          string
}

func (o *trainingOptions) add(c *cobra.Command) {
	f := c.Flags()
	f.BoolVar(&o.on, "training", false, "compare the time of adversarial training with natural training instead")
	f.StringSliceVar(&o.Models, "model", []string{job.ModelSimpleNet, job.ModelSceneNet}, "comma-separated models; without --training the default is simplenet")
	f.StringSliceVar(&o.Strategies, "strategy", []string{job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM, job.AdversarialFree},
		"with --training: strategies, comma-separated, with their default steps; free counts every pass, including replays")
	f.BoolVar(&o.peer, "pytorch", false, "with --training: compare one worker's step of pgd, fgsm-rs or nfgsm with PyTorch's instead")
	f.StringVar(&o.precision, "adv-precision", job.AdvSame, "with --training: precision of the attacks of pgd, fgsm-rs and nfgsm: same, bf16")
	f.IntVar(&o.Size, "image-size", 64, "with --training: image size in pixels")
	f.IntVar(&o.Workers, "workers", 0, "with --training: workers to compare with a single one, each with --threads (1 unless given); 0: one per core, 1: no comparison")
}

// run measures natural training and every strategy in turn, by one worker and by several, and compares within each turn.
func (o *trainingOptions) run(ctx context.Context, e *cli.Env, a attackOptions) error {
	base, err := o.Base(a)
	if err != nil {
		return err
	}
	if err := base.synthesize(ctx, benchClasses); err != nil {
		return err
	}
	defer os.RemoveAll(base.Data)
	if o.peer {
		return o.compareWithPyTorch(ctx, e, a.peer, base, a.Repetitions)
	}
	var rows []Row
	for _, base.Model = range o.Models {
		var sides []side // for natural training and each strategy: one worker, and if it is compared, all
		counts := slices.Compact([]int{1, o.Workers})
		for _, base.Strategy = range append([]string{job.AdversarialNone}, o.Strategies...) {
			for _, base.Workers = range counts {
				sides = append(sides, side{base.Strategy, base, self(ctx, "step")})
			}
		}
		all, err := compare(a.Repetitions, sides...)
		if err != nil {
			return err
		}
		over := func(i, j int, of func(measurement) float64) float64 {
			return ratio(all[i].values(of), all[j].values(of))
		}
		for i := 0; i < len(sides); i += len(counts) {
			name := base.Model + " natural"
			if i > 0 {
				name = base.Model + " " + sides[i].name
				rows = appendRows(e, rows, Row{Name: name, Value: over(i, 0, measurement.meanStep), Unit: "times natural training, by the clock"},
					Row{Name: name, Value: over(i, 0, measurement.cpu), Unit: "times natural training, by processor time"})
			}
			if o.Workers > 1 {
				rows = appendRows(e, rows, Row{Name: fmt.Sprintf("%s, %d workers", name, o.Workers), Value: over(i, i+1, measurement.meanStep), Unit: "times as fast as 1 worker"})
			}
		}
	}
	return printBench(e, rows)
}

// compareWithPyTorch prints the throughput of each strategy, and its ratio to that of PyTorch's faster memory format.
func (o *trainingOptions) compareWithPyTorch(ctx context.Context, e *cli.Env, peer benchPeer, s stepSpec, repetitions int) error {
	if err := peer.find(ctx, e); err != nil {
		return err
	}
	var rows []Row
	for _, s.Model = range o.Models {
		for _, s.Strategy = range o.Strategies {
			j, err := s.job()
			if err != nil {
				return err
			}
			s.Steps = j.AdvSteps
			plain, torch := s, peer.script(ctx, torchStep)
			plain.Mode = modeFP32
			all, err := compare(repetitions, side{"mp", s, self(ctx, "step")}, side{"PyTorch", s, torch}, side{"PyTorch", plain, torch})
			if err != nil {
				return err
			}
			for i, seconds := range []func(measurement) float64{measurement.step, measurement.cpu} {
				name, ours := s.Model+" "+s.Strategy+[]string{"", ", by processor time"}[i], all[0].rates(s.Batch, seconds)
				rows = appendRows(e, rows, slices.MinFunc([]Row{rateRow(name, ours, "PyTorch "+s.Mode, all[1].rates(s.Batch, seconds)),
					rateRow(name, ours, "PyTorch "+plain.Mode, all[2].rates(s.Batch, seconds))}, func(a, b Row) int { return cmp.Compare(a.Ratio, b.Ratio) }))
			}
		}
	}
	return printBench(e, rows)
}

// Base is what all measurements have in common. Everything that is asked for is checked before the first.
func (o *trainingOptions) Base(a attackOptions) (stepSpec, error) {
	s := stepSpec{Mode: modeChannelsLast, CUDA: ops.CPU, Batch: a.Batch, Size: o.Size, Threads: max(a.Threads, 1), Seconds: a.Seconds, AdvPrecision: o.precision}
	if slices.Equal(a.modes, []string{modeBF16}) {
		s.Mode = modeBF16
	}
	if a.Batch < 1 || a.Repetitions < 1 || a.Threads < 0 || !(a.Seconds >= 0) || o.Size < 32 || o.Size > 256 || o.Workers < 0 || o.Workers > 64 {
		return s, fmt.Errorf("%w: --batch-size and --repetitions must be at least 1, --image-size 32 to 256, --workers at most 64, and --threads and --seconds not negative", job.ErrConfig)
	}
	if o.peer {
		if o.Workers > 1 || o.precision != job.AdvSame || slices.ContainsFunc(o.Strategies, func(name string) bool {
			return !slices.Contains([]string{job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM}, name)
		}) {
			return s, fmt.Errorf("%w: --pytorch needs --strategy pgd, fgsm-rs or nfgsm, and takes neither --workers nor --adv-precision", job.ErrConfig)
		}
		o.Workers = 1
	}
	if o.Workers == 0 {
		o.Workers = cli.Cores()
	}
	if s.Shards = o.Workers; a.Batch%s.Shards != 0 { // the same shards by one worker and by all: the same work
		return s, fmt.Errorf("%w: --batch-size %d must be divisible by --workers %d", job.ErrConfig, a.Batch, o.Workers)
	}
	s.Data = "painted" // once everything else is known to be right
	for _, s.Model = range o.Models {
		for _, s.Strategy = range o.Strategies {
			if s.Strategy == job.AdversarialNone {
				return s, fmt.Errorf("%w: --strategy none is the baseline: leave it out", job.ErrConfig)
			}
			if _, err := s.job(); err != nil {
				return s, err
			}
		}
	}
	return s, nil
}
