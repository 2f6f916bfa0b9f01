package model

import (
	"slices"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// The largest float16 is 65504, so an exported network that runs in float16 follows torch.autocast.
// Matrix products run in float16. Operations whose results or constants may overflow run in
// float32. All others use the widest dtype of their inputs. bfloat16 has the range of float32 and
// needs none of this.

// autocastDTypes returns the dtypes of the operations that always run in the same dtype.
func autocastDTypes() map[string]ops.DType {
	all := map[string]ops.DType{}
	for d, names := range map[ops.DType]string{
		ops.Float16: "linear matmul bmm mm addmm einsum scaled_dot_product_attention " +
			"conv1d conv2d conv2d.padding conv_transpose2d.input prelu",
		ops.Float32: "exp log log1p rsqrt square reciprocal pow.Tensor_Scalar softplus softmax.int log_softmax.int sum sum.dim_IntList " +
			"layer_norm group_norm rms_norm linalg_vector_norm norm.ScalarOpt_dim " +
			"expm1 erfinv pow.Tensor_Tensor logsumexp xlogy.Tensor linalg_svdvals scalar random scatter.value " +
			"instance_norm var.correction std.correction var_mean.correction masked_fill.Scalar", // not on PyTorch's list
	} {
		for name := range strings.FieldsSeq(names) {
			all[name] = d
		}
	}
	return all
}

// dtypeOf returns the dtype that the floating-point inputs of graph node i are cast to.
func (p *graphPass) dtypeOf(i int) ops.DType {
	if p.images.Dtype() != ops.Float16 {
		return p.images.Dtype()
	}
	op := p.net.graph.nodes[i].op
	reads := p.net.stepInputs[i]
	if d, ok := p.net.autocastDTypes[op]; ok {
		return d
	}
	if op == "batch_norm" { // accepts float32 parameters with any input dtype
		reads = reads[:1]
	}
	isFloat32 := func(r ref) bool {
		t := p.rawValue(r)
		return ops.Defined(t) && t.Dtype() == ops.Float32
	}
	if slices.ContainsFunc(reads, isFloat32) {
		return ops.Float32
	}
	return ops.Float16
}

// cast converts a floating-point t to the dtype of the node that is being computed. It returns
// other tensors unchanged.
func (p *graphPass) cast(t torch.Tensor) torch.Tensor {
	if !ops.Defined(t) || !slices.Contains([]ops.DType{ops.Float16, ops.Float32, ops.Float64}, t.Dtype()) {
		return t
	}
	return p.To(t, p.dtype)
}
