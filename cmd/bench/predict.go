package bench

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/input"
	"mp/internal/eval"
	"mp/internal/eval/export"
	"mp/internal/job"
	"mp/model/network"
)

// onnxPredict is the script that measures onnxruntime.
//
//go:embed predict.py
var onnxPredict string

// newBenchPredictCommand returns `mp bench predict`.
func newBenchPredictCommand(e *cli.Env) *cobra.Command {
	o := benchStepOptions{device: job.DeviceCPU}
	c := &cobra.Command{
		Use:   "predict",
		Short: "Compare the speed of inference on the CPU with onnxruntime",
		Long: "predict measures the forward passes of mp predict and mp evaluate on decoded images. It compares them with onnxruntime on the\n" +
			"file from mp export, with the same threads, normalized images, and its fastest batch size up to --batch-size. onnxruntime\n" +
			"always computes in fp32. The two alternate, and the ratio is the median over the pairs. The command fails if their logits differ.\n\n" + peakHelp,
		Example: "  mp bench predict\n  mp bench predict --model mynet.safetensors --mode channels_last,bf16",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if o.measure != "" {
				return servePredictions(c.Context(), e, o.measure, c.InOrStdin())
			}
			if err := o.validateChannelsLast(); err != nil {
				return err
			}
			defer o.removeModules()
			if err := o.prepareNetworks(c.Context(), e, c.Flags().Changed("image-size")); err != nil {
				return err
			}
			return benchPredict(c.Context(), e, o)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&o.models, "model", []string{job.ModelSceneNet, job.ModelResNet18}, "comma-separated models, or networks exported from PyTorch")
	f.StringSliceVar(&o.modes, "mode", []string{modeChannelsLast}, "comma-separated precisions; bf16, or channels_last for fp32")
	f.IntVar(&o.Batch, "batch-size", 100, "images per batch")
	f.IntVar(&o.Size, "image-size", input.MiniPlacesSize, "image size in pixels")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads of both sides; 0: one per core")
	f.Float64Var(&o.Seconds, "seconds", 1, "seconds per measurement, at least one batch after the warm-up")
	f.IntVar(&o.repetitions, "repetitions", 5, "pairs of measurements")
	f.StringVar(&o.python.interpreter, "python", "", "Python interpreter with torch, onnx, onnxscript and onnxruntime; empty: the one from make peers")
	addMeasureFlag(c, &o.measure)
	return c
}

// benchPredict compares every model in every mode with onnxruntime.
func benchPredict(ctx context.Context, e *cli.Env, o benchStepOptions) error {
	if err := o.python.locatePeers(); err != nil {
		return err
	}
	var rows []Row
	peak := peakMeter{python: o.python}
	for _, name := range o.models {
		err := o.specOf(name).withSessionFiles(ctx, func(spec stepSpec) error {
			if err := exportONNX(ctx, e, o.python, spec); err != nil {
				return err
			}
			for _, spec.Mode = range o.modes {
				row, err := comparePredictions(o.repetitions,
					variant{"mp", spec, selfCommand(ctx, "predict")}, variant{"onnxruntime", spec, o.python.standaloneCommand(ctx, onnxPredict)})
				if err != nil {
					return err
				}
				ofPeak, err := peak.peakRow(ctx, row.Name, spec, row.Value*forwardCost)
				if err != nil {
					return err
				}
				rows = appendRows(e, rows, row, ofPeak)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return printBench(e, rows)
}

// exportONNX writes the model as `mp export` does, to the file that predict.py reads.
func exportONNX(ctx context.Context, e *cli.Env, python pythonRunner, spec stepSpec) error {
	ignore := func(string) {} // they concern the preprocessing, which both sides take from the same file
	_, err := export.Model(ctx, export.Options{
		File: network.File{Path: spec.checkpointPath()}, Size: spec.Size, Out: filepath.Join(spec.Data, "model.onnx"),
		FetchModel: e.FetchPretrained, Note: ignore, Warn: ignore,
		Python: func(ctx context.Context, packages []string, module string, args ...string) error {
			return e.RunPython(ctx, python.interpreter, append(packages, "onnxruntime"), module, args...)
		},
	})
	return err
}

// comparePredictions checks that the two variants compute the same logits, and compares their throughputs.
func comparePredictions(repetitions int, ours, theirs variant) (Row, error) {
	both, err := startResidents(ours, theirs)
	if err != nil {
		return Row{}, err
	}
	defer both.stop()
	spec := ours.spec
	if err := checkLogits(spec, both[0].logits, both[1].logits); err != nil {
		return Row{}, fmt.Errorf("compare %s %s with %s: %w", spec.Model, spec.Mode, theirs.name, err)
	}
	all, err := both.compare(repetitions, "")
	if err != nil {
		return Row{}, err
	}
	rates := func(i int) []float64 { return all[i].throughputs(spec.Batch, measurement.medianStep) }
	return throughputRow(spec.Model+" "+spec.Mode, rates(0), both[1].name, rates(1)), nil
}

// checkLogits returns an error if any image's logits differ by more than rounding explains, in relative L2 norm.
func checkLogits(spec stepSpec, got, want []float32) error {
	if len(got) != len(want) || len(got) < spec.Batch {
		return fmt.Errorf("got %d and %d logits for %d images", len(got), len(want), spec.Batch)
	}
	tolerance := 1e-3
	if spec.Mode == modeBF16 {
		tolerance = .25 // the reference is in float32, and random weights amplify rounding errors
	}
	for i := range spec.Batch {
		var difference, norm float64
		for k, w := range eval.Row(want, spec.Batch, i) {
			difference = math.Hypot(difference, float64(eval.Row(got, spec.Batch, i)[k]-w))
			norm = math.Hypot(norm, float64(w))
		}
		if agrees := difference <= tolerance*norm; !agrees {
			return fmt.Errorf("the logits of image %d differ by %.2g of their norm, more than %g", i, difference/norm, tolerance)
		}
	}
	return nil
}

// servePredictions is the resident process of `mp bench predict`. text is a stepSpec as JSON.
func servePredictions(ctx context.Context, e *cli.Env, text string, tasks io.Reader) error {
	var spec stepSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return fmt.Errorf("%w: --measure: %w", job.ErrConfig, err)
	}
	session, pixels, err := spec.openSession(ctx)
	if err != nil {
		return err
	}
	defer session.Close()
	ensemble, err := session.LoadEnsemble(ctx, eval.Inference{Batch: spec.Batch, Conv: job.ConvLibrary, Precision: spec.precision()})
	if err != nil {
		return err
	}
	defer ensemble.Close()
	batch := eval.Batch{Images: make([]eval.Image, spec.Batch), Pixels: [][]byte{pixels}}
	logits, err := ensemble.Logits(ctx, batch) // also the warm-up
	if err != nil {
		return err
	}
	return serveTasks(e, tasks, readiness{Logits: logits[0]}, func(string) (timings, error) {
		return repeatFor(spec.Seconds, func() (float64, error) {
			start := time.Now()
			_, err := ensemble.Logits(ctx, batch)
			return time.Since(start).Seconds(), err
		})
	})
}
