package pretendgpu

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/cmd/cli"
	"mp/internal/graphtext"
	"mp/ops"
	"mp/test/testenv"
)

// CUDA graphs do not change the weights, even if capture fails, replay is wrong, memory is short or
// a worker is killed during a replay. An epoch has five steps, the last with a partial batch.
func TestGraphsDoNotChangeWeights(t *testing.T) {
	t.Parallel()
	data := generateDataset(t)
	// With this --val-size, validation needs the graph's memory.
	args := []string{"--gpus", "0", "--shards", "1", "--batch-size", "9", "--epochs", "2", "--checkpoint-every", "2", "--val-size", "128"}
	want := train(t, data, nil, append(slices.Clone(args), "--cuda-graphs=false")...)
	for _, c := range []struct {
		name, setting, warning string
		killed, crashes        bool
		captured               int // minimum number of captured steps
	}{
		{name: "a worker that is killed", setting: "PRETEND_GPUS=1", killed: true, captured: 1},
		{name: "little memory", setting: "PRETEND_MEMORY=0.0425", captured: 2},
		{name: "a GPU without graphs", setting: "PRETEND_NO_GRAPHS=1", warning: "are not captured as a CUDA graph"},
		{name: "a capture that crashes", setting: "PRETEND_CAPTURE_CRASH=1", warning: "died 2 times while using CUDA graphs", crashes: true},
		{name: "graphs that are wrong", setting: "PRETEND_WRONG_GRAPHS=1", warning: "as a CUDA graph gave a different result", captured: 1},
	} {
		log := filepath.Join(t.TempDir(), "log")
		if c.killed {
			go killOnEvent(t.Context(), 0, log, func(e Event) bool { return e.Kind == "graph" })
		}
		got, stderr := trainWithStderr(t, data, []string{"PRETEND_LOG=" + log, c.setting}, args...)
		if got.SHA256 != want.SHA256 || got.OptimizerSHA256 != want.OptimizerSHA256 {
			t.Errorf("with %s weights are %s, without graphs %s", c.name, got.SHA256, want.SHA256)
		}
		if strings.Contains(stderr, "CUDA graph") != (c.warning != "") || !strings.Contains(stderr, c.warning) || (c.killed || c.crashes) != (got.Faults > 0) {
			t.Errorf("with %s there are %d faults, and mp must print %q:\n%s", c.name, got.Faults, c.warning, stderr)
		}
		events, err := ReadLog(log)
		if err != nil {
			t.Fatal(err)
		}
		captured := 0
		for _, e := range events {
			if e.Kind == "captured" && strings.Contains(e.Detail, "gather_kernel") { // the first kernel of a step
				captured++
			}
		}
		if captured < c.captured {
			t.Errorf("with %s %d steps are captured, want %d or more", c.name, captured, c.captured)
		}
	}
}

// dropoutNet is the output of mp_trainer.export for a small network with batch norm, drop path and
// dropout.
const dropoutNet = `{"version":1,"name":"Net","torch":"2.11.0","classes":4,"side":32,"any_side":true,"layers":{"stem":"%12"},"kept":{},"constants":[],"result":"%18","values":[
["parameter","conv.weight",[8,3,3,3]],["parameter","norm.weight",[8]],["parameter","norm.bias",[8]],["buffer","norm.running_mean",[8]],["buffer","norm.running_var",[8]],
["parameter","branch.weight",[8,8,1,1]],["parameter","branch.bias",[8]],["parameter","head.weight",[4,8]],["parameter","head.bias",[4]],["input"],
["conv2d","%9","%0",null,[2,2],[1,1]],["batch_norm","%10","%1","%2","%3","%4",0.01,0.001],["relu","%11"],["conv2d","%12","%5","%6"],["drop_path","%13",0.2],
["add.Tensor","%12","%14"],["mean.dim","%15",[2,3],false],["dropout","%16",0.3],["linear","%17","%7","%8"]]}`

// withDropoutNet returns the arguments that train dropoutNet.
func withDropoutNet(t *testing.T) []string {
	t.Helper()
	graph := graphtext.Pack(dropoutNet)
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, fmt.Appendf(nil, "model: net.safetensors\ngraph: %q\n", graph), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"--job", file}
}

// Every strategy gives the same weights with graphs as without during the eps warm-up: on one GPU,
// and on two with too little memory to hold the dataset.
func TestAdversarialStepsAreCaptured(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	data, net := generateDataset(t), withDropoutNet(t)
	for _, c := range []struct {
		args   string
		gpus   int
		reason string // why it is not captured
	}{
		{args: "pgd --adv-steps 2 --adv-awp 0.01 --adv-batch-norm train", gpus: 2},
		{args: "trades --adv-steps 2", gpus: 1},
		{args: "mart --adv-steps 1", gpus: 1},
		{args: "nfgsm --optimizer muon", gpus: 1},
		{args: "free --adv-steps 3", gpus: 1},
		{args: "free --adv-steps 2 --adv-clean 0.5 --optimizer muon", gpus: 2},
		{args: "fgsm-rs --adv-clean 0.5", gpus: 1, reason: "--adv-clean"},
	} {
		args := slices.Concat(net, strings.Fields("--shards 2 --batch-size 4 --adv-watch-images 4 --adv-start 0 --adv-warmup 1 --adversarial "+c.args))
		want := train(t, data, nil, append(slices.Clone(args), "--gpus", "0", "--cuda-graphs=false")...)
		log := filepath.Join(t.TempDir(), "log")
		settings := []string{"PRETEND_LOG=" + log, fmt.Sprint("PRETEND_GPUS=", c.gpus)}
		if c.gpus > 1 {
			settings = append(settings, "PRETEND_FREE=1000")
		}
		got, stderr := trainWithStderr(t, data, settings, append(args, "--gpus", "all")...)
		if got.SHA256 != want.SHA256 {
			t.Errorf("%s: weights of %d GPUs are %s, of one without graphs %s", c.args, c.gpus, got.SHA256, want.SHA256)
		}
		events, err := ReadLog(log)
		if err != nil {
			t.Fatal(err)
		}
		counts, err := Count(events)
		lines := strings.Count(stderr, "CUDA graph")
		wantCaptured := c.reason == ""
		graphsMatch := wantCaptured == (counts.Graphs > 3)
		warningsMatch := wantCaptured == (lines == 0) && lines <= c.gpus && strings.Contains(stderr, c.reason)
		if err != nil || !graphsMatch || !warningsMatch {
			t.Errorf("%s: %d graphs are launched (%v), want the reason %q:\n%s", c.args, counts.Graphs, err, c.reason, stderr)
		}
	}
}

func TestGraphCaptureRules(t *testing.T) {
	t.Parallel()
	if code, _, stderr := runChild(t, "graphs", nil); code != 0 {
		t.Error(stderr)
	}
}

// checkGraphCapture checks that invalid captures fail, that a valid one replays with new inputs,
// and that a freed graph cannot be replayed.
func checkGraphCapture() error {
	gpu, err := cli.OpenDevice("0", 1)
	if err != nil {
		return err
	}
	defer gpu.Close()
	freed := errors.New("expected replay failure")
	err = gpu.Do(context.Background(), func(s *ops.Scope) error {
		x, y := ops.From(s, []float32{1, 2}, 2), s.Zeros(ops.Float32, 2)
		double := func(c *ops.Scope) { c.CopyInto(y, c.Scale(x, 2)) }
		for _, bad := range []struct {
			name string
			f    func(c *ops.Scope)
		}{
			{"reads a value", func(c *ops.Scope) { c.Item(c.Sum(x)) }},
			{"takes values from the host", func(c *ops.Scope) { c.CopyInto(y, ops.From(c, []float32{3, 4}, 2)) }},
			{"fails", func(c *ops.Scope) { double(c); c.Fail(errors.New("fails")) }},
		} {
			if g, err := s.Capture(bad.f); err == nil || g.IsValid() {
				return fmt.Errorf("captured a function that %s, want an error", bad.name)
			}
		}
		g, err := s.Capture(double)
		if err != nil {
			return fmt.Errorf("capture after failed captures: %w", err)
		}
		for _, values := range [][]float32{{5, 6}, {7, 8}} {
			s.CopyInto(x, ops.From(s, values, 2))
			if got := ops.Values[float32](s, y); got[0] == 2*values[0] {
				return fmt.Errorf("got the result %v before the replay", got)
			}
			s.Replay(g)
			if got := ops.Values[float32](s, y); got[0] != 2*values[0] || got[1] != 2*values[1] {
				return fmt.Errorf("replay computed %v from %v, want twice the input", got, values)
			}
		}
		g.Free()
		if err := checkRunningStats(s); err != nil {
			return err
		}
		if err := checkRandomOpsInGraph(s); err != nil {
			return err
		}
		if s.Replay(g); s.Err() == nil {
			return errors.New("replaying a freed graph succeeded")
		}
		return freed
	})
	if err != freed {
		return err
	}
	return nil
}

// checkRunningStats checks that batch norm's running statistics are updated by a replay, of which
// Capture does one, and not by the capture itself.
func checkRunningStats(s *ops.Scope) error {
	x := ops.From(s, []float32{1, 2, 3, 6}, 2, 2, 1, 1)
	var means [2][]float32
	for i := range means {
		one := func() torch.Tensor { return ops.From(s, []float32{1, 1}, 2) }
		n := ops.Norm{Weight: one(), Bias: one(), Mean: one(), Var: one()}
		norm := func(c *ops.Scope) { c.BatchNorm(x, n, true) }
		norm(s)
		if i == 0 {
			norm(s)
		} else if g, err := s.Capture(norm); err != nil {
			return err
		} else {
			g.Free()
		}
		means[i] = ops.Values[float32](s, n.Mean)
	}
	if !slices.Equal(means[0], means[1]) {
		return fmt.Errorf("batch norm's means are %v, with a graph %v", means[0], means[1])
	}
	return s.Err()
}

// checkRandomOpsInGraph checks that a replay generates the CPU's masks and noise for the keys that
// are on the GPU at that time.
func checkRandomOpsInGraph(s *ops.Scope) error {
	draw := func(c *ops.Scope, keys torch.Tensor) torch.Tensor {
		x, m := c.Offset(c.Zeros(ops.Float32, 3, 100), 1), ops.Mask{P: .5, Keys: keys, Layer: 7}
		return c.Concat(0, c.Uniform(x, keys), c.Normal(x, keys), c.Dropout(x, m), c.DropPath(x, m), c.Dropout(c.Concat(0, x, x), m))
	}
	keys, later := s.Keys([]uint64{1, 2, 3}), []uint64{4, 1 << 63, 1<<64 - 1}
	out := draw(s, keys)
	g, err := s.Capture(func(c *ops.Scope) { c.CopyInto(out, draw(c, keys)) })
	if err != nil {
		return err
	}
	defer g.Free()
	s.CopyInto(keys, s.Keys(later))
	s.Replay(g)
	got := ops.Values[float32](s, out)
	cpu, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		return err
	}
	defer cpu.Close()
	return cpu.Do(context.Background(), func(c *ops.Scope) error {
		if want := ops.Values[float32](c, draw(c, c.Keys(later))); !slices.Equal(got, want) {
			return fmt.Errorf("the GPU generates %v, the CPU %v", got, want)
		}
		return c.Err()
	})
}
