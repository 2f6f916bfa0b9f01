package bench

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/internal/table"
	"mp/run/job"
	"mp/run/result"
)

// newBenchConvCommand returns `mp bench conv`.
func newBenchConvCommand(e *cli.Env) *cobra.Command {
	var o bench.ConvOptions
	c := &cobra.Command{
		Use:   "conv [RUN]",
		Short: "Check the custom convolution, and compare its time and memory with PyTorch's",
		Long: "conv first checks the output of --conv own, and the gradients of input, weight and bias, for every combination of\n" +
			"--kernel-size, --stride, --padding, --in-channels and --out-channels. It compares all elements with libtorch's, and 64 of each\n" +
			"tensor with central differences or the defining sum in float64. A mismatch exits with 1. RUN stores the results for its report.\n" +
			"The limits are 1,000 combinations, 2^24 elements in a tensor, and 2^32 multiplications in a pass of two small images.\n\n" +
			"It then measures the forward and backward passes of SimpleNet's convolutions at 128 x 128 with --conv own, with libtorch, and\n" +
			"for 3 x 3 kernels with Winograd's algorithm, the default. As in training, the first layer computes no input gradient. Times and\n" +
			"ratios are medians over the rounds. A layer's memory is the peak of its tensors, without libtorch's workspace. The last rows\n" +
			"compare a complete training step with --conv own and with the default: time, peak RSS, and peak RSS above the idle process.",
		Example: "  mp bench conv ownconv\n  mp bench conv --check-only --kernel-size 2,5 --stride 3 --padding 0,4\n  mp bench conv --layout contiguous --batch-size 16 --threads 1",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			o.Threads = cmp.Or(o.Threads, cli.Cores())
			o.Run = optionalArg(args)

			measured, err := bench.Conv(c.Context(), newHost(e), o)
			if err != nil && !errors.Is(err, bench.ErrConvMismatch) {
				return err
			}

			printErr := printConv(e, measured)
			if o.Run != "" {
				fmt.Fprintf(e.Human(), "stored the results in %s\n", o.Run)
			}
			return cmp.Or(err, printErr)
		},
	}

	f := c.Flags()
	f.IntSliceVar(&o.Shapes.KernelSizes, "kernel-size", []int{1, 3, 7}, "kernel sizes to check, 1 to 64 pixels")
	f.IntSliceVar(&o.Shapes.Strides, "stride", []int{1, 2}, "strides to check, 1 to 64 pixels")
	f.IntSliceVar(&o.Shapes.Paddings, "padding", []int{0, 3}, "paddings to check, 0 to 64 pixels")
	f.IntSliceVar(&o.Shapes.InChannels, "in-channels", []int{3, 16}, "each number of input channels to check, 1 to 4096")
	f.IntSliceVar(&o.Shapes.OutChannels, "out-channels", []int{8}, "each number of output channels to check, 1 to 4096")
	f.BoolVar(&o.CheckOnly, "check-only", false, "do not measure time and memory")
	f.IntVar(&o.Batch, "batch-size", 64, "images per measured pass")
	f.IntVar(&o.Repetitions, "repetitions", 7, "rounds of measurements")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads of each side; 0: one per core")
	f.StringVar(&o.Layout, "layout", bench.LayoutChannelsLast, bench.LayoutChannelsLast+" or "+bench.LayoutContiguous)
	f.StringVar(&o.Precision, "precision", job.FP32, job.FP32+" or "+job.BF16)
	return c
}

func printConv(e *cli.Env, c result.Convolution) error {
	if e.JSON {
		return e.PrintJSON(c)
	}

	fmt.Fprint(e.Stdout, formatConvChecks(c))
	if len(c.Rows) == 0 {
		return nil
	}

	var rows []bench.Row
	for _, row := range c.Rows {
		rows = append(rows, bench.Row(row))
	}
	fmt.Fprintln(e.Stdout)
	if err := printBench(e, rows); err != nil {
		return err
	}
	fmt.Fprintf(e.Stdout, "%s. The course's own convolution takes 4.2x the time and 2.1x the memory of its library's.\n", c.Setup)
	return nil
}

func formatConvChecks(c result.Convolution) string {
	formatPair := func(library, numerical float64) string { return fmt.Sprintf("%.1e / %.1e", library, numerical) }

	lines := [][]string{{"shape", "output", "input gradient", "weight gradient", "bias gradient", "result"}}
	for _, check := range c.Checks {
		verdict := "ok"
		if !check.Passed {
			verdict = "MISMATCH"
		}
		lines = append(lines, []string{
			check.ConvShape.String(),
			formatPair(check.Library.Output, check.Numerical.Output),
			formatPair(check.Library.InputGrad, check.Numerical.InputGrad),
			formatPair(check.Library.WeightGrad, check.Numerical.WeightGrad),
			formatPair(check.Library.BiasGrad, check.Numerical.BiasGrad),
			verdict,
		})
	}

	summary := fmt.Sprintf("Largest relative errors against the library / numerical results. %d of %d shapes are within %.1e.\n",
		len(c.Checks)-c.CountFailed(), len(c.Checks), c.Checks[0].Tolerance)
	return table.Align("  ", lines, true, true, true, true, true, true) + summary
}
