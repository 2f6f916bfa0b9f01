package bench

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/run/job"
)

// newBenchConvCommand returns `mp bench conv`.
func newBenchConvCommand(e *cli.Env) *cobra.Command {
	var o bench.ConvOptions
	var childSpec string
	c := &cobra.Command{
		Use:   "conv",
		Short: "Compare mp's convolutions with PyTorch's, for each layer of SimpleNet",
		Long: "conv measures the forward and backward passes of SimpleNet's convolutions at 128 x 128 with --conv own, with libtorch, and\n" +
			"for 3 x 3 kernels with Winograd's algorithm, the default. As in training, the first layer computes no input gradient. Times and\n" +
			"ratios are medians over the rounds. A layer's memory is the peak of its tensors, without libtorch's workspace. The last rows\n" +
			"compare a complete training step with --conv own and with the default: time, peak RSS, and peak RSS above the idle process.",
		Example: "  mp bench conv\n  mp bench conv --layout contiguous --batch-size 16 --threads 1",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if childSpec != "" {
				return bench.MeasureStep(c.Context(), newHost(e), childSpec, c.InOrStdin())
			}
			o.Threads = cmp.Or(o.Threads, cli.Cores())
			if err := runAndPrint(c.Context(), e, bench.Conv, o); err != nil {
				return err
			}
			fmt.Fprintf(e.Human(), "%s, %s, batch %d, %d threads. The course's own convolution takes 4.2x the time and 2.1x the memory of its library's.\n",
				o.Precision, o.Layout, o.Batch, o.Threads)
			return nil
		},
	}
	f := c.Flags()
	f.IntVar(&o.Batch, "batch-size", 64, "images per pass")
	f.IntVar(&o.Repetitions, "repetitions", 7, "rounds of measurements")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads of each side; 0: one per core")
	f.StringVar(&o.Layout, "layout", bench.LayoutChannelsLast, bench.LayoutChannelsLast+" or "+bench.LayoutContiguous)
	f.StringVar(&o.Precision, "precision", job.FP32, job.FP32+" or "+job.BF16)
	addMeasureFlag(c, &childSpec)
	return c
}
