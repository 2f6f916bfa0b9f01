package testcluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/pack"
	"mp/internal/glob"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/worker"
	"mp/worker/packs"
)

// A cached pack is corrupted in the second epoch, after all its images have been verified once. The
// worker downloads it again.
func TestCorruptCacheDoesNotChangeWeights(t *testing.T) {
	t.Parallel()
	s := Spec(t, job.ModelSimpleNet, 3)
	s.ImageSize, s.ValSize, s.Shards, s.Pictures = "32", "32", 2, false
	k, cache := New(t, Config{}), &packs.Cache{Dir: t.TempDir()}
	k.StartWorker("source")
	want := k.Finish(k.Submit(s))
	k.StartWorker("cached", func(c *worker.Config) { c.Data.Train, c.Data.Val, c.Cache = nil, nil, cache })
	k.WaitForWorkers(2)
	k.AtUpdate(5, func() {
		paths, err := glob.In(cache.Dir, filepath.Join("*", "train.pack"))
		if err != nil || len(paths) != 1 {
			t.Errorf("the cache has %v, %v", paths, err)
			return
		}
		f, err := os.OpenFile(paths[0], os.O_WRONLY, 0)
		if err == nil {
			half := k.train.Size() / 2
			_, err = f.WriteAt(make([]byte, half), half)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			t.Error(err)
		}
	})
	id := k.submitWith(s, &mppb.SubmitRequest{Data: packs.Describe(pack.Dataset{Train: k.train, Val: k.val}), MinWorkers: 2})
	CheckBitIdentical(t, id, k.Finish(id), want)
	if text := k.EventLog(id); strings.Contains(text, "rolled back") {
		t.Errorf("the job rolled back although the other worker had the state:\n%s", text)
	}
}
