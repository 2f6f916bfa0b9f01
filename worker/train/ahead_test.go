package train_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/internal/median"
	"mp/ops"
	"mp/run/metrics/score"
	"mp/test/testenv"
	"mp/test/testjob"
	"mp/worker/train"
)

// aheadRun is the input of testdata/ahead.py.
type aheadRun struct {
	Offsets       map[string]int64         `json:"offsets"` // of the parameters in the gradient
	Length        int64                    `json:"length"`
	StepsPerEpoch int                      `json:"steps_per_epoch"`
	States        []map[string]train.Array `json:"states"` // before each step, and after the last
	Steps         []aheadStep              `json:"steps"`
	Rule          sumRule                  `json:"rule"`
}

// sumRule is a narrow sum as DESIGN.md of allreduce defines it.
type sumRule struct {
	Shards  int  `json:"shards"`
	Bits    int  `json:"bits"` // of a shard's magnitudes
	Step    int  `json:"step"` // between exponents
	Offsets bool `json:"offsets"`
	Limit   int  `json:"limit"` // of the result's integers
	Dither  bool `json:"dither"`
}

// aheadStep has the clean images and the labels of each non-empty shard.
type aheadStep struct {
	Shards []int         `json:"shards"`
	Images []train.Array `json:"images"`
	Labels [][]int64     `json:"labels"`
}

// runAheadStep is the step of a worker that has peers.
func runAheadStep(t *testing.T, r *train.Replica, feed *train.ShardLoader, shards []int) (step aheadStep) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sp := r.Stepper
	check(sp.AssignShards(train.Assignment{Shards: shards}))
	shards = slices.DeleteFunc(slices.Clone(shards), func(shard int) bool { return r.Job.ShardSize(r.State.Position, shard) == 0 })
	sp.BeginStep(len(shards), false)
	for range shards {
		b := must(feed.Next(t.Context()))
		step.Images = append(step.Images, widenValues(decodeValues[float32](b.X), int64(len(b.IDs)), 3, 16, 16))
		step.Shards = append(step.Shards, b.Shard)
		step.Labels = append(step.Labels, slices.Clone(b.Labels))
		check(sp.ComputeShard(t.Context(), b, nil))
		feed.Release(b)
	}
	if next := r.Job.NextPosition(r.State.Position); sp.Ahead.CanAttack(next) {
		check(sp.Ahead.Attack(t.Context(), next, must(feed.LoadAhead(t.Context(), next.Step))))
	}
	check(allreduce.SumShards(t.Context(), inproc.New(1)[0], sp.Buffers.Terms(shards), sp.Buffers.Sum.Host))
	must(sp.Commit(sp.Buffers.Sum.Host, nil))
	if r.Job.ValidationDue(r.State.Position) {
		check(r.CommitValidation(score.BatchMetrics{Images: 1}, train.HeldOutMetrics{}, 0))
	}
	return step
}

func TestAttackAheadWithNarrowSumsMatchesPyTorch(t *testing.T) {
	t.Run("8 bits", func(t *testing.T) {
		compareAheadWithPyTorch(t, "batch-size: 6; sum-bits: 8", sumRule{Shards: 2, Bits: 13, Step: 1, Offsets: true, Limit: 127, Dither: true})
	})
	t.Run("6 bits", func(t *testing.T) {
		rule := sumRule{Shards: 16, Bits: 8, Step: 2, Offsets: true, Limit: 31, Dither: true}
		compareAheadWithPyTorch(t, "batch-size: 16; sum-bits: 6", rule)
	})
}

// compareAheadWithPyTorch runs ten updates, which include a partial batch and the start of an epoch.
func compareAheadWithPyTorch(t *testing.T, sumOptions string, rule sumRule) {
	python := testenv.Python(t)
	const options = "model: dm-wrn-10-1-silu; threads: 1; epochs: 4; bn-momentum: 0.1; channels-last: false; mean: 0,0,0; std: 1,1,1; " +
		"augment: none; adversarial: pgd; adv-steps: 3; adv-step-size: 4/255; adv-init: none; adv-watch-images: 0; adv-ahead: true"
	r := newReplica(t, methodJob(t, fmt.Sprintf("%s; shards: %d; %s", options, rule.Shards, sumOptions)), testjob.Images(t))
	shards := make([]int, rule.Shards)
	for i := range shards {
		shards[i] = i
	}
	feed := must(train.NewShardLoader(r.Stepper, shards))
	defer feed.Close()

	params := r.State.Model.Params
	run := aheadRun{Offsets: map[string]int64{}, Length: params.Len(), StepsPerEpoch: r.Job.StepsPerEpoch(), Rule: rule}
	for _, p := range params.Params() {
		run.Offsets[p.Name], _ = params.Span(p)
	}
	run.States = append(run.States, readWidenedState(t, r))
	for range 10 {
		run.Steps = append(run.Steps, runAheadStep(t, r, feed, shards))
		run.States = append(run.States, readWidenedState(t, r))
	}

	script := exec.CommandContext(t.Context(), python, "-B", "testdata/ahead.py")
	script.Stdin = bytes.NewReader(must(json.Marshal(run)))
	script.Stderr = os.Stderr
	var differences []struct{ Defined, Wide, Rerounded, Fresh float64 }
	if err := json.Unmarshal(must(script.Output()), &differences); err != nil {
		t.Fatal(err)
	}
	// A sign that flips in float32 changes one update as much as the narrow sum does, but far less than other weights do.
	const signFlip = 0.01
	var ratios, roundingRatios []float64
	for i := range run.Steps {
		d := differences[i]
		t.Logf("update %d: relative error %.1e; %.1e from a 32-bit sum, %.1e from the other rounding, and %.1e from an attack on the current weights",
			i+1, d.Defined, d.Wide, d.Rerounded, d.Fresh)
		if !(d.Defined < signFlip) {
			t.Errorf("update %d differs from PyTorch", i+1)
		}
		if i%run.StepsPerEpoch != 0 && d.Fresh < signFlip {
			t.Errorf("update %d also matches an attack on the current weights", i+1)
		}
		ratios = append(ratios, d.Defined/d.Wide)
		roundingRatios = append(roundingRatios, d.Defined/d.Rerounded)
	}
	isCoarse := rule.Bits <= 8 // with more bits, the offsets change little more than float32's rounding does
	if ratio := median.Lower(roundingRatios); isCoarse && ratio > 0.1 {
		t.Errorf("the error is %.2f of that from the other rounding of shards, want at most 0.1", ratio)
	}
	if ratio := median.Lower(ratios); ratio > 0.1 {
		t.Errorf("the error is %.2f of that from a 32-bit sum, want at most 0.1", ratio)
	}
}

// measurePeakMemory returns the most bytes of tensors that a job needs in four steps, and the bytes of its weights and statistics.
func measurePeakMemory(t *testing.T, options string) (peak, weights int64) {
	images := testjob.Images(t)
	before := ops.HostMemory().Used
	r := newReplica(t, methodJob(t, options), images)
	shards := []int{0, 1}
	feed := must(train.NewShardLoader(r.Stepper, shards))
	defer feed.Close()

	ops.ResetPeak()
	for range 4 {
		runAheadStep(t, r, feed, shards)
	}
	m := r.State.Model
	return ops.HostMemory().Peak - before, 4 * (m.Params.Len() + m.Buffers.Len())
}

func TestAttackAheadNeedsOneCopyOfTheWeightsAndOneBatch(t *testing.T) {
	const options = "model: wrn-16-2; batch-size: 6; shards: 2; augment: none; adversarial: pgd; adv-steps: 2; adv-watch-images: 0"
	const batchBytes = 4 * 6 * 3 * 16 * 16
	plain, weights := measurePeakMemory(t, options)
	ahead, _ := measurePeakMemory(t, options+"; adv-ahead: true; sum-bits: 8")

	growth := ahead - plain
	t.Logf("the peak grows from %d bytes by %d; the weights have %d, and a batch %d", plain, growth, weights, batchBytes)
	limit := (weights + batchBytes) * 9 / 8 // the allocator rounds a block up by at most an eighth
	if growth > limit {
		t.Errorf("the peak grows by %d bytes, want at most %d", growth, limit)
	}
	if growth < weights/2 {
		t.Errorf("the peak grows by only %d bytes, so it misses the copy of the weights", growth)
	}
}
