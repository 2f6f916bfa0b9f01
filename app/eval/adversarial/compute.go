package adversarial

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"mp/app/eval"
	"mp/attack"
	"mp/attack/measure"
	"mp/attack/remote"
	"mp/internal/fastpath"
	"mp/model"
	"mp/model/gpucheck"
	"mp/ops"
)

// localModels holds the networks on the local device.
type localModels struct {
	*eval.Models
	networks    measure.Networks
	gpuWarnings []string // of checkGPU
}

// loadModels opens the local device and builds the session's networks on it. The caller must close
// the result.
func (ev *evaluation) loadModels(ctx context.Context) (*localModels, error) {
	models, err := ev.session.LoadModels(ctx, func(eval.Network) model.Options { return measure.ModelOptions(ev.Precision) })
	if err != nil {
		return nil, err
	}

	if !ev.Graphs {
		models.Device.DisableGraphs()
	}

	l := &localModels{Models: models, networks: measure.Networks{Models: models.All, Precision: ev.Precision, Graphs: &measure.Graphs{}}}
	if ev.teacher == nil {
		return l, nil
	}

	err = models.Device.Do(ctx, func(s *ops.Scope) (err error) {
		if l.networks.Teacher, err = ev.teacher.Build(s, measure.ModelOptions(ev.Precision)); err == nil {
			l.networks.Teacher.FreezeWeights()
			models.All = append(models.All, l.networks.Teacher)
		}
		return err
	})
	if err != nil {
		l.Close()
		return nil, fmt.Errorf("--teacher %s: %w", ev.Teacher, err)
	}
	return l, nil
}

// checkGPU compares the networks on the local GPU with the CPU, and adds the warnings to the session.
func (ev *evaluation) checkGPU(ctx context.Context, l *localModels) error {
	if ev.SkipGPUCheck {
		return nil
	}
	checker := gpucheck.Checker{Version: ev.session.Version}
	config := ev.measureConfig(ev.plans[0]) // All plans have the same inputs and kernels.
	first := len(ev.partImages(0))
	last := len(ev.partImages(ev.partCount() - 1))
	return l.Device.Do(ctx, func(s *ops.Scope) (err error) {
		l.gpuWarnings, err = l.networks.CheckGPU(ctx, s, checker, config, first, last)
		for _, text := range l.gpuWarnings {
			ev.session.AddWarning(text)
		}
		return err
	})
}

// Close frees the graphs, the models and the device.
func (l *localModels) Close() {
	_ = l.Device.Do(context.Background(), func(*ops.Scope) error { // on an error, closing the device frees them
		l.networks.Graphs.Free()
		return nil
	})
	l.Models.Close()
}

// attackLocally computes the parts that are not in the journal yet.
func (ev *evaluation) attackLocally(ctx context.Context, l *localModels) error {
	for i := len(ev.journal.results); i < ev.partCount(); i++ {
		p, err := ev.loadPart(ctx, i)
		if err != nil {
			return err
		}

		// Estimate progress from the forward passes, since one batch can take an hour.
		images := len(p.IDs)
		passes := 0
		reported := 0
		l.networks.BeforeForward = func() {
			passes++
			if estimated := min(images*passes/max(maxPasses(p.Config), 1), images-1); estimated > reported {
				ev.progress(int64(estimated - reported))
				reported = estimated
			}
		}

		var res measure.Result
		err = measure.RetryIfOutOfMemory(func() error {
			return l.Device.Do(ctx, func(s *ops.Scope) (err error) {
				res, err = l.networks.Attack(ctx, s, p.Config, p.Batch, p.Selection)
				return err
			})
		})
		if reason := l.Device.FastPaths().TakeReport(fastpath.Graphs); reason != "" && err == nil {
			ev.session.Note(reason)
		}
		if err != nil {
			return ev.wrapPartError(i, err)
		}

		// These two are for a process that resumes from the journal.
		res.Warnings = slices.Concat(measure.RoundingWarnings(l.Device.FastPaths()), l.gpuWarnings)
		res.SkippedGPUCheck = ev.SkipGPUCheck && !l.Device.IsCPU()
		if err := ev.recordPart(ctx, i, res); err != nil {
			return err
		}
		ev.progress(int64(images - reported))
	}
	return nil
}

// attackOnCluster computes the parts that are not in the journal yet on a cluster. The results
// equal those of attackLocally.
func (ev *evaluation) attackOnCluster(ctx context.Context) error {
	done := len(ev.journal.results)
	if done == ev.partCount() {
		return nil
	}

	c, disconnect, err := ev.Connect(ctx)
	if err != nil {
		return err
	}
	defer disconnect()

	c.Precision = ev.Precision
	c.SkipGPUCheck = ev.SkipGPUCheck
	for _, n := range ev.session.Networks {
		c.Networks = append(c.Networks, n.Network)
	}
	if ev.teacher != nil {
		c.Teacher = &ev.teacher.Network
	}

	var names []string
	for _, p := range ev.plans {
		names = append(names, p.label())
	}
	spec, _ := json.Marshal(map[string]any{ // cannot fail for strings and a number
		"name": "attack", "model": c.Networks[0].Arch, "data": ev.Data[0], "batch-size": ev.Batch,
		"attack": strings.Join(names[:max(len(ev.Attacks), 1)], ","),
	})

	err = c.Run(ctx, remote.Task{
		Spec:       spec,
		Parts:      ev.partCount() - done,
		Part:       func(i int) (measure.Part, error) { return ev.loadPart(ctx, done+i) },
		OnReceived: func(i int) { ev.progress(int64(len(ev.partImages(done + i)))) },
		OnResult:   func(i int, f measure.Result) error { return ev.recordPart(ctx, done+i, f) },
	})
	if err != nil {
		return fmt.Errorf("attack on the cluster: %w", err)
	}
	return nil
}

// attacksPerImage returns how often o attacks each image. The search for the minimal eps adds six
// attacks.
func attacksPerImage(o measure.Config) int {
	if o.MinimalEps {
		return 7
	}
	return 1
}

// maxPasses returns an upper bound on the network passes per image.
func maxPasses(o measure.Config) int {
	c := attack.MaxCost(o.Attack, o.Options)
	passes := c.Forwards + c.Gradients
	if s := o.Smoothing; s != nil {
		passes = passes*s.AttackSamples + 3*s.Votes // clean, attacked and quantised
	}
	return attacksPerImage(o) * passes
}

// reportTimeEstimate reports an upper bound on the remaining time, if it exceeds a minute.
// remaining counts images times plans. For costly attacks, it times the network on the first batch.
func (ev *evaluation) reportTimeEstimate(ctx context.Context, l *localModels, remaining int) error {
	const minPassesToEstimate = 1000 // passes per image
	passes := 0
	images := len(ev.session.Images)
	for _, p := range ev.plans {
		passes += maxPasses(ev.measureConfig(p))
	}
	if passes < minPassesToEstimate {
		return nil
	}

	first, err := ev.loadPart(ctx, 0)
	if err != nil {
		return err
	}
	var timing measure.Timing
	err = l.Device.Do(ctx, func(s *ops.Scope) (err error) {
		timing, err = l.networks.MeasureTiming(ctx, s, first.Config, first.Batch)
		return err
	})
	if err != nil {
		return ev.wrapPartError(0, err)
	}

	var total time.Duration
	for _, p := range ev.plans {
		total += time.Duration(attacksPerImage(ev.measureConfig(p))) * timing.MaxDuration(p.name, p.options, images)
	}

	if minutes := total.Minutes() * float64(remaining) / float64(images*len(ev.plans)); minutes > 1 {
		text := fmt.Sprintf("%.0f min", minutes)
		if minutes > 90 {
			text = fmt.Sprintf("%.1f h", minutes/60)
		}
		ev.session.Note("estimated time: at most " + text + "; less if images are misclassified early")
	}
	return nil
}
