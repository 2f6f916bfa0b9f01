package pretendgpu

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/exitcode"
	"mp/ops"
	"mp/run/job"
)

// scaleOneImage returns an observer that plants a fault: at one batch size, an operation is wrong for one image.
func scaleOneImage(operation string, size, image int64, factor float64) func(*ops.Scope) ops.Observer {
	return func(s *ops.Scope) ops.Observer {
		return func(name string, _ []any) func([]torch.Tensor) {
			return func(results []torch.Tensor) {
				if strings.Contains(name, operation) && results[0].Shape()[0] == size {
					s.Call("mul_.Scalar", s.Narrow(s.Call("detach", results[0]), 0, image, 1), factor)
				}
			}
		}
	}
}

func TestGPUCheckFindsFaultsOfOneBatchSize(t *testing.T) {
	if !onSimulator(t, ifSimulated("PRETEND_ROUNDING=1")...) {
		return
	}
	gpu, _ := openDevices(t)
	linear := func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		return s.MatMul(x, s.Leaf(s.Offset(s.Zeros(x.Dtype(), 16, 4), 1)))
	}
	for _, c := range []struct {
		name, operation string
		layers          layers
		size, image     int64
		factor          float64
	}{
		{"a large value in the middle", "conv2d", nil, 8, 4, 1.5},
		{"a small value in the last image of an odd shard", "conv2d", nil, 7, 6, 0.5},
		{"a shard of one image", "conv2d", nil, 1, 0, 1.5},
		{"a matrix product", "matmul", linear, 7, 3, 1.5},
	} {
		t.Run(c.name, func(t *testing.T) {
			fault := scaleOneImage(c.operation, c.size, c.image, c.factor)
			findings := compareBatches(t, gpu, job.FP32, c.layers, []int{8, 7, 1}, fault).Findings
			if len(findings) != 1 {
				t.Fatalf("got the findings %v, want one", findings)
			}
			requireText(t, "the finding", findings[0].String(), fmt.Sprintf("in %s of float32 [%d ", c.operation, c.size))
		})
	}
}

// Copies change a batch norm's running variance, and multiply the gradients of weights.
func TestGPUCheckAcceptsCopiesOfImages(t *testing.T) {
	if !onSimulator(t, ifSimulated("PRETEND_ROUNDING=1")...) {
		return
	}
	gpu, _ := openDevices(t)
	tokens := func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		batchSecond := s.Contiguous(s.Permute(s.Reshape(x, -1, 48, 16), 1, 0, 2))
		y := s.Permute(s.MatMul(batchSecond, s.Leaf(s.Zeros(x.Dtype(), 16, 16))), 1, 0, 2)
		heads := s.Reshape(s.Add(y, s.Reshape(x, -1, 48, 16)), -1, 3, 16, 16)
		return s.Sum(s.Attention(heads, heads, heads), 2)
	}
	pool := func(s *ops.Scope, x torch.Tensor) torch.Tensor {
		if results := s.CallAll("adaptive_max_pool2d", x, []int64{1, 1}); len(results) > 0 {
			return results[0]
		}
		return torch.Tensor{}
	}
	for name, c := range map[string]struct {
		layers    layers
		sizes     []int
		wantTiled []string
	}{
		"resnet":            {nil, []int{16, 9}, []string{"conv2d 16", "conv2d 9", "batch_norm 16", "batch_norm 8"}},
		"pool with indices": {pool, []int{8}, []string{"adaptive_max_pool2d 8"}},
		"tokens":            {tokens, []int{33}, []string{"attention 33", "sum 33"}},
	} {
		for _, precision := range []string{job.FP32, job.FP16} {
			t.Run(name+" in "+precision, func(t *testing.T) {
				missing := slices.Clone(c.wantTiled)
				observer := func(name string, _ []any) func([]torch.Tensor) {
					return func(results []torch.Tensor) {
						if ops.Defined(results[0]) && len(results[0].Shape()) > 0 {
							call := fmt.Sprint(strings.Split(name, ".")[0], " ", results[0].Shape()[0])
							missing = slices.DeleteFunc(missing, func(want string) bool { return strings.HasSuffix(call, want) })
						}
					}
				}

				report := compareBatches(t, gpu, precision, c.layers, c.sizes, func(*ops.Scope) ops.Observer { return observer })
				if len(report.Findings) > 0 {
					t.Errorf("false alarm: %v", report.Findings)
				}
				if len(missing) > 0 {
					t.Errorf("the GPU has not computed %q", missing)
				}
			})
		}
	}
}

// The simulator's fault affects every size, so the error names the first that the command checks.
func TestGPUCheckUsesTheSizesOfCommands(t *testing.T) {
	t.Parallel()
	data := generateImages(t, 8)
	options := strings.Fields("--model resnet8 --epochs 1 --image-size 16 --threads 1 --pictures=false --http none")
	net := trainOnCPU(t, data, options)
	for shape, args := range map[string][]string{
		"[4 3 16 16]": slices.Concat([]string{"train", data, "--gpus", "0", "--runs", t.TempDir(), "--batch-size", "8", "--shards", "2"}, options),
		"[6 3 16 16]": {"attack", data, "--checkpoint", net, "--attack", "fgsm", "--split", "train", "--images", "6", "--threads", "1"},
	} {
		t.Run(args[0], func(t *testing.T) {
			settings, _ := withNewCache(t, faultVariable+"=channel")
			code, _, stderr := runChild(t, "mp", settings, args...)
			if code != exitcode.Failed {
				t.Errorf("exited with %d", code)
			}
			requireText(t, "the output", stderr, "in conv2d of", shape)
		})
	}
}
