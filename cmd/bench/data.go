package bench

import (
	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/data"
)

func addDataFlags(o *bench.DataOptions, c *cobra.Command, images, repetitions int) {
	cli.AddDatasetFlags(c.Flags(), &o.Choices)
	c.Flags().StringVar(&o.Split, "split", string(data.Val), "train or val")
	c.Flags().IntVar(&o.Images, "images", images, "images per measurement")
	c.Flags().IntVar(&o.Repetitions, "repetitions", repetitions, "measurements; the median is reported")
}

// newBenchDecodeCommand returns `mp bench decode`.
func newBenchDecodeCommand(e *cli.Env) *cobra.Command {
	var o bench.DataOptions
	c := &cobra.Command{
		Use:   "decode [DIR]",
		Short: "Measure how many images one core decodes per second",
		Long: "decode decodes images of the folder or archive DIR as packing does, to 128 x 128 pixels, or without DIR synthetic JPEGs of\n" +
			"that size. Rates are per second of CPU time.",
		Example: "  mp bench decode photos\n  mp bench decode --json",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			o.Dir = optionalArg(args)
			return runAndPrint(c.Context(), e, bench.Decode, o)
		},
	}
	addDataFlags(&o, c, 1000, 9)
	return c
}

func optionalArg(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

// newBenchLoaderCommand returns `mp bench loader`.
func newBenchLoaderCommand(e *cli.Env) *cobra.Command {
	var o bench.DataOptions
	c := &cobra.Command{
		Use:   "loader [DIR]",
		Short: "Measure how many images one core prepares for training per second",
		Long: "loader measures the pass that turns a pack's records into a network's input (gather, warp, normalise), for each kind of warp,\n" +
			"precision and layout, and whole loaders for each recipe. Records come from the pack of DIR,\n" +
			"which is any folder or archive of images, or are synthetic. Rates are per second\n" +
			"of CPU time. Each pass is compared with a plain copy of as many bytes as it writes, measured in turns.",
		Example: "  mp bench loader photos --split train\n  mp bench loader --json",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			o.Dir = optionalArg(args)
			return runAndPrint(c.Context(), e, bench.Loader, o)
		},
	}
	addDataFlags(&o, c, 2048, 9)
	return c
}

// newBenchDataCommand returns `mp bench data`.
func newBenchDataCommand(e *cli.Env) *cobra.Command {
	var o bench.PhotoOptions
	c := &cobra.Command{
		Use:   "data DIR",
		Short: "Compare the loading of photos with torchvision and timm",
		Long: "data measures the way from the original image files of DIR to normalised float32 batches of 224 pixels, in turns with a DataLoader on\n" +
			"the same files: torchvision's random resized crop and flip, and timm's augmentation as in singh2023. Rates are per second of CPU time.\n" +
			"In the rows of the pack, mp reads large photos as training does, shrunk to a short side of 512 pixels.\n" +
			"If the Python has NVIDIA DALI, a row compares its CPU pipeline with torchvision too.",
		Example: "  mp bench data photos --split train",
		Args:    cli.ExactArgs("DIR"),
		RunE: func(c *cobra.Command, args []string) error {
			o.Dir = args[0]
			return runAndPrint(c.Context(), e, bench.Photos, o)
		},
	}
	addDataFlags(&o.DataOptions, c, 256, 3)
	c.Flags().StringVar(&o.Python.Interpreter, "python", "", "Python interpreter with torchvision and timm; default: that of build/pretrained next to mp, else as for mp export")
	return c
}
