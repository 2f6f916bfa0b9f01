package method

import (
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/model"
	"mp/ops"
)

// gradientUse is the set of backward passes that reach a node. It decides how little autograd needs to record.
type gradientUse uint8

const (
	forInputs  gradientUse = 1 << iota // that of an opGrad, or of the attack that maximizes a Loss
	forWeights                         // that of the update or of an opAscend
	forUpdate                          // that of the update
	twice                              // one whose result is differentiated again
)

// gradientUses follows the backward passes from their losses, and returns the use of each node.
func gradientUses(nodes []model.ProgramNode, kind Kind) []gradientUse {
	uses := make([]gradientUse, len(nodes))
	for i, n := range slices.Backward(nodes) {
		switch n.Op {
		case opResult:
			uses[n.Inputs[0]] |= forWeights | forUpdate
		case opOutput:
			if kind == Loss {
				uses[n.Inputs[0]] |= forInputs
			}
		case opAscend:
			uses[n.Inputs[0]] |= forWeights
		case opGrad:
			uses[n.Inputs[0]] |= forInputs
			if n.Args[2] == true && uses[i] != 0 {
				uses[n.Inputs[0]] |= uses[i] | twice
			}
		case opNet:
			uses[n.Inputs[0]] |= uses[i]
		case "detach", opLeaf, opUniform, opNormal, opTable, opRows:
		default:
			for _, input := range n.Inputs {
				uses[input] |= uses[i]
			}
		}
	}
	return uses
}

// hasThirdDerivatives reports whether a backward pass reaches the gradient of a gradient.
func hasThirdDerivatives(nodes []model.ProgramNode, uses []gradientUse) bool {
	for i, n := range nodes {
		isDifferentiatedGradient := n.Op == opGrad && n.Args[2] == true && uses[i] != 0
		if isDifferentiatedGradient && dependsThroughGradient(nodes, n.Inputs[0], n.Inputs[1]) {
			return true
		}
	}
	return false
}

// dependsThroughGradient reports whether a path from a leaf to a loss passes through a differentiable opGrad.
func dependsThroughGradient(nodes []model.ProgramNode, loss, leaf int) bool {
	const unrelated, direct, throughGradient = 0, 1, 2
	dependence := make([]int, len(nodes))
	dependence[leaf] = direct
	for i := leaf + 1; i <= loss; i++ {
		switch n := nodes[i]; n.Op {
		case opGrad:
			if n.Args[2] == true && dependence[n.Inputs[0]] != unrelated {
				dependence[i] = throughGradient
			}
		case "detach", opLeaf, opUniform, opNormal, opTable, opRows, opAscend:
		default:
			for _, input := range n.Inputs {
				dependence[i] = max(dependence[i], dependence[input])
			}
		}
	}
	return dependence[loss] == throughGradient
}

// isDifferentiated reports whether a backward pass of this use reaches an operation.
func (m *Method) isDifferentiated(op string, use gradientUse) bool {
	for i, n := range m.program.Nodes {
		if n.Op == op && m.uses[i]&use != 0 {
			return true
		}
	}
	return false
}

// gradients returns the gradients of the sum of losses. In fp16 it scales the loss as the update does, and an
// overflow makes the loss scaler skip the update.
func (r *run) gradients(s *ops.Scope, losses torch.Tensor, inputs []torch.Tensor, differentiable bool) []torch.Tensor {
	loss := s.Sum(losses)
	scaler := r.Scaler
	if scaler == nil {
		return s.RetainedGrad(loss, differentiable, inputs...)
	}
	scale := s.Reshape(r.sampleScale(s))
	grads := s.RetainedGrad(s.Mul(loss, scale), differentiable, inputs...)
	for i, g := range grads {
		finite := scaler.Check(s, g, 0)
		if !differentiable {
			g = finite
		}
		grads[i] = s.Div(g, scale)
	}
	return grads
}

// sampleScale returns the factor [1] of one sample's loss in the backward pass of an fp16 update.
func (r *run) sampleScale(s *ops.Scope) torch.Tensor {
	return s.Scale(r.Scaler.DeviceScale(), 1/float64(r.BatchSize))
}

// normEps avoids a division by zero.
const normEps = 1e-20

// ascend returns a step of each trainable parameter along the gradient of losses, in the order of Params. The steps
// have the joint l2 norm size (Foret et al., "Sharpness-Aware Minimization", 2021). With perLayer, each has size
// times its parameter's norm, and those of vectors are undefined (Wu et al., "Adversarial Weight Perturbation", 2020).
func (r *run) ascend(s *ops.Scope, losses, size torch.Tensor, perLayer bool) []torch.Tensor {
	params := r.Net.Model.Params
	weights := params.Leaves()
	grads := r.gradients(s, losses, weights, false)
	steps := make([]torch.Tensor, len(grads))
	s.NoGrad(func() {
		norm := func(t torch.Tensor) torch.Tensor { return s.Call("linalg_vector_norm", t) }
		if perLayer {
			for i, p := range params.Params() {
				if len(p.Shape) > 1 {
					steps[i] = r.scope.Share(s.Mul(grads[i], s.Div(s.Mul(size, norm(weights[i])), s.Offset(norm(grads[i]), normEps))))
				}
			}
			return
		}
		norms := make([]torch.Tensor, len(grads))
		for i, g := range grads {
			norms[i] = norm(g)
		}
		scale := s.Div(size, s.Offset(norm(s.Call("stack", norms)), normEps))
		for i, g := range grads {
			steps[i] = r.scope.Share(s.Mul(g, scale))
		}
	})
	return steps
}
