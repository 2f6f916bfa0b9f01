package train_test

import (
	"fmt"
	"testing"

	"mp/ops"
	"mp/test/testjob"
	"mp/worker/train"
)

// computeShards computes the first step's shards in [first, end).
func computeShards(t *testing.T, r *train.Replica, first, end int) {
	t.Helper()
	a := train.Assignment{Alone: end-first == r.Job.Spec.Shards}
	for shard := first; shard < end; shard++ {
		a.Shards = append(a.Shards, shard)
	}
	if err := r.Stepper.AssignShards(a); err != nil {
		t.Fatal(err)
	}
	loader, err := train.NewShardLoader(r.Stepper, a.Shards)
	if err != nil {
		t.Fatal(err)
	}
	defer loader.Close()
	r.Stepper.BeginStep(loader.Missing(), false)
	for range loader.Missing() {
		b, err := loader.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Stepper.ComputeShard(t.Context(), b, nil); err != nil {
			t.Fatal(err)
		}
		loader.Release(b)
	}
}

// The allocator's counters are process-wide, so this test is not parallel.
func TestShardsTakeAtMostFourGradients(t *testing.T) {
	const allocatorRounding = 1.06 // to its size classes
	p := testjob.Images(t)
	for shards, assignments := range map[int][][2]int{4: {{1, 4}, {0, 4}, {0, 2}}, 5: {{0, 5}}, 32: {{0, 3}, {3, 6}, {0, 32}, {4, 8}, {1, 4}}} {
		t.Run(fmt.Sprint(shards, " shards"), func(t *testing.T) {
			s := testjob.Cheap(t)
			s.Shards, s.BatchSize = shards, shards
			r := newReplica(t, s, p)
			gradient := int64(4 * r.Stepper.Buffers.Layout.Length)
			without := ops.HostMemory().Used - gradient // The sum exists already.
			for _, a := range assignments {
				computeShards(t, r, a[0], a[1])
				if copies := float64(ops.HostMemory().Used-without) / float64(gradient); copies < 2 || copies > 4*allocatorRounding {
					t.Errorf("shards %d to %d take %.2f copies of the gradient, want 2 to 4", a[0], a[1]-1, copies)
				}
			}
		})
	}
}
