package train

import (
	"context"
	"slices"
	"testing"

	"mp/model"
	"mp/ops"
	"mp/run/job"
)

// On a GPU all shards of a step share a scope, so compute is also called after an interrupted
// attack or an out-of-memory error.
func TestFailedShardIsRestoredAfterNextShard(t *testing.T) {
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	err = device.Do(t.Context(), func(s *ops.Scope) error {
		m, err := model.New(s, job.ModelSmallNet, model.Options{Classes: 2})
		if err != nil {
			return err
		}
		defer m.Free()
		statistics := m.Buffers.Buffer()
		want := ops.Values[float32](s, statistics)
		r := &shardRunner{state: &State{Model: m}, buffers: &Buffers{}}
		r.backup = modelBackup{model: m, statistics: s.Scale(statistics, 1), statisticsDirty: true}
		s.CopyInto(statistics, s.Offset(statistics, 1))
		failed := &ops.Scope{}
		failed.Fail(context.Canceled)
		r.compute(t.Context(), failed, shardInputs{}, shardOutput{vector: &Vector{}})
		if r.backup.restore(s); !slices.Equal(ops.Values[float32](s, statistics), want) {
			t.Error("the running statistics were not restored after the failed shard")
		}
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
}
