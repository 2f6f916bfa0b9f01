package bench

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"mp/attack"
	"mp/attack/measure"
	"mp/cmd/cli"
	"mp/data/input"
	"mp/internal/eval"
	"mp/internal/job"
	"mp/internal/median"
	"mp/model"
	"mp/ops"
)

// A stepSpec holds the settings of one measurement, which runs in child processes; its Steps are
// the attack's iterations. A variant is a name, a stepSpec and the command that runs it. Its processes
// are resident, and their tasks are attacks. Each measurement holds the timings of every process.

// torchAttack is the script that measures torchattacks.
//
//go:embed attack.py
var torchAttack string

// modePerCore runs one channels-last process per core, which is how mp attacks many images on a
// CPU.
const modePerCore = "crew"

// The attacks that attack.py has.
const (
	attackPGD   = "pgd"
	attackAPGDT = "apgd-t"
)

// attackOptions holds the flags of `mp bench attack`.
type attackOptions struct {
	benchStepOptions
	attacks     []string
	perCoreBF16 bool
}

// newBenchAttackCommand returns `mp bench attack`.
func newBenchAttackCommand(e *cli.Env) *cobra.Command {
	var o attackOptions
	var training trainingOptions
	c := &cobra.Command{
		Use:   "attack",
		Short: "Compare the speed of PGD and APGD-T with torchattacks, on the same libtorch",
		Long: "attack measures the attacks of mp attack with every step taken for every image (mp attack skips images that are already\n" +
			"misclassified), and APGD-T for one target class. mp and torchattacks alternate, with the same precision and number of passes.\n" +
			"mp always uses channels last, and torchattacks the memory format of --mode. The mode crew compares one mp process per core\n" +
			"with torchattacks in fp32. `make attack-compare` installs torchattacks.\n\n" +
			"With --compile, torchattacks gets the fastest of the torch.compile'd model and the eager one in either memory format. On a CPU,\n" +
			peakHelp + "\n\n" +
			"--training measures the time of an adversarial training step relative to a natural one instead, on synthetic images,\n" +
			"channels last. With --pytorch it compares the step with the same one in the faster of PyTorch's memory formats.",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if o.measure != "" {
				return serveAttacks(c.Context(), e, o.measure, c.InOrStdin())
			}
			if training.enabled && (o.compiled || c.Flags().Changed("attack")) {
				return fmt.Errorf("%w: --training takes neither --attack nor --compile", job.ErrConfig)
			}
			if training.enabled {
				return training.run(c.Context(), e, o)
			}
			if o.models = []string{job.ModelSimpleNet}; c.Flags().Changed("model") {
				o.models = training.Models
			}
			if o.Size = input.MiniPlacesSize; c.Flags().Changed("image-size") {
				o.Size = training.Size
			}
			if err := o.validateAttacks(); err != nil {
				return err
			}
			defer o.removeModules()
			if err := o.prepareNetworks(c.Context(), e, c.Flags().Changed("image-size")); err != nil {
				return err
			}
			return benchAttack(c.Context(), e, o)
		},
	}
	f := c.Flags()
	f.StringSliceVar(&o.modes, "mode", []string{modeFP32, modeChannelsLast, modeBF16, modePerCore}, "comma-separated precisions and memory formats; crew is one worker per core")
	f.IntVar(&o.Batch, "batch-size", 50, "images per batch")
	f.StringSliceVar(&o.attacks, "attack", []string{attackPGD}, "comma-separated attacks: pgd, apgd-t")
	f.IntVar(&o.Steps, "steps", 20, "steps of each attack")
	f.BoolVar(&o.compiled, "compile", false, "compare with the fastest of torch.compile and eager PyTorch; takes minutes per model and mode")
	f.IntVar(&o.Threads, "threads", 0, "CPU threads of both sides; 0: one per core")
	f.Float64Var(&o.Seconds, "seconds", 5, "seconds per measurement, at least one batch after the warm-up")
	f.IntVar(&o.repetitions, "repetitions", 3, "pairs of measurements")
	f.BoolVar(&o.perCoreBF16, "crew-bf16", cli.DetectCPU().HasBF16(), "with --mode crew: compute in bf16, for machines with instructions for it")
	f.StringVar(&o.device, "device", job.DeviceAuto, "cpu, auto or a GPU index")
	training.addFlags(c)
	o.python.addFlags(c)
	addMeasureFlag(c, &o.measure)
	return c
}

// validateAttacks checks the options and fills in defaults.
func (o *attackOptions) validateAttacks() error {
	countsValid := o.Batch >= 1 && o.Steps >= 1 && o.repetitions >= 1
	limitsValid := o.Threads >= 0 && o.Seconds >= 0 && o.Size >= 32
	if !countsValid || !limitsValid {
		return fmt.Errorf("%w: --batch-size, --steps and --repetitions must be at least 1, --image-size at least 32, and --threads and --seconds not negative", job.ErrConfig)
	}
	for _, mode := range o.modes {
		if !slices.Contains([]string{modeFP32, modeChannelsLast, modeBF16, modePerCore}, mode) {
			return fmt.Errorf("%w: --mode %q: choose %s, %s, %s or %s", job.ErrConfig, mode, modeFP32, modeChannelsLast, modeBF16, modePerCore)
		}
	}
	for _, name := range o.attacks {
		if name != attackPGD && name != attackAPGDT {
			return fmt.Errorf("%w: --attack %q: choose %s or %s", job.ErrConfig, name, attackPGD, attackAPGDT)
		}
	}
	if o.Threads == 0 {
		o.Threads = cli.Cores()
	}
	deviceName, err := cli.PickDevice(o.device)
	if err != nil {
		return err
	}
	o.CUDA, err = cli.ParseDevice(deviceName)
	return err
}

// benchAttack compares the throughput of each attack with torchattacks for every model and mode, and prints
// the results.
func benchAttack(ctx context.Context, e *cli.Env, o attackOptions) error {
	if err := o.python.locate(ctx, e); err != nil {
		return err
	}
	library := filepath.Join(filepath.Dir(o.python.program), "build", "torchattacks")
	if path, ok := e.Lookup("TORCHATTACKS"); ok && path != "" {
		library = path
	}
	torchCommand := o.python.scriptCommand(ctx, torchAttack, "TORCHATTACKS="+library)
	var rows []Row
	peak := peakMeter{python: o.python}
	for _, name := range o.models {
		err := o.specOf(name).withSessionFiles(ctx, func(spec stepSpec) error {
			for _, spec.Mode = range o.modes {
				more, err := o.compareAttacks(spec, selfCommand(ctx, "attack"), torchCommand)
				if err != nil {
					return err
				}
				for i, row := range more {
					if rows = appendRows(e, rows, row); !o.compiled || o.CUDA >= 0 {
						continue
					}
					ofPeak, err := peak.peakRow(ctx, row.Name, o.ourSpec(spec), row.Value*attackCost(o.attacks[i], o.Steps))
					if err != nil {
						return err
					}
					rows = appendRows(e, rows, ofPeak)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return printBench(e, rows)
}

// attackCost returns the operations of an attack on one image, in forward passes.
func attackCost(name string, steps int) float64 {
	if name == attackAPGDT { // it selects the target, and also needs the gradient at its start
		return forwardCost + float64(steps+1)*inputGradientCost
	}
	return float64(steps) * inputGradientCost
}

// ourSpec returns mp's settings, which differ from spec for modePerCore.
func (o attackOptions) ourSpec(spec stepSpec) stepSpec {
	if spec.Mode == modePerCore {
		if spec.Mode, spec.Workers, spec.Threads = modeChannelsLast, spec.Threads, 1; o.perCoreBF16 {
			spec.Mode = modeBF16
		}
	}
	return spec
}

// compareAttacks returns a row for each attack. It fails if the two sides make different numbers of passes.
func (o attackOptions) compareAttacks(spec stepSpec, ours, torch func(string) *exec.Cmd) (rows []Row, err error) {
	torchSpec := spec
	if torchSpec.Compile = o.compiled; spec.Mode == modePerCore {
		torchSpec.Mode = modeFP32
	}
	both, err := startResidents(variant{"mp", o.ourSpec(spec), ours}, variant{"torchattacks", torchSpec, torch})
	if err != nil {
		return nil, err
	}
	defer both.stop()
	// The processes are independent, so their throughputs add up.
	seconds := func(m measurement) float64 {
		return 1 / float64(len(m)) / m.mean(func(t timings) float64 { return 1 / median.Of(t.Seconds) })
	}
	for _, task := range o.attacks {
		all, err := both.compare(o.repetitions, task)
		if err != nil {
			return nil, err
		}
		name := fmt.Sprintf("%s-%d %s", task, spec.Steps, spec.Mode)
		if spec.Model != job.ModelSimpleNet {
			name = spec.Model + " " + name
		}
		if ourPasses, theirPasses := all[0][0][0].Passes, all[1][0][0].Passes; ourPasses != theirPasses {
			return nil, fmt.Errorf("measure %s: mp made %g passes per image, and torchattacks %g", name, ourPasses, theirPasses)
		}
		rows = append(rows, throughputRow(name, all[0].throughputs(spec.Batch, seconds), both[1].name, all[1].throughputs(spec.Batch, seconds)))
	}
	return rows, nil
}

// serveAttacks is the resident process of `mp bench attack`. text is a stepSpec as JSON.
func serveAttacks(ctx context.Context, e *cli.Env, text string, tasks io.Reader) error {
	var spec stepSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return fmt.Errorf("%w: --measure: %w", job.ErrConfig, err)
	}
	session, pixels, err := spec.openSession(ctx)
	if err != nil {
		return err
	}
	defer session.Close()
	models, err := session.LoadModels(ctx, func(eval.Network) model.Options { return measure.ModelOptions(spec.precision()) })
	if err != nil {
		return err
	}
	defer models.Close()
	networks := measure.Networks{Models: models.All, Precision: spec.precision(), Graphs: &measure.Graphs{}}
	defer func() {
		_ = models.Device.Do(context.Background(), func(*ops.Scope) error { // on an error, closing the device frees them
			networks.Graphs.Free()
			return nil
		})
	}()
	batch := measure.Batch{Labels: slices.Repeat([]int64{measure.NoLabel}, spec.Batch), Pixels: pixels}
	for i := range spec.Batch {
		batch.IDs = append(batch.IDs, int32(i))
	}
	run := func(name string, steps int) (result measure.Result, err error) {
		config := measure.Config{Attack: name, Inputs: []input.Spec{session.Networks[0].Transform.Input}}
		if config.Options, err = attack.Defaults(name); err != nil {
			return result, err
		}
		config.Options.Steps, config.Options.Classes, config.Options.EarlyStop = steps, 1, false
		err = models.Device.Do(ctx, func(s *ops.Scope) (err error) {
			result, err = networks.Attack(ctx, s, config, batch, measure.ImageSelection{})
			return err
		})
		return result, err
	}
	warmUpSteps := 1
	if spec.CUDA >= 0 { // a CUDA graph is captured for one number of steps
		warmUpSteps = spec.Steps
	}
	if _, err := run(attackPGD, warmUpSteps); err != nil {
		return err
	}
	return serveTasks(e, tasks, readiness{}, func(name string) (timings, error) {
		var last measure.Result
		t, err := repeatFor(spec.Seconds, func() (_ float64, err error) {
			last, err = run(name, spec.Steps)
			return last.Seconds, err
		})
		t.Passes = float64(last.Queries) / float64(spec.Batch)
		return t, err
	})
}
