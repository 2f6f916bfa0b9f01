package bench

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os/exec"
	"path/filepath"
	"time"

	"mp/app/eval"
	"mp/app/eval/export"
	"mp/model/network"
	"mp/run/job"
)

// onnxPredict is the script that measures onnxruntime.
//
//go:embed predict.py
var onnxPredict string

// Predict compares every model in every mode with onnxruntime.
func Predict(ctx context.Context, h Host, o StepOptions) ([]Row, error) {
	if err := o.validateChannelsLast(h); err != nil {
		return nil, err
	}
	defer o.removeModules()
	if err := o.prepareNetworks(ctx, h); err != nil {
		return nil, err
	}
	if err := o.Python.selectInterpreter(h, "pretrained", "onnxruntime"); err != nil {
		return nil, err
	}

	var rows []Row
	peak := peakMeter{python: o.Python}
	for _, name := range o.Models {
		err := o.specOf(name).withSessionFiles(ctx, func(spec stepSpec) error {
			onnxruntime := o.Python.standaloneCommand(ctx, onnxPredict)
			if err := exportONNX(ctx, h, o.Python, spec); err != nil {
				onnxruntime = func(string) *exec.Cmd { return &exec.Cmd{Err: err} } // reported as the peer's failure
			}
			for _, spec.Mode = range o.Modes {
				row, err := comparePredictions(o.Repetitions, newVariant("mp", spec, selfCommand(ctx, "predict")), newPeer("onnxruntime", spec, onnxruntime))
				if err != nil {
					return err
				}
				ofPeak, err := peak.peakRow(ctx, row.Name, spec, row.Value*forwardCost)
				if err != nil {
					return err
				}
				rows = appendRows(h, rows, row, ofPeak)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return requireComparison(ctx, rows)
}

// exportONNX writes the model as `mp export` does, to the file that predict.py reads.
func exportONNX(ctx context.Context, h Host, python Python, spec stepSpec) error {
	ignore := func(string) {} // they concern the preprocessing, which both sides take from the same file
	_, err := export.Model(ctx, export.Options{
		File: network.File{Path: spec.checkpointPath()}, Size: spec.Size, Out: filepath.Join(spec.Data, "model.onnx"),
		FetchModel: h.FetchModel, Note: ignore, Warn: ignore,
		Python: func(ctx context.Context, packages []string, module string, args ...string) error {
			return h.RunPython(ctx, python.Interpreter, append(packages, "onnxruntime"), module, args...)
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
	if both[1].failure == nil {
		if err := checkLogits(spec, both[0].ready.Logits, both[1].ready.Logits); err != nil {
			return Row{}, fmt.Errorf("compare %s %s with %s: %w", spec.Model, spec.Mode, theirs.name, err)
		}
	}

	all, err := both.compare(repetitions, "")
	if err != nil {
		return Row{}, err
	}
	return all[0].compareWith(all[1], spec.Model+" "+spec.Mode, measurement.medianStep), nil
}

// checkLogits returns an error if any image's logits differ by more than rounding explains, in relative L2 norm.
func checkLogits(spec stepSpec, got, want []float32) error {
	if len(got) != len(want) || len(got) < spec.Batch {
		return fmt.Errorf("got %d and %d logits for %d images", len(got), len(want), spec.Batch)
	}

	tolerance := 1e-3
	if spec.Mode == ModeBF16 {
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

// ServePredictions is the resident process of `mp bench predict`. text is a stepSpec as JSON.
func ServePredictions(ctx context.Context, h Host, text string, tasks io.Reader) error {
	var spec stepSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return fmt.Errorf("%w: --measure: %w", job.ErrConfig, err)
	}

	session, pixels, err := spec.openSession(ctx, h)
	if err != nil {
		return err
	}
	defer session.Close()
	ensemble, err := session.LoadEnsemble(ctx, eval.Inference{Batch: spec.Batch, Conv: job.ConvLibrary, Precision: spec.precision(), FreeRounding: true})
	if err != nil {
		return err
	}
	defer ensemble.Close()

	batch := eval.Batch{Images: make([]eval.Image, spec.Batch), Pixels: [][]byte{pixels}}
	logits, err := ensemble.Logits(ctx, batch) // also the warm-up
	if err != nil {
		return err
	}
	return serveTasks(h, tasks, readiness{Logits: logits[0]}, func(string) (timings, error) {
		return repeatFor(spec.Seconds, func() (float64, error) {
			start := time.Now()
			_, err := ensemble.Logits(ctx, batch)
			return time.Since(start).Seconds(), err
		})
	})
}
