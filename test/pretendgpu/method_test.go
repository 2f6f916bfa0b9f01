package pretendgpu

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/test/testenv"
)

// trainCaptured trains with CUDA graphs, and returns the weights' and optimizer's hashes and the cost of a steady step.
func trainCaptured(t *testing.T, data string, args []string, settings ...string) (string, Counts) {
	t.Helper()
	log := filepath.Join(t.TempDir(), "log")
	r, stderr := trainWithStderr(t, data, append(settings, "PRETEND_LOG="+log), args...)
	events := readEvents(t, log)
	steady, err := SteadyStep(events, events[len(events)-1].Process)
	if err != nil {
		t.Fatal(err)
	}
	counts := count(t, steady)
	if t.Logf("a step costs %+v", counts); counts.Graphs != 1 || strings.Contains(stderr, "CUDA graph") {
		t.Errorf("%v: a step costs %+v, want one graph:\n%s", args, counts, stderr)
	}
	return r.SHA256 + r.OptimizerSHA256, counts
}

// testdata/trades.json is the function of app/bench/trades.py, exported with steps=2.
func TestTRADESAsMethodHasLaunchesOfBuiltIn(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data := generateDataset(t)
	common := slices.Concat(withDropoutNet(t), strings.Fields("--gpus 0 --shards 2 --batch-size 4 --label-smoothing 0"))
	method := append(slices.Clone(common), "--training-method", "testdata/trades.json")
	const idle = "PRETEND_IDLE=1" // only then are libtorch's kernels logged
	_, counts := trainCaptured(t, data, method, idle)
	_, builtIn := trainCaptured(t, data, append(common, strings.Fields("--adversarial trades --adv-steps 2 --adv-start 0 --adv-warmup 0 --adv-watch-images 0")...), idle)
	if counts.Launches() != builtIn.Launches() || counts.Waits != builtIn.Waits {
		t.Errorf("a step of the method costs %+v, of the built-in strategy %+v", counts, builtIn)
	}
	got, _ := trainCaptured(t, data, method)
	if want := train(t, data, nil, append(method, "--cuda-graphs=false")...); got != want.SHA256+want.OptimizerSHA256 {
		t.Errorf("weights and optimizer are %s, without graphs %s %s", got, want.SHA256, want.OptimizerSHA256)
	}
}

// The fused kernels have no second derivative, so a call that is differentiated twice must use libtorch's layers.
func TestMethodKeepsDoubleBackwardWithFusedLayers(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	const penalty = `{"version":1,"name":"m","constants":[],"values":[["mp.images",0],["mp.leaf","%0"],["mp.net","%1","train",null],["square","%2"],
		["mp.grad","%3","%1",true],["square","%4"],["sum.dim_IntList","%5",[1,2,3],false],["mp.result","%6","%2",[]]]}`
	path := filepath.Join(t.TempDir(), "penalty.json")
	if err := os.WriteFile(path, []byte(penalty), 0o600); err != nil {
		t.Fatal(err)
	}
	data := generateDataset(t)
	args := append(strings.Fields("--model wrn-10-1 --image-size 16 --gpus 0 --shards 1 --lr 1e-4 --clip-grad 1 --label-smoothing 0 --training-method"), path)
	fused, library := train(t, data, nil, append(args, "--gpu-layers", "fused")...), train(t, data, nil, append(args, "--gpu-layers", "library")...)
	if fused.SHA256 != library.SHA256 {
		t.Errorf("weights are %s with fused layers and %s with libtorch's", fused.SHA256, library.SHA256)
	}
}

// The method has a teacher, an EMA, views, random draws, a table, rows, double backward and a weight perturbation. Its second
// epoch reads the state that the first wrote, which is part of the optimizer's hash.
func TestMethodWithStateIsCaptured(t *testing.T) {
	t.Parallel()
	data, teacher := trainSmallNet(t)
	precisions := []string{"fp32"}
	if testenv.IsLong() {
		precisions = append(precisions, "bf16", "fp16")
	}
	for _, precision := range precisions {
		args := slices.Concat(withDropoutNet(t), []string{"--teacher", teacher, "--precision", precision},
			strings.Fields("--training-method ../../worker/train/testdata/everything.json --ema 0.9 --shards 2 --batch-size 6 --epochs 2"))
		want := train(t, data, nil, append(slices.Clone(args), "--gpus", "0", "--cuda-graphs=false")...)
		got, _ := trainCaptured(t, data, append(slices.Clone(args), "--gpus", "0"))
		two := train(t, data, []string{"PRETEND_GPUS=2", "PRETEND_FREE=1000"}, append(args, "--gpus", "all")...)
		if got != want.SHA256+want.OptimizerSHA256 || got != two.SHA256+two.OptimizerSHA256 {
			t.Errorf("%s: weights and optimizer are %s, without graphs %s %s, on two GPUs %s %s", precision, got, want.SHA256, want.OptimizerSHA256, two.SHA256, two.OptimizerSHA256)
		}
	}
}
