package bench

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/input"
	"mp/internal/job"
)

// newBenchFusionCommand returns `mp bench fusion`.
func newBenchFusionCommand(e *cli.Env) *cobra.Command {
	var o benchStepOptions
	c := &cobra.Command{
		Use:   "fusion",
		Short: "Compare the speed of the fused GPU layers with libtorch's",
		Long: "fusion measures a worker's natural and PGD training steps on a GPU, with --gpu-layers fused and with --gpu-layers library.\n" +
			"Each measurement runs in its own process, the two alternate, and the ratio is the median over the pairs. If it is below 1,\n" +
			"use --gpu-layers library on this GPU.",
		Example: "  mp bench fusion\n  mp bench fusion --model resnet50 --mode bf16 --batch-size 64",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := o.validateFusion(); err != nil {
				return err
			}
			defer o.removeModules()
			if err := o.prepareNetworks(c.Context(), e, c.Flags().Changed("image-size")); err != nil {
				return err
			}
			return benchFusion(c.Context(), e, o)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&o.models, "model", []string{job.ModelSceneNet, job.ModelResNet18}, "comma-separated models, or networks exported from PyTorch")
	f.StringSliceVar(&o.modes, "mode", []string{modeBF16}, "comma-separated precisions; bf16, or channels_last for fp32")
	f.IntVar(&o.Batch, "batch-size", 256, "images per step")
	f.IntVar(&o.Size, "image-size", input.MiniPlacesSize, "image size in pixels")
	f.Float64Var(&o.Seconds, "seconds", 3, "seconds per measurement, at least one step after the warm-up")
	f.IntVar(&o.repetitions, "repetitions", 3, "pairs of measurements")
	f.StringVar(&o.device, "device", job.DeviceAuto, "GPU index, or auto for the first GPU")
	return c
}

// validateFusion is validate, and rejects the settings in which no layer is fused.
func (o *benchStepOptions) validateFusion() error {
	if err := o.validateChannelsLast(); err != nil {
		return err
	}
	if o.CUDA < 0 {
		return fmt.Errorf("%w: the fused layers need a GPU: select one with --device, or see `mp doctor`", job.ErrConfig)
	}
	return nil
}

// benchFusion compares the two values of --gpu-layers for every model and mode.
func benchFusion(ctx context.Context, e *cli.Env, o benchStepOptions) error {
	if err := checkKernelsLoad(o.stepSpec); err != nil {
		return err
	}
	var rows []Row
	step := selfCommand(ctx, "step")
	err := o.forEachSpec(ctx, func(fused stepSpec) error {
		for _, training := range []struct{ name, strategy string }{{"natural", ""}, {"PGD", job.AdversarialPGD}} {
			fused.Strategy = training.strategy
			library := fused
			library.LibraryGPULayers = true
			all, err := compare(o.repetitions, variant{job.LayersFused, fused, step}, variant{job.LayersLibrary, library, step})
			if err != nil {
				return err
			}
			rates := func(i int) []float64 { return all[i].throughputs(fused.Batch, measurement.medianStep) }
			rows = appendRows(e, rows, throughputRow(fused.Model+" "+fused.Mode+" "+training.name, rates(0), "libtorch's layers", rates(1)))
		}
		return nil
	})
	if err != nil {
		return err
	}
	return printBench(e, rows)
}

// checkKernelsLoad returns an error if the GPU falls back to libtorch's layers, which would be compared with themselves.
func checkKernelsLoad(spec stepSpec) error {
	d, err := cli.OpenDevice(spec.device(), spec.Threads)
	if err != nil {
		return err
	}
	defer d.Close()
	if warning := d.Warning(); warning != "" {
		return fmt.Errorf("measure the fused layers: %s", warning)
	}
	return nil
}
