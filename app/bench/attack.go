package bench

import (
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"slices"

	"mp/app/eval"
	"mp/attack"
	"mp/attack/measure"
	"mp/data/input"
	"mp/internal/host"
	"mp/internal/median"
	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// torchAttack is the script that measures torchattacks.
//
//go:embed attack.py
var torchAttack string

// ModePerCore runs one channels-last process per core, which is how mp attacks many images on a
// CPU.
const ModePerCore = "crew"

// The attacks that attack.py has.
const (
	AttackPGD   = "pgd"
	AttackAPGDT = "apgd-t"
)

// AttackOptions configures `mp bench attack`.
type AttackOptions struct {
	StepOptions
	Attacks      []string
	PerCoreBF16  bool   // ModePerCore computes in bfloat16
	Torchattacks string // the directory of that library; empty: build/torchattacks next to mp
}

// validateAttacks checks the options and fills in defaults.
func (o *AttackOptions) validateAttacks(h Host) error {
	countsValid := o.Batch >= 1 && o.Steps >= 1 && o.Repetitions >= 1
	limitsValid := o.Threads >= 0 && o.Seconds >= 0 && o.Size >= 32
	if !countsValid || !limitsValid {
		return fmt.Errorf("%w: --batch-size, --steps and --repetitions must be at least 1, --image-size at least 32, and --threads and --seconds not negative", job.ErrConfig)
	}
	for _, mode := range o.Modes {
		if !slices.Contains([]string{ModeFP32, ModeChannelsLast, ModeBF16, ModePerCore}, mode) {
			return fmt.Errorf("%w: --mode %q: choose %s, %s, %s or %s", job.ErrConfig, mode, ModeFP32, ModeChannelsLast, ModeBF16, ModePerCore)
		}
	}
	for _, name := range o.Attacks {
		if name != AttackPGD && name != AttackAPGDT {
			return fmt.Errorf("%w: --attack %q: choose %s or %s", job.ErrConfig, name, AttackPGD, AttackAPGDT)
		}
	}

	o.Threads = cmp.Or(o.Threads, host.Local.Cores())
	var err error
	o.CUDA, err = h.PickGPU(o.Device)
	return err
}

// Attack compares the throughput of each attack with torchattacks for every model and mode.
func Attack(ctx context.Context, h Host, o AttackOptions) ([]Row, error) {
	if err := o.validateAttacks(h); err != nil {
		return nil, err
	}
	defer o.removeModules()
	if err := o.prepareNetworks(ctx, h); err != nil {
		return nil, err
	}
	if err := o.Python.locate(ctx, h); err != nil {
		return nil, err
	}

	library := cmp.Or(o.Torchattacks, filepath.Join(findProgramFolder(), "build", "torchattacks"))
	torchCommand := o.Python.scriptCommand(ctx, torchAttack, "TORCHATTACKS="+library)

	var rows []Row
	peak := peakMeter{python: o.Python}
	for _, name := range o.Models {
		err := o.specOf(name).withSessionFiles(ctx, func(spec stepSpec) error {
			for _, spec.Mode = range o.Modes {
				more, err := o.compareAttacks(spec, selfCommand(ctx, "attack"), torchCommand)
				if err != nil {
					return err
				}
				for i, row := range more {
					rows = appendRows(h, rows, row)
					if !o.Compiled || o.CUDA >= 0 {
						continue
					}
					ofPeak, err := peak.peakRow(ctx, row.Name, o.ourSpec(spec), row.Value*attackCost(o.Attacks[i], o.Steps))
					if err != nil {
						return err
					}
					rows = appendRows(h, rows, ofPeak)
				}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return requireComparison(ctx, rows)
}

// attackCost returns the operations of an attack on one image, in forward passes.
func attackCost(name string, steps int) float64 {
	if name == AttackAPGDT { // it selects the target, and also needs the gradient at its start
		return forwardCost + float64(steps+1)*inputGradientCost
	}
	return float64(steps) * inputGradientCost
}

// ourSpec returns mp's settings, which differ from spec for ModePerCore.
func (o AttackOptions) ourSpec(spec stepSpec) stepSpec {
	if spec.Mode == ModePerCore {
		spec.Mode = ModeChannelsLast
		spec.Workers = spec.Threads
		spec.Threads = 1
		if o.PerCoreBF16 {
			spec.Mode = ModeBF16
		}
	}
	return spec
}

// compareAttacks returns a row for each attack. It fails if the two sides make different numbers of passes.
func (o AttackOptions) compareAttacks(spec stepSpec, ours, torch func(string) *exec.Cmd) (rows []Row, err error) {
	torchSpec := spec
	torchSpec.Compile = o.Compiled
	if spec.Mode == ModePerCore {
		torchSpec.Mode = ModeFP32
	}
	both, err := startResidents(newVariant("mp", o.ourSpec(spec), ours), newPeer("torchattacks", torchSpec, torch))
	if err != nil {
		return nil, err
	}
	defer both.stop()

	// The processes are independent, so their throughputs add up.
	seconds := func(m measurement) float64 {
		return 1 / float64(len(m)) / m.mean(func(t timings) float64 { return 1 / median.Of(t.Seconds) })
	}
	for _, task := range o.Attacks {
		all, err := both.compare(o.Repetitions, task)
		if err != nil {
			return nil, err
		}

		name := fmt.Sprintf("%s-%d %s", task, spec.Steps, spec.Mode)
		if spec.Model != job.ModelSimpleNet {
			name = spec.Model + " " + name
		}
		if all[1].failure == nil {
			ourPasses := all[0].measurements[0][0].Passes
			theirPasses := all[1].measurements[0][0].Passes
			if ourPasses != theirPasses {
				return nil, fmt.Errorf("measure %s: mp made %g passes per image, and torchattacks %g", name, ourPasses, theirPasses)
			}
		}

		row := all[0].compareWith(all[1], name, seconds)
		for _, failure := range both[1].ready.Failures {
			row.Baseline += "; " + failure
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// ServeAttacks is the resident process of `mp bench attack`. text is a stepSpec as JSON.
func ServeAttacks(ctx context.Context, h Host, text string, tasks io.Reader) error {
	var spec stepSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return fmt.Errorf("%w: --measure: %w", job.ErrConfig, err)
	}

	session, pixels, err := spec.openSession(ctx, h)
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
		config.Options.Steps = steps
		config.Options.Classes = 1
		config.Options.EarlyStop = false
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
	if _, err := run(AttackPGD, warmUpSteps); err != nil {
		return err
	}

	return serveTasks(h, tasks, readiness{}, func(name string) (timings, error) {
		var last measure.Result
		t, err := repeatFor(spec.Seconds, func() (_ float64, err error) {
			last, err = run(name, spec.Steps)
			return last.Seconds, err
		})
		t.Passes = float64(last.Queries) / float64(spec.Batch)
		return t, err
	})
}
