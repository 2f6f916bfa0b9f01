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

	"mp/checkpoint"
	"mp/metrics/score"
	"mp/model/network"
	"mp/model/optim"
	"mp/ops"
)

// varSuffix ends the name of the last buffer of a batch norm.
const varSuffix = "running_var"

// Snapshot is a complete copy of the state, in host memory or in the spool: the source of checkpoints and of state transfers.
type Snapshot struct {
	At      Position
	State   *checkpoint.State
	Best    Best
	Last    score.Tally
	Watched Watched
	Epochs  []LedgerEntry
}

// Snapshot copies the current state. Training waits for it.
func (r *Replica) Snapshot() (*Snapshot, error) {
	if err := cmp.Or(r.Synchronize(0), r.settle()); err != nil {
		return nil, err
	}
	meta, err := r.Meta()
	if err != nil {
		return nil, err
	}
	out := &Snapshot{At: r.At, State: &checkpoint.State{Meta: meta}, Best: r.Best, Last: r.Last, Watched: r.Watched, Epochs: slices.Clone(r.Epochs)}
	err = r.Device.Do(context.Background(), func(s *ops.Scope) error {
		spooled := &spooler{spool: r.Spool, scope: s, buffers: map[*ops.Flat]*checkpoint.Buffer{}}
		var err error
		if out.State.Model, err = r.modelTensors(spooled.read); err != nil {
			return err
		}
		out.State.Optimizer, err = r.optimizerTensors(spooled.read)
		for _, b := range spooled.buffers {
			b.Own(out.State.Model)
			b.Own(out.State.Optimizer)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("copy the state after update %d: %w", r.At.Done, err)
	}
	return out, nil
}

// spooler copies tensors to the host. Each large Flat gets a file of its own, so that the best weights can outlive the rest.
type spooler struct {
	spool   checkpoint.Spool
	scope   *ops.Scope
	buffers map[*ops.Flat]*checkpoint.Buffer
	piece   []byte
}

func (s *spooler) read(f *ops.Flat, p *ops.Param) ([]byte, error) {
	if s.buffers[f] == nil {
		s.buffers[f] = s.spool.NewBuffer(4 * f.Len())
	}
	b := s.buffers[f]
	if !b.OnDisk() {
		return f.ReadParam(p)
	}
	at, n := f.Span(p)
	s.piece = f.StreamParam(s.scope, p, io.NewOffsetWriter(b, 4*at), s.piece)
	return b.Bytes()[4*at:][: 4*n : 4*n], s.scope.Err()
}

// Install sets the replica's state to a snapshot's.
func (r *Replica) Install(ctx context.Context, from *Snapshot) error {
	err := r.change(ctx, func(s *ops.Scope) error { return r.load(s, "a peer's state", from.State) })
	if err != nil {
		return err
	}
	r.At, r.Best, r.Last, r.Watched, r.Epochs = from.At, from.Best, from.Last, from.Watched, slices.Clone(from.Epochs)
	r.Best.Weights = r.Spool.Copy(from.Best.Weights) // so that the rest of the snapshot is freed
	r.Whole, r.Moved = true, true
	return nil
}

// optimizerTensors reads the optimizer's state, the average of the weights and what adversarial training keeps, in name order.
func (r *Replica) optimizerTensors(read optim.Reader) ([]checkpoint.Tensor, error) {
	state, err := r.optimizer.State(read)
	if err == nil && r.average != nil {
		var average []optim.Tensor
		average, err = r.average.State(read)
		state = append(state, average...)
	}
	if r.scaler != nil {
		state = append(state, r.scaler.State()...)
	}
	out := make([]checkpoint.Tensor, len(state))
	for i, t := range state {
		d := checkpoint.F32
		if t.DType == ops.Int64 {
			d = checkpoint.I64
		}
		out[i] = checkpoint.Tensor{Name: t.Name, Shape: t.Shape, DType: d, Data: t.Data}
	}
	out = append(out, r.adversarialTensors()...)
	sortTensors(out)
	return out, err
}

// modelTensors reads parameters and buffers, and counts batches as PyTorch does, so that load_state_dict takes the file.
func (r *Replica) modelTensors(read optim.Reader) ([]checkpoint.Tensor, error) {
	var out []checkpoint.Tensor
	for _, f := range []*ops.Flat{r.Model.Params, r.Model.Buffers, r.Model.Fixed} {
		for _, p := range f.Params() {
			bytes, err := read(f, p)
			if err != nil {
				return nil, err
			}
			out = append(out, checkpoint.Tensor{Name: p.Name, DType: checkpoint.F32, Shape: p.Shape, Data: bytes})
			if name, ok := strings.CutSuffix(p.Name, varSuffix); ok {
				batches := uint64(r.Updates(r.At))
				if f == r.Model.Fixed {
					batches = 0
				}
				out = append(out, checkpoint.Tensor{Name: name + network.BatchesSuffix, DType: checkpoint.I64, Data: binary.LittleEndian.AppendUint64(nil, batches)})
			}
		}
	}
	out = append(out, network.Kept(r.Model.Graph())...)
	sortTensors(out)
	return out, nil
}

func sortTensors(t []checkpoint.Tensor) {
	slices.SortFunc(t, func(a, b checkpoint.Tensor) int { return strings.Compare(a.Name, b.Name) })
}

func (r *Replica) Meta() (checkpoint.Meta, error) {
	spec, err := json.Marshal(r.Spec)
	if err != nil {
		return checkpoint.Meta{}, fmt.Errorf("describe the job: %w", err)
	}
	var ledger json.RawMessage
	if len(r.Epochs) > 0 {
		if ledger, err = json.Marshal(r.Epochs); err != nil {
			return checkpoint.Meta{}, fmt.Errorf("describe the ledger: %w", err)
		}
	}
	return checkpoint.Meta{
		Arch: r.Spec.Model, Epoch: r.At.Validated, Step: r.At.Done, Seed: r.Spec.Seed,
		BestTop1: r.Best.Top1, BestTop5: r.Best.Top5, BestEpoch: r.Best.Epoch,
		LR: r.Schedule.Rate(max(r.Updates(r.At)-1, 0)), BaseLR: r.Spec.LR, Momentum: r.Spec.Momentum, WeightDecay: r.Spec.WeightDecay,
		Job: spec, Ledger: ledger, Versions: r.Device.Libraries(),
		Images: checkpoint.Images{Classes: r.Train.Classes(), Precision: r.Spec.Precision}.WithInput(r.InputSpec),
	}, nil
}
