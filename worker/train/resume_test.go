package train_test

import (
	"slices"
	"testing"

	"mp/run/checkpoint"
	"mp/test/testjob"
	"mp/worker/train"
)

// The coordinator verifies earlier epochs by the new job's batches. Entries with other images would count as missing or
// repeated samples.
func TestResumeWithOtherBatchesConvertsTheLedger(t *testing.T) {
	packs := testjob.Images(t) // 45 training images
	for _, c := range []struct {
		name                    string
		savedDropLast, dropLast bool
		want                    train.Ledger
	}{
		{name: "same images", want: train.Ledger{{Epoch: 0, From: 0, To: 3, Images: 45}, {Epoch: 1, From: 3, To: 6, Images: 45}}},
		{name: "the saved job dropped images", savedDropLast: true},
		{name: "the new job drops images", dropLast: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := testjob.Cheap(t)
			s.Epochs = 3
			s.BatchSize = 8
			s.DropLast = c.savedDropLast
			saved := newReplica(t, s, packs)
			steps := saved.Job.StepsPerEpoch()
			images := uint64(min(8*steps, 45))
			saved.State.Position = train.Position{Step: 2*steps + 1, Epoch: 2}
			saved.State.History.Ledger = train.Ledger{
				{Epoch: 0, From: 0, To: steps, Images: images},
				{Epoch: 1, From: steps, To: 2 * steps, Images: images},
				{Epoch: 2, From: 2 * steps, To: 2*steps + 1, Images: 8},
			}
			snapshot, err := saved.Snapshot()
			if err != nil {
				t.Fatal(err)
			}
			if s.Resume, err = checkpoint.Write(t.TempDir(), "saved", snapshot.State); err != nil {
				t.Fatal(err)
			}

			s.BatchSize = 16
			s.DropLast = c.dropLast
			if got := newReplica(t, s, packs).State.History.Ledger; !slices.Equal(got, c.want) {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}
