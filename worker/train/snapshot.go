package train

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"mp/model/network"
	"mp/model/optim"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// Names of the tensors that adversarial training adds to a checkpoint's optimizer state.
const (
	replayTensor   = "adversarial.replay" // Position.Replay
	signsTensor    = "adversarial.signs"  // the signs of the current batch's perturbation, bit-packed as in package training
	bestPrefix     = "best."              // the best weights, with --adv-watch rollback
	previousPrefix = "previous."          // State.previous, within an epoch
)

// runningVarSuffix identifies the last buffer of a batch norm layer.
const runningVarSuffix = "running_var"

// Snapshot is a complete copy of a State, in host memory or in the spool. It is the source of checkpoints and state
// transfers.
type Snapshot struct {
	Position Position
	State    *checkpoint.State
	History  History
}

// snapshot copies the state. The Stepper must have no pending updates.
func (st *State) snapshot() (*Snapshot, error) {
	meta, err := st.Meta()
	if err != nil {
		return nil, err
	}
	out := &Snapshot{Position: st.Position, State: &checkpoint.State{Meta: meta}, History: st.History}
	out.History.Ledger = slices.Clone(st.History.Ledger)
	err = st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		reader := &spoolReader{spool: st.env.Spool, scope: s, buffers: map[*ops.Flat]*checkpoint.Buffer{}}
		var err error
		if out.State.Model, err = st.modelTensors(reader.read); err != nil {
			return err
		}
		out.State.Optimizer, err = st.optimizerTensors(s, reader.read)
		// Keep each file mapped for as long as tensors point into it.
		for _, b := range reader.buffers {
			b.Attach(out.State.Model)
			b.Attach(out.State.Optimizer)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("copy the state after update %d: %w", st.Position.Step, err)
	}
	return out, nil
}

// copyValidatedWeights copies the model, with the EMA in place of its weights if there is one. Every worker does so
// after a best epoch, so it omits the rest of a snapshot.
func copyValidatedWeights(st *State) (weights []checkpoint.Tensor, err error) {
	err = st.env.Device.Do(context.Background(), func(s *ops.Scope) (err error) {
		reader := &spoolReader{spool: st.env.Spool, scope: s, buffers: map[*ops.Flat]*checkpoint.Buffer{}}
		var state checkpoint.State
		state.Model, err = st.modelTensors(func(f *ops.Flat, p *ops.Param) ([]byte, error) {
			if isAveraged := st.ema != nil && f != st.Model.Fixed; isAveraged {
				return nil, nil
			}
			return reader.read(f, p)
		})
		if err == nil && st.ema != nil {
			var averages []optim.Tensor
			averages, err = st.ema.State(reader.read)
			for _, t := range averages {
				state.Optimizer = append(state.Optimizer, checkpoint.Tensor{Name: t.Name, Shape: t.Shape, DType: checkpoint.F32, Data: t.Data})
			}
		}
		weights = network.CompleteStateDict(st.Model.Graph(), network.ValidationWeights(&state)) // aliases take the EMA too
		for _, b := range reader.buffers {
			b.Attach(weights)
		}
		return cmp.Or(err, s.Err())
	})
	if err != nil {
		return nil, fmt.Errorf("copy the best weights after update %d: %w", st.Position.Step, err)
	}
	return weights, nil
}

// spoolReader copies tensors to the host. Each large Flat gets its own file, so that the best weights can outlive the
// rest of a snapshot.
type spoolReader struct {
	spool   checkpoint.Spool
	scope   *ops.Scope
	buffers map[*ops.Flat]*checkpoint.Buffer
	scratch []byte
}

// read returns the bytes of parameter p of f, in the spool if f is large.
func (r *spoolReader) read(f *ops.Flat, p *ops.Param) ([]byte, error) {
	if r.buffers[f] == nil {
		r.buffers[f] = r.spool.NewBuffer(4 * f.Len())
	}
	b := r.buffers[f]
	if !b.OnDisk() {
		return f.ReadParam(p)
	}
	offset, n := f.Span(p)
	r.scratch = f.StreamParam(r.scope, p, io.NewOffsetWriter(b, 4*offset), r.scratch)
	return b.Bytes()[4*offset:][: 4*n : 4*n], r.scope.Err()
}

// modelTensors returns the parameters and buffers, sorted by name. It adds PyTorch's batch counters, which
// load_state_dict requires.
func (st *State) modelTensors(read optim.Reader) ([]checkpoint.Tensor, error) {
	var out []checkpoint.Tensor
	// Fixed holds the frozen parameters and buffers.
	for _, f := range []*ops.Flat{st.Model.Params, st.Model.Buffers, st.Model.Fixed} {
		for _, p := range f.Params() {
			bytes, err := read(f, p)
			if err != nil {
				return nil, err
			}
			out = append(out, checkpoint.Tensor{Name: p.Name, DType: checkpoint.F32, Shape: p.Shape, Data: bytes})
		}
	}
	return network.CompleteStateDict(st.Model.Graph(), append(out, listBatchCounters(st)...)), nil
}

// listBatchCounters returns the num_batches_tracked of each batch norm.
func listBatchCounters(st *State) (out []checkpoint.Tensor) {
	updates := map[string]int{} // by running statistic; frozen ones have none
	for _, p := range st.Model.Buffers.Params() {
		updates[p.Name] = st.updates()
	}
	if g := st.Model.Graph(); g.HasStructure() {
		for name, c := range g.Structure.Counters {
			out = append(out, int64Tensor(name, c.Start+updates[c.Statistic]))
		}
		return out
	}
	for _, p := range slices.Concat(st.Model.Buffers.Params(), st.Model.Fixed.Params()) {
		if layer, ok := strings.CutSuffix(p.Name, runningVarSuffix); ok {
			out = append(out, int64Tensor(layer+network.BatchesSuffix, updates[p.Name]))
		}
	}
	return out
}

// optimizerTensors returns the state of the optimizer, EMA, loss scaler, adversarial training and training method, sorted by name.
func (st *State) optimizerTensors(s *ops.Scope, read optim.Reader) ([]checkpoint.Tensor, error) {
	tensors, err := st.optimizer.State(read)
	if err == nil && st.ema != nil {
		var ema []optim.Tensor
		ema, err = st.ema.State(read)
		tensors = append(tensors, ema...)
	}
	withinEpoch := st.Position.Step%st.Job.StepsPerEpoch() != 0
	if err == nil && st.previous != nil && withinEpoch {
		var previous []optim.Tensor
		previous, err = st.previous.State(read)
		tensors = append(tensors, previous...)
	}
	if st.scaler != nil {
		tensors = append(tensors, st.scaler.State()...)
	}
	out := make([]checkpoint.Tensor, len(tensors))
	for i, t := range tensors {
		dtype := checkpoint.F32
		if t.DType == ops.Int64 {
			dtype = checkpoint.I64
		}
		out[i] = checkpoint.Tensor{Name: t.Name, Shape: t.Shape, DType: dtype, Data: t.Data}
	}
	if replay := st.Position.Replay; replay > 0 {
		signs := checkpoint.Tensor{Name: signsTensor, DType: checkpoint.I32, Shape: []int64{int64(len(st.signs))}, Data: encodeSigns(st.signs)}
		out = append(out, int64Tensor(replayTensor, replay), signs)
	}
	if st.Job.Spec.AdvWatch == job.WatchRollback {
		for _, t := range st.History.Best.Weights {
			t.Name = bestPrefix + t.Name
			out = append(out, t)
		}
	}
	if st.method != nil {
		out = append(out, st.method.Tensors(s, st.env.Spool)...)
	}
	sortByName(out)
	return out, cmp.Or(err, s.Err())
}

// Meta returns the metadata for a checkpoint of the current state.
func (st *State) Meta() (checkpoint.Meta, error) {
	j := st.Job
	best := &st.History.Best
	spec, err := json.Marshal(j.Spec)
	if err != nil {
		return checkpoint.Meta{}, fmt.Errorf("encode the job: %w", err)
	}
	var ledger json.RawMessage
	if len(st.History.Ledger) > 0 {
		if ledger, err = json.Marshal(st.History.Ledger); err != nil {
			return checkpoint.Meta{}, fmt.Errorf("encode the ledger: %w", err)
		}
	}
	return checkpoint.Meta{
		Arch: j.Spec.Model, Epoch: st.Position.Epoch, Step: st.Position.Step, Seed: j.Spec.Seed,
		BestTop1: best.Top1, BestTop5: best.Top5, BestEpoch: best.Epoch,
		LR: j.Schedule.LR(max(st.updates()-1, 0)), BaseLR: j.Spec.LR, Momentum: j.Spec.Momentum, WeightDecay: j.Spec.WeightDecay,
		Job: spec, Ledger: ledger, Versions: st.env.Device.Libraries(),
		Images: checkpoint.Images{Classes: st.History.listClassNames(j), Output: j.Spec.ParseOutputs().Kind, Precision: j.Spec.Precision}.WithInput(j.Input),
	}, nil
}

func sortByName(t []checkpoint.Tensor) {
	slices.SortFunc(t, func(a, b checkpoint.Tensor) int { return strings.Compare(a.Name, b.Name) })
}

func int64Tensor(name string, value int) checkpoint.Tensor {
	return checkpoint.Tensor{Name: name, DType: checkpoint.I64, Data: binary.LittleEndian.AppendUint64(nil, uint64(value))}
}

// savedReplay returns the Position.Replay of a checkpoint.
func savedReplay(ckpt *checkpoint.State) int {
	if t, ok := checkpoint.Find(ckpt.Optimizer, replayTensor); ok && len(t.Data) == 8 {
		return int(binary.LittleEndian.Uint64(t.Data))
	}
	return 0
}

func encodeSigns(words []int32) []byte {
	bytes := make([]byte, 0, 4*len(words))
	for _, w := range words {
		bytes = binary.LittleEndian.AppendUint32(bytes, uint32(w))
	}
	return bytes
}

func decodeSigns(bytes []byte) []int32 {
	words := make([]int32, len(bytes)/4)
	for i := range words {
		words[i] = int32(binary.LittleEndian.Uint32(bytes[4*i:]))
	}
	return words
}
