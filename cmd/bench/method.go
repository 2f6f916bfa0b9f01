package bench

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/job"
	"mp/python"
	"mp/worker/train"
	"mp/worker/train/method"
)

// tradesScript defines TRADES as a training method, and traces it or times it in PyTorch.
//
//go:embed trades.py
var tradesScript []byte

// newBenchMethodCommand returns `mp bench method`.
func newBenchMethodCommand(e *cli.Env) *cobra.Command {
	var o benchStepOptions
	c := &cobra.Command{
		Use:   "method",
		Short: "Compare the speed of a training method with the built-in one and with PyTorch",
		Long: "method measures a training step of TRADES written as a training method, the step of --adversarial trades, and the same Python\n" +
			"function in eager PyTorch. The three alternate, each in its own process, and a ratio is the median over the repetitions.\n" +
			"It needs a Python with torch; --venv creates one.",
		Example: "  mp bench method\n  mp bench method --model resnet20 --cpu-time",
		Args:    cobra.NoArgs,
		RunE:    func(c *cobra.Command, _ []string) error { return benchMethod(c.Context(), e, o) },
	}
	f := c.Flags()
	f.StringSliceVar(&o.models, "model", []string{"preactresnet18"}, "comma-separated built-in models")
	f.StringSliceVar(&o.modes, "mode", []string{modeChannelsLast}, "comma-separated precisions and memory formats: fp32, channels_last or bf16")
	f.IntVar(&o.Batch, "batch-size", 32, "images per step")
	f.IntVar(&o.Size, "image-size", 32, "image size in pixels")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads per process; 0: one per core")
	f.BoolVar(&o.byCPU, "cpu-time", false, "compare the CPU time of one thread, which other load affects less")
	f.Float64Var(&o.Seconds, "seconds", 3, "seconds per measurement, at least one step after the warm-up")
	f.IntVar(&o.repetitions, "repetitions", 3, "measurements of each of the three")
	f.StringVar(&o.device, "device", job.DeviceAuto, "cpu, auto or a GPU index")
	o.python.addFlags(c)
	return c
}

// benchMethod compares the three forms of TRADES for every model and mode, and prints the results.
func benchMethod(ctx context.Context, e *cli.Env, o benchStepOptions) error {
	if err := o.validate(); err != nil {
		return err
	}
	o.Strategy, o.shapes = job.AdversarialTRADES, map[string]modelShape{}
	for _, name := range o.models {
		if job.FindModel(name).Name == "" {
			return fmt.Errorf("%w: --model %q: choose from %v", job.ErrConfig, name, job.ModelChoices())
		}
		o.shapes[name] = modelShape{o.Size, 3, benchClasses}
	}
	builtIn, err := job.Default(job.Spec{Model: job.ModelSimpleNet, Adversarial: o.Strategy})
	if err != nil {
		return err
	}
	if err := o.python.locate(ctx, e); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "mp-bench-method-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	script := filepath.Join(dir, "trades.py") // tracing needs the source in a file
	err = errors.Join(os.CopyFS(dir, python.Modules), os.WriteFile(script, tradesScript, 0o600), os.WriteFile(filepath.Join(dir, "networks.py"), []byte(torchNetworks), 0o600))
	if err != nil {
		return fmt.Errorf("write the Python modules: %w", err)
	}
	torch := func(spec string) *exec.Cmd { return exec.CommandContext(ctx, o.python.interpreter, script, spec) }
	o.Steps, o.Method = builtIn.AdvSteps, filepath.Join(dir, "trades.json")
	if _, err := measureRanks(1, torch, func(int, string) any { return o.stepSpec }); err != nil {
		return fmt.Errorf("trace the method: %w", err)
	}
	seconds := measurement.medianStep
	if o.byCPU {
		seconds = measurement.cpuPerStep
	}
	var rows []Row
	err = o.forEachSpec(ctx, func(spec stepSpec) error {
		plain, ours := spec, selfCommand(ctx, "step")
		plain.Method = ""
		variants := []variant{{"method", spec, ours}, {"built-in", plain, ours}, {"PyTorch", spec, torch}}
		all, err := compare(o.repetitions, variants...)
		for i := 1; i < len(all); i++ {
			name := fmt.Sprintf("%s %s trades as a method", spec.Model, spec.Mode)
			rows = appendRows(e, rows, throughputRow(name, all[0].throughputs(spec.Batch, seconds), variants[i].name, all[i].throughputs(spec.Batch, seconds)))
		}
		return err
	})
	if err != nil {
		return err
	}
	return printBench(e, rows)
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
