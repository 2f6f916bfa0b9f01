package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	torch "github.com/wangkuiyi/gotorch"

	"mp/cmd/cli"
	"mp/job"
	"mp/model"
	"mp/model/optim"
	"mp/ops"
)

// Legend: N images, S side of the image, K classes.

func defaultThreads() int { return cli.Cores() }

// stepBench is a model in training on one batch in memory.
type stepBench struct {
	device    *ops.Device
	model     *model.Model
	optimizer *optim.Optimizer
	images    torch.Tensor // [N 3 S S]
	labels    torch.Tensor // [N]
	grads     torch.Tensor // as model.Params
	keys      []uint64
}

const benchClasses = 100

// measureStep is a child process of `mp bench step`: it prints the seconds of each step as one JSON list.
func measureStep(ctx context.Context, e *cli.Env, text string) error {
	var spec stepSpec
	if err := json.Unmarshal([]byte(text), &spec); err != nil {
		return fmt.Errorf("%w: --measure: %w", job.ErrConfig, err)
	}
	if spec.Workers > 0 {
		return measureMember(ctx, e, spec)
	}
	if spec.CUDA >= 0 && !spec.Profile {
		return measureTraining(ctx, e, spec)
	}
	device, err := cli.OpenDevice(spec.device(), spec.Threads)
	if err != nil {
		return err
	}
	defer device.Close()
	b := stepBench{device: device}
	defer b.close(ctx)
	if err := device.Do(ctx, func(s *ops.Scope) error { return b.prepare(s, spec) }); err != nil {
		return err
	}
	if err := b.step(ctx); err != nil { // the first one plans and allocates
		return err
	}
	if spec.Profile {
		return b.profile(ctx, e, spec)
	}
	var seconds []float64
	end := time.Now().Add(time.Duration(spec.Seconds * float64(time.Second)))
	for len(seconds) == 0 || time.Now().Before(end) {
		start := time.Now()
		busy, err := cpuSeconds(true, func() error { return b.step(ctx) })
		if err != nil {
			return err
		}
		if !spec.ByCPU {
			busy = time.Since(start).Seconds()
		}
		seconds = append(seconds, busy)
	}
	return tellParent(e, seconds)
}

// measureTraining is measureStep on a GPU, where a step shorter than what surrounds it would say little: it takes whole steps of a training,
// with images from a pack, sums and reports.
func measureTraining(ctx context.Context, e *cli.Env, spec stepSpec) error {
	dir, err := os.MkdirTemp("", "mp-bench-step-")
	if err != nil {
		return fmt.Errorf("make a folder for images: %w", err)
	}
	defer os.RemoveAll(dir)
	if err := paintImages(ctx, dir, spec.Batch); err != nil {
		return err
	}
	spec.Workers, spec.Shards, spec.Dir, spec.Data = 1, 1, dir, dir
	stepper, leave, err := joinGroup(ctx, spec)
	if err != nil {
		return err
	}
	defer leave()
	times, err := memberTimes(ctx, stepper, spec.Seconds, 1)
	if err != nil {
		return err
	}
	return tellParent(e, times.Seconds)
}

func (b *stepBench) prepare(s *ops.Scope, spec stepSpec) (err error) {
	last := spec.Mode != modeFP32
	classes := benchClasses
	graph, err := spec.graph()
	if err != nil {
		return err
	}
	if graph != nil {
		classes = graph.Classes
	}
	if b.model, err = model.New(s, spec.Model, model.Options{Graph: graph, Classes: classes, ChannelsLast: last, OwnConv: spec.Own}); err != nil {
		return err
	}
	course, err := job.Default(job.Spec{Recipe: job.RecipeCourse, Model: spec.Model})
	if err != nil {
		return err
	}
	c := optim.DefaultConfig(course.Optimizer)
	c.WeightDecay = course.WeightDecay
	if b.optimizer, err = optim.New(s, c, b.model.Params, nil); err != nil {
		return err
	}
	n, side := int64(spec.Batch), int64(spec.Size)
	pixels := make([]float32, n*3*side*side)
	z := uint32(1)
	for i := range pixels { // uniform with deviation 1
		z = z*1664525 + 1013904223
		pixels[i] = (float32(z)/(1<<31) - 1) * 1.732
	}
	labels := make([]int64, n)
	b.keys = make([]uint64, n)
	for i := range labels {
		labels[i], b.keys[i] = int64(i*37%classes), uint64(i)
	}
	x := ops.From(s, pixels, n, 3, side, side)
	if last {
		x = s.ChannelsLast(x)
	}
	if spec.Mode == modeBF16 {
		x = s.To(x, ops.BFloat16)
	}
	b.images = s.Release(x)
	b.labels = s.Release(ops.From(s, labels, n))
	b.grads = s.Release(s.Zeros(ops.Float32, b.model.Params.Len()))
	return s.Err()
}

// step is one update, with what a training loop reads of it.
func (b *stepBench) step(ctx context.Context) error {
	return b.device.Do(ctx, func(s *ops.Scope) error {
		logits := b.model.Forward(s, b.images, model.Mode{Train: true, Keys: s.Keys(b.keys)}) // [N K]
		loss := s.CrossEntropy(logits, b.labels, 0, ops.ReduceMean)
		b.model.Params.Gather(s, s.Grad(loss, b.model.Params.Leaves()...), b.grads)
		b.optimizer.Step(s, b.grads, optim.Update{Rate: 1e-3, Scale: 1, Norm: s.Norm(b.grads), MaxNorm: 1})
		s.Item(loss)
		return s.Err()
	})
}

func (b *stepBench) close(ctx context.Context) {
	_ = b.device.Do(context.WithoutCancel(ctx), func(*ops.Scope) error { // the process ends: nothing is lost
		for _, t := range []torch.Tensor{b.images, b.labels, b.grads} {
			ops.Free(t)
		}
		if b.optimizer != nil {
			b.optimizer.Free()
		}
		if b.model != nil {
			b.model.Free()
		}
		return nil
	})
}
