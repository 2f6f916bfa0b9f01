package bench

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"mp/attack/method"
	"mp/internal/perm"
	"mp/run/job"
	"mp/worker/train"
)

// tradesScript defines TRADES as a training method, and traces it or times it in PyTorch.
//
//go:embed trades.py
var tradesScript []byte

// Method compares the three forms of TRADES for every model and mode.
func Method(ctx context.Context, h Host, o StepOptions) ([]Row, error) {
	if slices.Contains(o.Modes, ModeFP16) {
		return nil, fmt.Errorf("%w: --mode %q: choose %s, %s or %s", job.ErrConfig, ModeFP16, ModeFP32, ModeChannelsLast, ModeBF16)
	}
	if err := o.validate(h); err != nil {
		return nil, err
	}

	o.Strategy = job.AdversarialTRADES
	o.shapes = map[string]modelShape{}
	for _, name := range o.Models {
		if job.FindModel(name).Name == "" {
			return nil, fmt.Errorf("%w: --model %q: choose from %v", job.ErrConfig, name, job.ModelChoices())
		}
		o.shapes[name] = modelShape{o.Size, 3, benchClasses}
	}
	builtIn, err := job.Default(job.Spec{Model: job.ModelSimpleNet, Adversarial: o.Strategy})
	if err != nil {
		return nil, err
	}

	if err := o.Python.locate(ctx, h); err != nil {
		return nil, err
	}
	dir, err := writeModules()
	defer os.RemoveAll(dir)
	if err != nil {
		return nil, err
	}
	script := filepath.Join(dir, "trades.py") // tracing needs the source in a file
	err = errors.Join(os.WriteFile(script, tradesScript, perm.PrivateFile), os.WriteFile(filepath.Join(dir, "networks.py"), []byte(torchNetworks), perm.PrivateFile))
	if err != nil {
		return nil, fmt.Errorf("write the Python modules: %w", err)
	}

	torch := func(spec string) *exec.Cmd { return exec.CommandContext(ctx, o.Python.Interpreter, script, spec) }
	o.Steps = builtIn.AdvSteps
	o.Method = filepath.Join(dir, "trades.json")
	if _, err := measureRanks(1, torch, func(int, string) any { return o.stepSpec }); err != nil {
		return nil, fmt.Errorf("trace the method: %w", err)
	}

	seconds := measurement.medianStep
	if o.ByCPU {
		seconds = measurement.cpuPerStep
	}
	var rows []Row
	err = o.forEachSpec(ctx, func(spec stepSpec) error {
		plain := spec
		ours := selfCommand(ctx, "step")
		plain.Method = ""
		variants := []variant{newVariant("method", spec, ours), newVariant("built-in", plain, ours), newPeer("PyTorch", spec, torch)}
		all, err := compare(o.Repetitions, variants...)
		for i := 1; i < len(all); i++ {
			name := fmt.Sprintf("%s %s trades as a method", spec.Model, spec.Mode)
			rows = appendRows(h, rows, all[0].compareWith(all[i], name, seconds))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return requireComparison(ctx, rows)
}

// useMethod makes a job train with the method in a file.
func useMethod(j *job.Spec, path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return fmt.Errorf("read the training method: %w", err)
	}
	m, err := method.Read(string(text))
	if err != nil {
		return err
	}
	j.TrainingMethod = path
	return train.EmbedMethod(j, m)
}
