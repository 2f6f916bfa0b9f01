package bench

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/data/input"
	"mp/run/job"
)

// newBenchAttackCommand returns `mp bench attack`.
func newBenchAttackCommand(e *cli.Env) *cobra.Command {
	var o bench.AttackOptions
	var training bench.TrainingOptions
	var childSpec string
	c := &cobra.Command{
		Use:   "attack",
		Short: "Compare the speed of PGD and APGD-T with torchattacks, on the same libtorch",
		Long: "attack measures the attacks of mp attack with every step taken for every image (mp attack skips images that are already\n" +
			"misclassified), and APGD-T for one target class. mp and torchattacks alternate, with the same precision and number of passes.\n" +
			"mp always uses channels last, and torchattacks the memory format of --mode. The mode crew compares one mp process per core\n" +
			"with torchattacks in fp32. `make attack-compare` installs torchattacks.\n\n" +
			"With --compile, torchattacks gets the fastest of the torch.compile'd model and the eager one in either memory format. On a CPU,\n" +
			peakHelp + "\n\n" +
			"--training measures the time of an adversarial training step relative to a natural one instead, on synthetic images,\n" +
			"channels last, on --device. With --pytorch it compares the step with the same one in the faster of PyTorch's memory formats,\n" +
			"or on a GPU with --compile in torch.compile, with the whole step in one CUDA graph.",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if childSpec != "" {
				return bench.ServeAttacks(c.Context(), newHost(e), childSpec, c.InOrStdin())
			}
			if training.Enabled && c.Flags().Changed("attack") {
				return fmt.Errorf("%w: --training takes no --attack: use --strategy", job.ErrConfig)
			}
			if training.Enabled {
				return runAndPrint(c.Context(), e, training.Run, o)
			}

			o.Models = []string{job.ModelSimpleNet}
			if c.Flags().Changed("model") {
				o.Models = training.Models
			}
			o.Size = input.MiniPlacesSize
			if c.Flags().Changed("image-size") {
				o.Size = training.Size
			}
			o.ExplicitSize = c.Flags().Changed("image-size")
			o.Torchattacks, _ = e.Lookup("TORCHATTACKS")
			return runAndPrint(c.Context(), e, bench.Attack, o)
		},
	}

	f := c.Flags()
	f.StringSliceVar(&o.Modes, "mode", []string{bench.ModeFP32, bench.ModeChannelsLast, bench.ModeBF16, bench.ModePerCore}, "comma-separated precisions and memory formats; crew is one worker per core")
	f.IntVar(&o.Batch, "batch-size", 50, "images per batch")
	f.StringSliceVar(&o.Attacks, "attack", []string{bench.AttackPGD}, "comma-separated attacks: pgd, apgd-t")
	f.IntVar(&o.Steps, "steps", 20, "steps of each attack")
	f.BoolVar(&o.Compiled, "compile", false, "compare with the fastest of torch.compile and eager PyTorch; takes minutes per model and mode")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads of both sides; 0: one per core")
	f.Float64Var(&o.Seconds, "seconds", 5, "seconds per measurement, at least one batch after the warm-up")
	f.IntVar(&o.Repetitions, "repetitions", 3, "pairs of measurements")
	f.BoolVar(&o.PerCoreBF16, "crew-bf16", cli.DetectCPU().HasBF16(), "with --mode crew: compute in bf16; default: true if the CPU has instructions for it")
	f.Lookup("crew-bf16").DefValue = "" // the reference must not depend on the machine that generates it
	f.StringVar(&o.Device, "device", job.DeviceAuto, "cpu, auto or a GPU index")
	addTrainingFlags(&training, c)
	addPythonFlags(&o.Python, c)
	addMeasureFlag(c, &childSpec)
	return c
}

func addTrainingFlags(o *bench.TrainingOptions, c *cobra.Command) {
	f := c.Flags()
	f.BoolVar(&o.Enabled, "training", false, "compare the time of adversarial training with natural training instead")
	f.StringSliceVar(&o.Models, "model", []string{job.ModelSimpleNet, job.ModelSceneNet}, "comma-separated models; without --training also networks exported from PyTorch, and the default is simplenet")
	f.StringSliceVar(&o.Strategies, "strategy", []string{job.AdversarialPGD, job.AdversarialFGSMRS, job.AdversarialNFGSM, job.AdversarialFree},
		"with --training: strategies, comma-separated, with their default steps; free counts every pass, including replays")
	f.BoolVar(&o.WithPyTorch, "pytorch", false, "with --training: compare one worker's step of pgd, fgsm-rs or nfgsm with PyTorch's instead")
	f.StringVar(&o.Precision, "adv-precision", job.AdvSame, "with --training: precision of the attacks of pgd, fgsm-rs and nfgsm: same, bf16")
	f.IntVar(&o.Size, "image-size", 64, "image size in pixels; without --training the default is 128")
	f.IntVar(&o.Workers, "workers", 0, "with --training: CPU workers to compare with a single one, each with --threads (1 unless given); 0: one per core unless --device selects a GPU, 1: no comparison")
}
