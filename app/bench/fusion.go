package bench

import (
	"context"
	"fmt"

	"mp/run/job"
)

// validateFusion validates the options, and rejects those with which no layer is fused.
func (o *StepOptions) validateFusion(h Host) error {
	if err := o.validateChannelsLast(h); err != nil {
		return err
	}
	if o.CUDA < 0 {
		return fmt.Errorf("%w: the fused layers need a GPU: select one with --device, or see `mp doctor`", job.ErrConfig)
	}
	return nil
}

// FusionOptions are the flags of `mp bench fusion`.
type FusionOptions struct {
	StepOptions
	ExplicitBatch bool // Batch was chosen
}

// A job on many GPUs has small shards, which may be too small for a kernel to fill the GPU.
const (
	fewImages       = 16
	smallImageSize  = 32
	smallImageBatch = 128
)

// listSmallShards returns the settings that are measured in addition to o, unless the user has chosen the shard.
func (o FusionOptions) listSmallShards() []StepOptions {
	if o.ExplicitBatch {
		return nil
	}
	few := o.StepOptions
	small := o.StepOptions
	few.Batch = fewImages
	if o.ExplicitSize {
		return []StepOptions{few}
	}

	small.Batch = smallImageBatch
	small.Models = nil
	small.shapes = map[string]modelShape{}
	for _, model := range o.Models {
		if takesAnySize := !job.IsExported(model) && job.FindModel(model).ImageSize == 0; takesAnySize {
			shape := o.shapes[model]
			shape.size = smallImageSize
			small.Models = append(small.Models, model)
			small.shapes[model] = shape
		}
	}
	return []StepOptions{few, small}
}

// Fusion compares --gpu-layers tuned with library for every model, mode and shard.
func Fusion(ctx context.Context, h Host, o FusionOptions) ([]Row, error) {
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
	measure := func(fused stepSpec) error {
		shard := ""
		if fused.Batch != o.Batch {
			shard = fmt.Sprintf(", %d x %d px", fused.Batch, fused.Size)
		}
		for _, training := range []struct{ name, strategy string }{{"natural", ""}, {"PGD", job.AdversarialPGD}} {
			fused.Strategy = training.strategy
			library := fused
			library.LibraryGPULayers = true
			all, err := compare(o.Repetitions, newVariant(job.LayersTuned, fused, step), newVariant(job.LayersLibrary, library, step))
			if err != nil {
				return err
			}
			rates := func(i int) []float64 { return all[i].throughputs(measurement.medianStep) }
			rows = appendRows(h, rows, throughputRow(fused.Model+" "+fused.Mode+" "+training.name+shard, rates(0), "libtorch's layers", rates(1)))
		}
		return nil
	}

	for _, options := range append([]StepOptions{o.StepOptions}, o.listSmallShards()...) {
		if err := options.forEachSpec(ctx, measure); err != nil {
			return nil, err
		}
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
