package train_test

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics/score"
	"mp/test/testenv"
	"mp/test/testjob"
	"mp/worker/train"
)

// residentBytes returns the resident size of this process's mappings of files under dir.
func residentBytes(t *testing.T, dir string) (bytes int64) {
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	for _, rest := range strings.Split(string(smaps), dir)[1:] {
		_, rest, _ = strings.Cut(rest, "Rss:")
		kB, _ := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
		bytes += kB << 10
	}
	return bytes
}

// The memory counters are process-wide, so this test is not parallel. scripts/bench/memorybench.py
// measures entire workers.
func TestSpooledStateTakesNoCopyOfTheWeights(t *testing.T) {
	testenv.Long(t)
	s, p, dir := testjob.Short(t, job.ModelResNet18, 2), testjob.Images(t), t.TempDir()
	s.EMA, s.ChannelsLast = 0.99, true
	r := newReplica(t, s, p)
	inMemory, err := r.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	r.Env.Spool.Dir = dir
	var state *train.Snapshot
	var path string
	for _, c := range []struct {
		name string
		do   func() error
	}{
		{"snapshot", func() (err error) { state, err = r.Snapshot(); return err }},
		{"checkpoint", func() (err error) { path, err = checkpoint.Write(dir, "a", state.State); return err }},
		{"EMA swap", func() error { return r.State.SwapEMA(t.Context()) }},
		{"best weights", func() error {
			return r.CommitValidation(score.BatchMetrics{Images: 1, Top1: 1}, train.HeldOutMetrics{}, 0)
		}},
		{"install", func() error { state.History.Best = r.State.History.Best; return r.LoadSnapshot(t.Context(), state) }},
		{"resume", func() error { _, err := r.Initialize(t.Context(), path); return err }},
	} {
		var before, after runtime.MemStats
		ops.ResetPeak()
		runtime.ReadMemStats(&before)
		if err := c.do(); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		runtime.ReadMemStats(&after)
		tensors := ops.HostMemory()
		heap, temporary, mapped := int64(after.TotalAlloc-before.TotalAlloc), tensors.Peak-tensors.Used, residentBytes(t, dir)
		if weights := 4 * r.State.Model.Params.Len(); heap+temporary+mapped > weights/2 {
			t.Errorf("%s takes %d bytes of heap, %d of tensors and %d of files; want at most half of %d", c.name, heap, temporary, mapped, weights)
		}
	}
	if checkpoint.Digest(state.State.Model) != checkpoint.Digest(inMemory.State.Model) || checkpoint.Digest(state.State.Optimizer) != checkpoint.Digest(inMemory.State.Optimizer) {
		t.Error("the spooled snapshot differs from the one in memory")
	}
}
