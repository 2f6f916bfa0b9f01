package train_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"math"
	"os"
	"os/exec"
	"testing"

	"mp/ops"
	"mp/test/testenv"
	"mp/worker/train"
)

// shardedStep is a step of mp. The exported fields are the input of testdata/shards.py.
type shardedStep struct {
	State   map[string]train.Array `json:"state"`   // before the update
	Images  []train.Array          `json:"images"`  // by shard
	Targets []train.Array          `json:"targets"` // by shard

	after map[string]train.Array
}

func decodeValues[T float32 | float64](data []byte) []T {
	values := make([]T, len(data)/binary.Size(T(0)))
	must(binary.Decode(data, binary.LittleEndian, values))
	return values
}

func widenValues(values []float32, shape ...int64) train.Array {
	wide := make([]float64, len(values))
	for i, v := range values {
		wide[i] = float64(v)
	}
	return train.Array{Shape: shape, Data: ops.BytesOf(wide)}
}

func readWidenedState(t *testing.T, r *train.Replica) map[string]train.Array {
	state := must(r.Float64State(t.Context(), false)) // in the replica's precision
	for name, a := range state {
		state[name] = widenValues(decodeValues[float32](a.Data), a.Shape...)
	}
	return state
}

func runShardedStep(t *testing.T, r *train.Replica, feed *train.ShardLoader) (step shardedStep) {
	step.State = readWidenedState(t, r)
	sum, shards := make([]float32, r.Stepper.Buffers.Layout.Length), feed.Missing()
	r.Stepper.BeginStep(shards, false)
	for range shards {
		b := must(feed.Next(t.Context()))
		n := int64(len(b.IDs))
		step.Images = append(step.Images, widenValues(decodeValues[float32](b.X), n, 3, 16, 16))
		step.Targets = append(step.Targets, widenValues(b.Soft, n, 10))
		if err := r.Stepper.ComputeShard(t.Context(), b, nil); err != nil {
			t.Fatal(err)
		}
		for i, v := range r.Stepper.Buffers.Vector(b.Shard).Host {
			sum[i] += v
		}
		feed.Release(b)
	}
	must(r.Stepper.Commit(sum, nil))
	step.after = readWidenedState(t, r)
	return step
}

// Every image has the same weight in the gradient and the running statistics, in shards of 2, 2 and 3 mixed images and
// in the last batch's 1, 1 and 2. The network is smooth, so that float32 cannot flip a ReLU.
func TestUnequalShardsMatchPyTorch(t *testing.T) {
	python := testenv.Python(t)
	const options = "model: dm-wrn-10-1-silu; bn-momentum: 0.1; batch-size: 7; shards: 3; mixup: 1; label-smoothing: 0; channels-last: false"
	r := newReplica(t, methodJob(t, options), tenClassPacks(t))
	feed := must(train.NewShardLoader(r.Stepper, []int{0, 1, 2}))
	defer feed.Close()
	steps := []shardedStep{runShardedStep(t, r, feed), runShardedStep(t, r, feed)}
	script := exec.CommandContext(t.Context(), python, "-B", "testdata/shards.py")
	script.Stdin, script.Stderr = bytes.NewReader(must(json.Marshal(steps))), os.Stderr
	var references []map[string]train.Array
	if err := json.Unmarshal(must(script.Output()), &references); err != nil {
		t.Fatal(err)
	}
	for i, step := range steps {
		worst := 0.0
		for name, after := range step.after {
			before, want := decodeValues[float64](step.State[name].Data), decodeValues[float64](references[i][name].Data)
			difference, update := 0.0, 0.0
			for k, got := range decodeValues[float64](after.Data) {
				difference, update = math.Hypot(difference, got-want[k]), math.Hypot(update, want[k]-before[k])
			}
			worst = max(worst, difference/update)
		}
		if t.Logf("step %d: largest relative error of a tensor's update %.1e", i+1, worst); !(worst < 5e-3) {
			t.Errorf("step %d differs from PyTorch", i+1)
		}
	}
}
