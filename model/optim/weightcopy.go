package optim

import (
	"errors"
	"fmt"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// WeightCopy is a second set of a model's weights and running statistics, which checkpoints store with the
// optimizer's state. It may be used only on its device's thread.
type WeightCopy struct {
	prefix                  string    // of its tensors' names
	liveParams, liveBuffers *ops.Flat // the model's
	params, buffers         *ops.Flat
}

// NewWeightCopy copies params and buffers, which the caller still owns. The caller must call Free.
func NewWeightCopy(s *ops.Scope, prefix string, params, buffers *ops.Flat) (*WeightCopy, error) {
	c := &WeightCopy{prefix: prefix, liveParams: params, liveBuffers: buffers}
	var errParams, errBuffers error
	c.params, errParams = params.ZerosLike(s)
	c.buffers, errBuffers = buffers.ZerosLike(s)
	err := errors.Join(errParams, errBuffers)
	if err == nil {
		c.Reset(s)
		err = s.Err()
	}
	if err != nil {
		c.Free()
		return nil, err
	}
	return c, nil
}

// Free releases the copy's buffers.
func (c *WeightCopy) Free() {
	for _, f := range []*ops.Flat{c.params, c.buffers} {
		if f != nil {
			f.Free()
		}
	}
}

// Reset copies the model's current values.
func (c *WeightCopy) Reset(s *ops.Scope) {
	c.params.CopyFrom(s, c.liveParams.Buffer())
	c.buffers.CopyFrom(s, c.liveBuffers.Buffer())
}

// ResetUnless is Reset if flag [1] is 0. The device decides, so the host does not synchronize.
func (c *WeightCopy) ResetUnless(s *ops.Scope, flag torch.Tensor) {
	keeps := s.Call("ne.Scalar", flag, 0)
	s.Call("where.self_out", keeps, c.Weights(), c.liveParams.Buffer(), c.Weights())
	s.Call("where.self_out", keeps, c.Statistics(), c.liveBuffers.Buffer(), c.Statistics())
}

// Weights returns the flat parameters, which c owns.
func (c *WeightCopy) Weights() torch.Tensor { return c.params.Buffer() }

// Statistics returns the flat running statistics, which c owns.
func (c *WeightCopy) Statistics() torch.Tensor { return c.buffers.Buffer() }

// State returns the tensors <prefix><param> and <prefix><buffer>, sorted by name.
func (c *WeightCopy) State(read Reader) ([]Tensor, error) {
	var out []Tensor
	for _, f := range []*ops.Flat{c.params, c.buffers} {
		part, err := readTensors(c.prefix, f, read)
		if err != nil {
			return nil, fmt.Errorf("read the weights %s*: %w", c.prefix, err)
		}
		out = append(out, part...)
	}
	sortByName(out)
	return out, nil
}

// Restore loads the result of State and ignores other tensors. If state has no such copy, as
// in a PyTorch checkpoint, it calls Reset, so restore the model first.
func (c *WeightCopy) Restore(s *ops.Scope, state []Tensor) error {
	byName := indexByName(state)
	isStored := func(p *ops.Param) bool {
		_, ok := byName[c.prefix+p.Name]
		return ok
	}
	if !slices.ContainsFunc(slices.Concat(c.params.Params(), c.buffers.Params()), isStored) {
		c.Reset(s)
		return s.Err()
	}
	for _, f := range []*ops.Flat{c.params, c.buffers} {
		if err := checkTensors(c.prefix, f, byName); err != nil {
			return fmt.Errorf("restore the weights %s*: %w", c.prefix, err)
		}
	}
	loadTensors(s, c.prefix, c.params, byName)
	loadTensors(s, c.prefix, c.buffers, byName)
	if err := s.Err(); err != nil {
		return fmt.Errorf("restore the weights %s*: %w", c.prefix, err)
	}
	return nil
}
