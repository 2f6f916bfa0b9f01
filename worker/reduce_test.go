package worker

import (
	"errors"
	"fmt"
	"testing"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/ops"
	"mp/run/metrics/score"
	"mp/test/testjob"
)

// A loss can overflow while its gradients stay finite, and a shard can have a single image.
func TestSumRejectsANonFiniteLoss(t *testing.T) {
	w := newStandaloneWorker(t, testjob.Cheap(t), t.TempDir(), testjob.Images(t), discardSink{})
	v := &viewRun{engine: w.engine, group: &meteredGroup{Group: inproc.New(1)[0], onProgress: func() {}}}
	layout := v.buffers().Layout

	for images, want := range map[uint64]error{0: nil, 1: allreduce.ErrNotFinite, 8: allreduce.ErrNotFinite} {
		tally := score.BatchMetrics{Images: 8, NonFinite: images}

		t.Run(fmt.Sprint("ring, ", images, " images"), func(t *testing.T) {
			vector := make([]float32, layout.Length)
			score.WriteLimbs(tally, vector[layout.Tally:])
			terms := allreduce.Terms{Total: 1, Shards: []int{0}, Vectors: [][]float32{vector}}

			if err := v.sumOverRing(t.Context(), terms, make([]float32, layout.Length)); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		})

		t.Run(fmt.Sprint("NCCL, ", images, " images"), func(t *testing.T) {
			finite, err := v.buffers().SumWithNCCL(nil, nil, func(sum ops.CollectiveSum) (bool, error) {
				score.WriteLimbs(tally, sum.Tail)
				return true, nil
			})
			if err != nil {
				t.Fatal(err)
			}
			if finite != (want == nil) {
				t.Errorf("got finite %v, want %v", finite, want == nil)
			}
		})
	}
}
