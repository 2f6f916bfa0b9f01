package bench

import (
	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/data/input"
	"mp/run/job"
)

// newBenchPredictCommand returns `mp bench predict`.
func newBenchPredictCommand(e *cli.Env) *cobra.Command {
	o := bench.StepOptions{Device: job.DeviceCPU}
	var childSpec string
	c := &cobra.Command{
		Use:   "predict",
		Short: "Compare the speed of inference on the CPU with onnxruntime",
		Long: "predict measures the forward passes of mp predict and mp evaluate on decoded images. It compares them with onnxruntime on the\n" +
			"file from mp export, with the same threads, normalized images, and its fastest batch size up to --batch-size. onnxruntime\n" +
			"always computes in fp32. The two alternate, and the ratio is the median over the pairs. The command fails if their logits differ.\n\n" + peakHelp,
		Example: "  mp bench predict\n  mp bench predict --model mynet.safetensors --mode channels_last,bf16",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if childSpec != "" {
				return bench.ServePredictions(c.Context(), newHost(e), childSpec, c.InOrStdin())
			}
			o.ExplicitSize = c.Flags().Changed("image-size")
			return runAndPrint(c.Context(), e, bench.Predict, o)
		},
	}

	f := c.Flags()
	f.StringSliceVar(&o.Models, "model", []string{job.ModelSceneNet, job.ModelResNet18}, "comma-separated models, or networks exported from PyTorch")
	f.StringSliceVar(&o.Modes, "mode", []string{bench.ModeChannelsLast}, "comma-separated precisions; bf16, or channels_last for fp32")
	f.IntVar(&o.Batch, "batch-size", 100, "images per batch")
	f.IntVar(&o.Size, "image-size", input.MiniPlacesSize, "image size in pixels")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads of both sides; 0: one per core")
	f.Float64Var(&o.Seconds, "seconds", 1, "seconds per measurement, at least one batch after the warm-up")
	f.IntVar(&o.Repetitions, "repetitions", 5, "pairs of measurements")
	f.StringVar(&o.Python.Interpreter, "python", "", "Python interpreter with torch, onnx, onnxscript and onnxruntime; empty: that from make peers, else as for mp export")
	addMeasureFlag(c, &childSpec)
	return c
}
