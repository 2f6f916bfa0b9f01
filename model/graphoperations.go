package model

import (
	"maps"
	"slices"
	"strings"

	"mp/ops"
)

// operation says what an operation of a graph takes and returns.
type operation struct {
	takes   []string // types of its arguments, see operations
	several bool     // it returns several tensors, or a list
}

// needs is the number of arguments that must be there.
func (o operation) needs() int {
	n := 0
	for i, t := range o.takes {
		if !strings.HasSuffix(t, "=") {
			n = i + 1
		}
	}
	return n
}

// operations are all that a graph may call: none reads or writes anything but tensors, none is random but by the samples' keys, and the sums
// of their gradients have one order. Names are ATen's, dropout's and drop_path's their own. mp_trainer has the same names.
//
// Types: T tensor, L tensors, i integer, I integers, f float, s integer or float, b bool, x word. With ? it may be null, with = left out.
func operations() map[string]operation {
	all := map[string]operation{}
	for takes, names := range map[string]string{
		"T": "neg abs exp log log1p sqrt rsqrt square reciprocal sin cos erf sign relu relu6 silu mish hardswish hardsigmoid sigmoid " +
			"log_sigmoid tanh selu t mean sum squeeze detach",
		"T T":                    "maximum minimum mul.Tensor div.Tensor matmul bmm mm prelu expand_as embedding",
		"T T s=":                 "add.Tensor sub.Tensor",
		"T s s=":                 "add.Scalar sub.Scalar rsub.Scalar",
		"T s":                    "mul.Scalar div.Scalar pow.Tensor_Scalar clamp_min clamp_max",
		"T s? s?=":               "clamp",
		"T T T":                  "where.self",
		"T T s":                  "masked_fill.Scalar",
		"T s= s=":                "hardtanh softplus",
		"T s=":                   "leaky_relu celu",
		"T s= s= s=":             "elu",
		"T s s ":                 "threshold",
		"T x=":                   "gelu",
		"T i=":                   "glu",
		"T i":                    "softmax.int log_softmax.int unsqueeze squeeze.dim pixel_shuffle pixel_unshuffle channel_shuffle",
		"T T T?=":                "linear",
		"T T T s= s=":            "addmm",
		"x L":                    "einsum",
		"T T T T?= f= b= f?=":    "scaled_dot_product_attention",
		"T i T":                  "index_select",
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
		"T I b=":                 "expand",
		"T i= i?= i?= i=":        "slice.Tensor",
		"T i i i":                "narrow",
		"L i=":                   "cat stack",
		"T I I=":                 "roll",
		"T I x= f?=":             "pad",
		"T I s=":                 "constant_pad_nd",
		"T T i= i?= i?= i=":      "slice_scatter",
		"T T i i":                "select_scatter",
		"T f":                    "dropout feature_dropout drop_path",
	} {
		for _, name := range strings.Fields(names) {
			all[name] = operation{takes: strings.Fields(takes)}
		}
	}
	for takes, names := range map[string]string{
		"T i i=":          "split.Tensor chunk",
		"T i b=":          "max.dim",
		"T I i=":          "split_with_sizes",
		"T i=":            "unbind.int",
		"T I":             "adaptive_max_pool2d",
		"T I I= I= I= b=": "max_pool2d_with_indices",
		"T I?= s?= b=":    "var_mean.correction",
	} {
		for _, name := range strings.Fields(names) {
			all[name] = operation{takes: strings.Fields(takes), several: true}
		}
	}
	return all
}

// Operations are the names of all that a graph may call, in order.
func Operations() []string { return slices.Sorted(maps.Keys(operations())) }

// suits says whether an argument is of a type of operations.
func (g *Graph) suits(t string, a any) bool {
	if a == nil {
		return strings.Contains(t, "?")
	}
	all := func(t string) bool {
		list, ok := a.([]any)
		return ok && !slices.ContainsFunc(list, func(x any) bool { return x == nil || !g.suits(t, x) })
	}
	switch t[0] {
	case 'T':
		r, ok := a.(ref)
		return ok && !g.several(r)
	case 'L':
		return all("T")
	case 'I':
		return all("i")
	case 'i':
		_, whole := a.(int64)
		_, times := a.(batches)
		_, grid := a.(patches)
		return whole || times || grid
	case 's':
		_, whole := a.(int64)
		_, ok := a.(float64)
		return whole || ok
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
