package train

import (
	"bytes"
	"context"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/data/loader"
	"mp/model"
	"mp/ops"
)

// Array is a float64 tensor on the host, little-endian in C order.
type Array struct {
	Shape []int64 `json:"shape"`
	Data  []byte  `json:"data"`
}

// Float64Update is ComputeShard and Commit for a float64 replica with one shard. It skips the sum
// over shards, which is in fixed point. It returns the loss, and the batch with the random numbers
// that its keys generate. With a training method the batch has x, view1 and so on (which the method
// clamps to [0, 1]), y, targets, ids and keys instead.
func (r *Replica) Float64Update(ctx context.Context, b *loader.Batch) (loss float64, batch map[string]Array, err error) {
	runner, buffers := r.Stepper.runner, r.Stepper.Buffers
	packed, err := runner.packInputs(b, runner.state.Position)
	if err != nil {
		return 0, nil, err
	}
	err = r.Env.Device.Do(ctx, func(s *ops.Scope) error {
		in := unpackInputs(s, runner.kindOf(b, runner.state.Position), ops.From(s, packed, int64(len(packed))))
		in.images, in.batch = s.To(Images(s, b), ops.Float64), b
		if in.classes > 0 {
			in.targets = s.To(in.targets, ops.Float64)
		}
		keys := in.keys
		if in.phase.perturbsImages {
			keys = in.attack.keys
		}
		batch = map[string]Array{}
		tensors := map[string]torch.Tensor{
			"x": r.State.AttackTarget(model.Mode{}).Denormalize(s, in.images), "y": in.targets, "uniform": s.Uniform(in.images, keys), "normal": s.Normal(in.images, keys),
			"radius": s.Abs(s.Uniform(s.Zeros(ops.Float64, int64(in.n), 1, 1, 1), s.Call("bitwise_not", keys))),
		}
		if r.Job.method != nil { // It draws from the samples' keys, whose bits are passed as they are.
			tensors = map[string]torch.Tensor{"x": tensors["x"], "y": in.labels, "targets": in.targets, "ids": ops.From(s, b.IDs, int64(in.n))}
			batch["keys"] = Array{[]int64{int64(in.n)}, bytes.Clone(ops.BytesOf(b.Keys))}
			for i, view := range b.Views {
				in.method.views = append(in.method.views, s.To(Images(s, view), ops.Float64))
				tensors[fmt.Sprint("view", i+1)] = r.State.AttackTarget(model.Mode{}).Denormalize(s, in.method.views[i])
			}
		}
		for name, t := range tensors {
			if values := ops.Values[float64](s, s.To(t, ops.Float64)); s.Err() == nil {
				batch[name] = Array{t.Shape(), ops.BytesOf(values)}
			}
		}
		defer func(own *Vector) { buffers.Sum = own }(buffers.Sum)
		buffers.Sum = &Vector{Tensor: s.Zeros(ops.Float64, int64(buffers.Layout.Length))}
		sampleState := runner.compute(ctx, s, in, shardOutput{vector: buffers.Sum})
		r.State.setSampleState(r.State.Position, runner.readSampleState(s, sampleState))
		r.Stepper.updater.apply(s, torch.Tensor{})
		loss = s.Item(s.Narrow(buffers.report, 0, reportShards+2, 1))
		return s.Err()
	})
	r.State.Position = r.Job.NextPosition(r.State.Position)
	if err == nil && r.State.Position.Step%r.Job.StepsPerEpoch() == 0 {
		err = r.State.updateMethodTables()
	}
	return loss, batch, err
}

// Float64State returns the parameters, the running statistics and, if ema is set, the EMA of the parameters.
func (r *Replica) Float64State(ctx context.Context, ema bool) (map[string]Array, error) {
	state := map[string]Array{}
	return state, r.Env.Device.Do(ctx, func(s *ops.Scope) error {
		read := func(prefix string, f *ops.Flat) {
			for _, p := range f.Params() {
				data, err := f.ReadParam(p)
				s.Fail(err)
				state[prefix+p.Name] = Array{p.Shape, data}
			}
		}
		read("", r.State.Model.Params)
		read("", r.State.Model.Buffers)
		if ema && r.State.ema != nil {
			r.State.ema.Swap(s)
			read("ema.", r.State.Model.Params)
			r.State.ema.Swap(s)
		}
		return s.Err()
	})
}
