package pretendgpu

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/cmd/cli"
	"mp/internal/exitcode"
	"mp/model"
	"mp/ops"
	"mp/test/testenv"
)

// operationCases maps arguments to the operations of an exported network that are called with them. X is an activation [2 4 8 8] and T one
// [8 8 8]; the parameters are W [4 4 3 3], K [4 8 3], M [8 8] and V [4]; I is int64 [3] and B bool [8 8].
func operationCases() map[string]string {
	return map[string]string{
		`X`: "neg abs exp log log1p sqrt rsqrt square reciprocal sin cos erf sign relu relu6 silu mish hardswish hardsigmoid sigmoid log_sigmoid tanh selu " +
			"mean sum squeeze detach hardtanh softplus leaky_relu celu elu gelu glu amax amin flatten.using_ints slice.Tensor unbind.int " +
			"round floor ceil trunc expm1 atan isnan isinf isfinite any all max min argmax argmin nan_to_num",
		`B`:                     "logical_not bitwise_not",
		`B,B`:                   "logical_and logical_or logical_xor bitwise_and.Tensor bitwise_or.Tensor bitwise_xor.Tensor",
		`B,1`:                   "any.dim all.dim",
		`X,"normal",true`:       "random",
		`X,"uniform",true`:      "random",
		`V,"bernoulli",false`:   "random",
		`T,"integer",true,-2,3`: "random",
		`B,"float"`:             "cast",
		`X,"int64"`:             "cast",
		`X,"bfloat16"`:          "cast",
		`0.1,"float"`:           "scalar",
		`{"batch":2},"int64"`:   "scalar",
		`{"batch":1}`:           "arange",
		`X,M,"floor"`:           "div.Tensor_mode",
		`X,X,M`:                 "clamp.Tensor lerp.Tensor with_gradient",
		`X,M,0.25`:              "lerp.Scalar",
		`V,0,I`:                 "gather",
		`V,0,I,0.5`:             "scatter.value",
		`X,true`:                "sort.stable",
		`K`:                     "linalg_svdvals",
		`M`:                     "t erfinv atanh linalg_svdvals",
		`X,M`: "maximum minimum mul.Tensor div.Tensor matmul add.Tensor sub.Tensor linear " +
			"eq.Tensor ne.Tensor lt.Tensor le.Tensor gt.Tensor ge.Tensor remainder.Tensor fmod.Tensor clamp_min.Tensor clamp_max.Tensor pow.Tensor_Tensor xlogy.Tensor",
		`X,1.25`: "add.Scalar sub.Scalar rsub.Scalar mul.Scalar div.Scalar pow.Tensor_Scalar clamp_min clamp_max clamp linalg_vector_norm " +
			"eq.Scalar ne.Scalar lt.Scalar le.Scalar gt.Scalar ge.Scalar remainder.Scalar",
		`X,0.25`:    "dropout feature_dropout drop_path",
		`X,0.5,0.0`: "threshold",
		`X,2`: "softmax.int log_softmax.int unsqueeze squeeze.dim pixel_shuffle pixel_unshuffle channel_shuffle split.Tensor chunk max.dim group_norm " +
			"min.dim topk round.decimals argmax",
		`T,T`:                                "bmm",
		`M,M`:                                "mm",
		`M,M,M`:                              "addmm",
		`M,X`:                                "expand_as",
		`M,I`:                                "embedding",
		`X,V`:                                "prelu",
		`B,X,M`:                              "where.self",
		`X,B,-1e9`:                           "masked_fill.Scalar",
		`"ncij,jk->ncik",[X,M]`:              "einsum",
		`X,X,X`:                              "scaled_dot_product_attention",
		`X,X,X,B`:                            "scaled_dot_product_attention",
		`X,X,X,M,0.25`:                       "scaled_dot_product_attention",
		`X,X,X,null,0.0,true,0.5`:            "scaled_dot_product_attention",
		`X,1,I`:                              "index_select",
		`T,K`:                                "conv1d",
		`X,W,V`:                              "conv2d conv_transpose2d.input",
		`X,W,V,[1,1],"same"`:                 "conv2d.padding",
		`X,V,V,null,null,0.1,1e-5`:           "batch_norm",
		`X,[8]`:                              "layer_norm rms_norm",
		`X,V,V,null,null,true,0.1,1e-5,true`: "instance_norm",
		`X,2,[1]`:                            "norm.ScalarOpt_dim",
		`T,[3]`:                              "max_pool1d avg_pool1d adaptive_avg_pool1d",
		`X,[3,5]`:                            "max_pool2d max_pool2d_with_indices avg_pool2d adaptive_avg_pool2d adaptive_max_pool2d upsample_nearest2d split_with_sizes",
		`X,[1,1]`:                            "adaptive_avg_pool2d adaptive_max_pool2d",
		`X,[2,3]`:                            "mean.dim sum.dim_IntList var.correction std.correction var_mean.correction flip squeeze.dims logsumexp",
		`X,[13,5],false`:                     "upsample_bilinear2d upsample_bicubic2d",
		`X,[8,16],true`:                      "upsample_bilinear2d upsample_bicubic2d",
		`X,[3,2,0,1]`:                        "permute constant_pad_nd pad",
		`X,3,2,0.5`:                          "pad_same",
		`X,[2,4,8,8]`:                        "expand",
		`X,[1,2,1,2]`:                        "repeat",
		`X,[-1,4]`:                           "reshape",
		`X,[3,3],[1,1],[1,1],[2,2]`:          "im2col",
		`X,3,[2,4]`:                          "unflatten.int",
		`X,1,2`:                              "transpose.int select.int",
		`X,1,1,2`:                            "narrow",
		`[X,X]`:                              "cat stack",
		`X,[3],[2]`:                          "roll",
		`X,[3,2,0,1],"reflect"`:              "pad",
		`X,[3,-2,-1,1],"replicate"`:          "pad",
		`X,[3,2,0,1],"circular"`:             "pad",
		`T,[2,1],"reflect"`:                  "pad",
		`T,[2,1],"replicate"`:                "pad",
		`X,[1,2,0,1,3,1],"reflect"`:          "pad",
		`X,X`:                                "slice_scatter",
		`T,M,0,1`:                            "select_scatter",
	}
}

// graphWithOperation returns the JSON of an exported network whose logits depend on one call of op.
func graphWithOperation(op, args string) string {
	constant := func(kind, shape string, data []byte) string {
		var packed bytes.Buffer
		w := zlib.NewWriter(&packed)
		_, _ = w.Write(data)
		_ = w.Close()
		return fmt.Sprintf(`{"type":%q,"shape":%s,"data":%q}`, kind, shape, base64.StdEncoding.EncodeToString(packed.Bytes()))
	}
	if op == "split_with_sizes" {
		args += ",3"
	}
	first := `["cast","%10","float"]`
	const returnTuples = "split.Tensor chunk max.dim split_with_sizes unbind.int adaptive_max_pool2d max_pool2d_with_indices var_mean.correction " +
		"min.dim topk sort.stable"
	if slices.Contains(strings.Fields(returnTuples), op) {
		first = `["item","%10",0]`
	}
	args = strings.NewReplacer("W", `"%1"`, "K", `"%2"`, "M", `"%3"`, "V", `"%4"`, "I", `"%5"`, "B", `"%6"`, "X", `"%8"`, "T", `"%9"`).Replace(args)
	return `{"version":3,"name":"Net","classes":3,"side":32,"any_side":true,"layers":{},"kept":{},"result":"%17","constants":[` +
		constant("int64", "[3]", ops.BytesOf([]int64{2, 0, 2})) + "," + constant("bool", "[8,8]", bytes.Repeat([]byte{1, 0, 1, 1}, 16)) + `],"values":[` +
		`["parameter","x",[2,4,8,8]],["parameter","w",[4,4,3,3]],["parameter","k",[4,8,3]],["parameter","m",[8,8]],["parameter","v",[4]],` +
		`["constant",0],["constant",1],["input"],["conv2d","%0","%1",null,[1,1],[1,1]],["flatten.using_ints","%8",0,1],` +
		`["` + op + `",` + args + `],` + first + `,["sin","%11"],["mean","%12"],["mean.dim","%7",[2,3]],["add.Tensor","%14","%13"],["mean","%8"],["add.Tensor","%15","%16"]]}`
}

// logitsAndGradients runs a graph forward and backward.
func logitsAndGradients(t *testing.T, d *ops.Device, text string, dtype ops.DType) (out []float32, err error) {
	g, err := model.ReadGraph(text)
	if err != nil {
		return nil, err
	}
	err = d.Do(t.Context(), func(s *ops.Scope) error {
		m, err := model.New(s, "net.safetensors", model.Options{Classes: 3, Graph: g, SkipInit: true, Kernels: ops.Kernels{TunedGPULayers: true}})
		if err != nil {
			return err
		}
		defer m.Free()
		weights := make([]float32, m.Params.Len())
		for i := range weights {
			weights[i] = float32(.2 + .15*math.Sin(float64(i*i)))
		}
		m.Params.CopyFrom(s, ops.From(s, weights, m.Params.Len()))
		images, keys := s.Zeros(dtype, 2, 3, 32, 32), s.Keys([]uint64{1, 2})
		grads := s.Zeros(ops.Float32, m.Params.Len())
		step := func(s *ops.Scope) torch.Tensor {
			s.KeyNoise(keys)
			logits := m.Forward(s, images, model.Mode{Train: true, Keys: keys})
			s.GradInto(s.Sum(logits), m.Params, grads, nil)
			return s.Call("detach", logits) // a capture must not see an earlier autograd graph
		}
		logits := s.Run(step)
		if !d.IsCPU() && dtype == ops.Float32 { // fails if the step synchronizes with the host
			graph, err := s.Capture(func(c *ops.Scope) { step(c) })
			if err != nil {
				return err
			}
			graph.Free()
		}
		out = append(ops.Values[float32](s, logits), ops.Values[float32](s, grads)...)
		return s.Err()
	})
	return out, err
}

// Every operation that the exporter accepts runs forward and backward in strict deterministic mode, also in a CUDA graph.
// With PRETEND_IDLE, libtorch's own CUDA host code must accept it. Without, the results are
// compared with the CPU's.
func TestExportedOperationsAreDeterministic(t *testing.T) {
	testenv.Long(t)
	if os.Getenv(roleEnv) == "" {
		t.Parallel()
		self := "-test.run=^" + t.Name() + "$"
		for name, settings := range map[string][]string{"computed": nil, "idle": {"PRETEND_IDLE=1"}} {
			t.Run(name, func(t *testing.T) {
				if code, stdout, stderr := runChild(t, "test", settings, self); code != 0 {
					t.Error(stdout, stderr)
				}
			})
		}
		return
	}
	gpu, err := cli.OpenDevice("0", 1)
	if err != nil {
		t.Fatal(err)
	}
	cpu, err := cli.OpenDevice("cpu", 1)
	if err != nil {
		t.Fatal(err)
	}
	idle, left := os.Getenv("PRETEND_IDLE") == "1", model.Operations()
	for args, names := range operationCases() {
		for op := range strings.FieldsSeq(names) {
			left = slices.DeleteFunc(left, func(name string) bool { return name == op })
			want, err := logitsAndGradients(t, cpu, graphWithOperation(op, args), ops.Float32)
			if err != nil {
				t.Errorf("%s(%s) on the CPU: %v", op, args, err)
			}
			// The fused rms_norm kernel has no CPU equivalent for the simulator to run.
			computed := isRealGPU() || (!idle && op != "rms_norm")
			// The tolerances are loose in half precision, where rounding changes which element is a maximum.
			for dtype, limit := range map[ops.DType]float64{ops.Float32: 1e-4, ops.Float16: .5, ops.BFloat16: math.MaxFloat32} {
				got, err := logitsAndGradients(t, gpu, graphWithOperation(op, args), dtype)
				if diff := maxRelativeError(got, want); err != nil || computed && !(diff <= limit) {
					t.Errorf("%s(%s) in dtype %d: relative error %.1e, %v", op, args, dtype, diff, err)
				}
			}
		}
	}
	if len(left) > 0 {
		t.Errorf("no case for %v", left)
	}
	// The library's own backward pass, which the rewritten operations avoid, must throw.
	err = gpu.Do(t.Context(), func(s *ops.Scope) error {
		x := s.Leaf(s.Zeros(ops.Float32, 1, 1, 8, 8))
		s.Grad(s.Sum(s.Call("_adaptive_avg_pool2d", x, []int64{3, 3})), x)
		return s.Err()
	})
	if err == nil || !strings.Contains(err.Error(), "does not have a deterministic implementation") {
		t.Errorf("the backward pass of _adaptive_avg_pool2d: got %v, want strict mode's error", err)
	}
}

// libtorch's CUDA host code accepts adversarial training and input diversity, and picks fused attention.
func TestCommandsRunInStrictDeterministicMode(t *testing.T) {
	t.Parallel()
	data, idle := generateDataset(t), "PRETEND_IDLE=1"
	for _, c := range []struct{ precision, capability, kernel string }{
		{"bf16", "90", "flash_bwd"}, {"fp16", "75", "fmha_cutlassB"}, {"fp32", "90", "fmha_cutlassB_f32"},
	} {
		log := filepath.Join(t.TempDir(), "log")
		_, stderr := trainWithStderr(t, data, []string{idle, "PRETEND_LOG=" + log, "PRETEND_CAPABILITY=" + c.capability},
			"--gpus", "0", "--model", "simplevit", "--image-size", "128", "--shards", "1", "--precision", c.precision,
			"--adversarial", "mart", "--adv-steps", "1", "--adv-start", "0", "--adv-warmup", "0", "--adv-watch-images", "2")
		text, err := os.ReadFile(log)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Contains(text, []byte(c.kernel)) {
			t.Errorf("%s on compute capability %s: no kernel %q", c.precision, c.capability, c.kernel)
		}
		if strings.Contains(stderr, "not captured") {
			t.Errorf("%s: %s", c.precision, stderr)
		}
	}
	net := train(t, data, []string{idle}, "--gpus", "0").Checkpoint
	args := []string{"attack", data, "--checkpoint", net, "--attack", "difgsm", "--steps", "1", "--every-step", "--images", "1", "--device", "0"}
	if code, _, stderr := runChild(t, "mp", []string{idle}, args...); code != exitcode.Done {
		t.Errorf("mp %v exited with %d:\n%s", args, code, stderr)
	}
}
