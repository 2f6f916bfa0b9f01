package bench

import (
	"context"
	"fmt"

	"mp/internal/job"
)

// validateFusion is validate, and rejects the settings in which no layer is fused.
func (o *StepOptions) validateFusion(h Host) error {
	if err := o.validateChannelsLast(h); err != nil {
		return err
	}
	if o.CUDA < 0 {
		return fmt.Errorf("%w: the fused layers need a GPU: select one with --device, or see `mp doctor`", job.ErrConfig)
	}
	return nil
}

// Fusion compares the two values of --gpu-layers for every model and mode.
func Fusion(ctx context.Context, h Host, o StepOptions) ([]Row, error) {
	if err := o.validateFusion(h); err != nil {
		return nil, err
	}
	defer o.removeModules()
	if err := o.prepareNetworks(ctx, h); err != nil {
		return nil, err
	}
	if err := checkKernelsLoad(h, o.stepSpec); err != nil {
		return nil, err
	}
	var rows []Row
	step := selfCommand(ctx, "step")
	err := o.forEachSpec(ctx, func(fused stepSpec) error {
		for _, training := range []struct{ name, strategy string }{{"natural", ""}, {"PGD", job.AdversarialPGD}} {
			fused.Strategy = training.strategy
			library := fused
			library.LibraryGPULayers = true
			all, err := compare(o.Repetitions, variant{job.LayersFused, fused, step}, variant{job.LayersLibrary, library, step})
			if err != nil {
				return err
			}
			rates := func(i int) []float64 { return all[i].throughputs(fused.Batch, measurement.medianStep) }
			rows = appendRows(h, rows, throughputRow(fused.Model+" "+fused.Mode+" "+training.name, rates(0), "libtorch's layers", rates(1)))
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// checkKernelsLoad returns an error if the GPU falls back to libtorch's layers, which would be compared with themselves.
func checkKernelsLoad(h Host, spec stepSpec) error {
	d, err := h.OpenDevice(spec.device(), spec.Threads)
	if err != nil {
		return err
	}
	defer d.Close()
	if warning := d.Warning(); warning != "" {
		return fmt.Errorf("measure the fused layers: %s", warning)
	}
	return nil
}
