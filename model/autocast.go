package model

import (
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// float16 ends at 65504, so an exported network that runs in it follows torch.autocast: matrix products are float16, operations whose results or
// constants may leave its range are float32, and all others take the widest dtype of their inputs. bfloat16 has float32's range and needs none
// of this.

// autocast returns the dtype of each operation that has a fixed one.
func autocast() map[string]ops.DType {
	all := map[string]ops.DType{}
	for d, names := range map[ops.DType]string{
		ops.Float16: "linear matmul bmm mm addmm einsum scaled_dot_product_attention conv1d conv2d conv2d.padding conv_transpose2d.input prelu",
		ops.Float32: "exp log log1p rsqrt square reciprocal pow.Tensor_Scalar softplus softmax.int log_softmax.int sum sum.dim_IntList " +
			"layer_norm group_norm rms_norm linalg_vector_norm norm.ScalarOpt_dim " +
			"instance_norm var.correction std.correction var_mean.correction masked_fill.Scalar", // beyond autocast's list
	} {
		for _, name := range strings.Fields(names) {
			all[name] = d
		}
	}
	return all
}

// dtypeOf returns the dtype that the floating-point inputs of step i are cast to.
func (p *graphPass) dtypeOf(i int) ops.DType {
	if p.x.Dtype() != ops.Float16 {
		return p.x.Dtype()
	}
	op, reads := p.net.graph.nodes[i].op, p.net.reads[i]
	if d, ok := p.net.casts[op]; ok {
		return d
	}
	if op == "batch_norm" { // it takes float32 parameters with any input
		reads = reads[:1]
	}
	if slices.ContainsFunc(reads, func(r ref) bool { t := p.stored(r); return ops.Defined(t) && t.Dtype() == ops.Float32 }) {
		return ops.Float32
	}
	return ops.Float16
}

// cast returns t in the dtype of the current step, unless it holds integers.
func (p *graphPass) cast(t torch.Tensor) torch.Tensor {
	if !ops.Defined(t) || !slices.Contains([]ops.DType{ops.Float16, ops.Float32, ops.Float64}, t.Dtype()) {
		return t
	}
	return p.To(t, p.dtype)
}
