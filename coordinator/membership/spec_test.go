package membership

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"mp/internal/sharding"
	"mp/run/job"
)

// This package cannot import job, so it repeats the JSON names of the options that it reads.
func TestOptionNamesMatchJobSpec(t *testing.T) {
	changes := sharding.Changes{{Step: 7, Shards: 8}}
	spec, err := json.Marshal(job.Spec{
		Name: "a", Model: "b", Shards: 2, BatchSize: 3, Epochs: 4, KeepCheckpoints: 5, Resume: "c", AdvWatchImages: 6, DropLast: true,
		ShardChanges: changes.String(), ReshardAfter: "1m", Device: job.DeviceCPU, SumBits: 16,
	})
	if err != nil {
		t.Fatal(err)
	}

	t.Run("specFields", func(t *testing.T) {
		var got specFields
		if err := json.Unmarshal(spec, &got); err != nil {
			t.Fatal(err)
		}
		want := specFields{"a", "b", 2, 3, 4, 5, "c", 6, true} // unkeyed, so that a new field must be added
		if got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
	t.Run("shardOptions", func(t *testing.T) {
		want := shardOptions{initial: 2, changes: changes, delay: time.Minute}
		if got := parseShardOptions(spec); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
	t.Run("device", func(t *testing.T) {
		if got := NewLeader(LeaderConfig{}, New(), 0).findWantedDevice(&Job{Spec: spec}); got != wantsCPU {
			t.Errorf("got %v, want %v", got, wantsCPU)
		}
	})
}
