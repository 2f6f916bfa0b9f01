package model

import (
	"maps"
	"slices"
	"strings"

	"mp/ops"
)

// operation is the signature of a graph operation.
type operation struct {
	argTypes    []string // type codes of the arguments; see operations
	returnsList bool     // returns a tuple or list of tensors
}

// minArgs returns the number of required arguments.
func (o operation) minArgs() int {
	n := 0
	for i, t := range o.argTypes {
		if !strings.HasSuffix(t, "=") {
			n = i + 1
		}
	}
	return n
}

// operations returns the allowlist of operations that a graph may call. They access nothing but
// tensors, derive any randomness from the samples' keys, and have deterministic gradients. The
// names are ATen's, except for dropout, drop_path and those of graphownops.go and graphrandom.go.
// mp_trainer has the same list.
//
// Type codes: T tensor, L list of tensors, i integer, I list of integers, f float, s scalar
// (integer or float), n like s or i, b bool, x string. A suffix ? allows null, and = makes the argument optional.
func operations() map[string]operation {
	all := map[string]operation{}
	for signature, names := range map[string]string{
		"T": "neg abs exp log log1p sqrt rsqrt square reciprocal sin cos erf sign relu relu6 silu mish hardswish hardsigmoid sigmoid " +
			"log_sigmoid tanh selu t mean sum squeeze detach round floor ceil trunc expm1 atan atanh erfinv isnan isinf isfinite " +
			"logical_not bitwise_not any all max min linalg_svdvals",
		"T T": "maximum minimum mul.Tensor div.Tensor matmul bmm mm prelu expand_as embedding " +
			"eq.Tensor ne.Tensor lt.Tensor le.Tensor gt.Tensor ge.Tensor logical_and logical_or logical_xor " +
			"bitwise_and.Tensor bitwise_or.Tensor bitwise_xor.Tensor remainder.Tensor fmod.Tensor " +
			"clamp_min.Tensor clamp_max.Tensor pow.Tensor_Tensor xlogy.Tensor",
		"T s": "mul.Scalar div.Scalar pow.Tensor_Scalar clamp_min clamp_max remainder.Scalar " +
			"eq.Scalar ne.Scalar lt.Scalar le.Scalar gt.Scalar ge.Scalar",
		"T T x?":                 "div.Tensor_mode",
		"T T? T?=":               "clamp.Tensor",
		"T f?= f?= f?=":          "nan_to_num",
		"T i?= b=":               "argmax argmin",
		"T i b=":                 "any.dim all.dim",
		"T i T s":                "scatter.value",
		"T x":                    "cast",
		"T x b i= i=":            "random",
		"n x":                    "scalar",
		"i":                      "arange",
		"T T s=":                 "add.Tensor sub.Tensor",
		"T s s=":                 "add.Scalar sub.Scalar rsub.Scalar",
		"T s? s?=":               "clamp",
		"T T T":                  "where.self lerp.Tensor",
		"T T s":                  "masked_fill.Scalar lerp.Scalar",
		"T s= s=":                "hardtanh softplus",
		"T s=":                   "leaky_relu celu",
		"T s= s= s=":             "elu",
		"T s s ":                 "threshold",
		"T x=":                   "gelu",
		"T i=":                   "glu",
		"T i":                    "softmax.int log_softmax.int unsqueeze squeeze.dim pixel_shuffle pixel_unshuffle channel_shuffle round.decimals",
		"T T T?=":                "linear with_gradient",
		"T T T s= s=":            "addmm",
		"x L":                    "einsum",
		"T T T T?= f= b= f?=":    "scaled_dot_product_attention",
		"T i T":                  "index_select gather",
		"T T T?= I= I= I= i=":    "conv1d conv2d",
		"T T T?= I= x= I= i=":    "conv2d.padding",
		"T T T?= I= I= I= i= I=": "conv_transpose2d.input",
		"T T? T? T? T? f f":      "batch_norm",
		"T I T?= T?= f= b=":      "layer_norm",
		"T I T?= f?=":            "rms_norm",
		"T i T?= T?= f= b=":      "group_norm",
		"T T? T? T? T? b f f b":  "instance_norm",
		"T s= I?= b=":            "linalg_vector_norm",
		"T s? I b=":              "norm.ScalarOpt_dim",
		"T I I= I= I= b=":        "max_pool1d max_pool2d",
		"T I I= I= b= b= i?=":    "avg_pool2d",
		"T I I= I= b= b=":        "avg_pool1d",
		"T I":                    "adaptive_avg_pool1d adaptive_avg_pool2d permute squeeze.dims repeat flip reshape",
		"T I? b=":                "mean.dim sum.dim_IntList",
		"T I= b=":                "amax amin",
		"T I?= s?= b=":           "var.correction std.correction",
		"T I b":                  "upsample_bilinear2d upsample_bicubic2d",
		"T I ":                   "upsample_nearest2d",
		"T I I I I":              "im2col",
		"T i= i=":                "flatten.using_ints",
		"T i I":                  "unflatten.int",
		"T i i":                  "transpose.int select.int",
		"T I b=":                 "expand logsumexp",
		"T i= i?= i?= i=":        "slice.Tensor",
		"T i i i":                "narrow",
		"L i=":                   "cat stack",
		"T I I=":                 "roll",
		"T I x= f?=":             "pad",
		"T I s=":                 "constant_pad_nd",
		"T T i= i?= i?= i=":      "slice_scatter",
		"T i i f":                "pad_same",
		"T T i i":                "select_scatter",
		"T f":                    "dropout feature_dropout drop_path",
	} {
		for name := range strings.FieldsSeq(names) {
			all[name] = operation{argTypes: strings.Fields(signature)}
		}
	}

	for signature, names := range map[string]string{
		"T i i=":          "split.Tensor chunk",
		"T i b=":          "max.dim min.dim",
		"T i i= b= b=":    "topk",
		"T b? i= b=":      "sort.stable",
		"T I i=":          "split_with_sizes",
		"T i=":            "unbind.int",
		"T I":             "adaptive_max_pool2d",
		"T I I= I= I= b=": "max_pool2d_with_indices",
		"T I?= s?= b=":    "var_mean.correction",
	} {
		for name := range strings.FieldsSeq(names) {
			all[name] = operation{argTypes: strings.Fields(signature), returnsList: true}
		}
	}
	return all
}

// Operations returns the sorted names of the operations that a graph may call.
func Operations() []string { return slices.Sorted(maps.Keys(operations())) }

// matchesType reports whether argument a matches the type code t; see operations. A tensor argument is a ref, the
// index of an earlier node. batchMultiple and patchCount are integers that are computed at run time, from the
// batch size and the image size.
func (g *Graph) matchesType(t string, a any) bool {
	if a == nil {
		return strings.Contains(t, "?")
	}
	isListOf := func(t string) bool {
		list, ok := a.([]any)
		return ok && !slices.ContainsFunc(list, func(x any) bool { return x == nil || !g.matchesType(t, x) })
	}

	switch t[0] {
	case 'T':
		r, ok := a.(ref)
		return ok && !g.returnsList(r)
	case 'L':
		return isListOf("T")
	case 'I':
		return isListOf("i")
	case 'i':
		_, isInt := a.(int64)
		_, isBatchMultiple := a.(batchMultiple)
		_, isPatchCount := a.(patchCount)
		return isInt || isBatchMultiple || isPatchCount
	case 's':
		_, isInt := a.(int64)
		_, isFloat := a.(float64)
		return isInt || isFloat
	case 'n':
		return g.matchesType("s", a) || g.matchesType("i", a)
	case 'f':
		_, ok := a.(float64)
		return ok
	case 'b':
		_, ok := a.(bool)
		return ok
	case 'x':
		text, ok := a.(ops.Text)
		return ok && len(text) < 200
	}
	return false
}
