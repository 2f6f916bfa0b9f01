package packs

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mp/data"
	"mp/data/pack"
	"mp/data/synth"
	"mp/protocol/mppb"
	"mp/test/testjob"
)

func tiny(t *testing.T, seed uint64) Dataset {
	t.Helper()
	dir := t.TempDir()
	if err := testjob.WriteImages(t.Context(), synth.Config{Dir: dir, Classes: 2, Train: 4, Val: 2, Seed: seed}); err != nil {
		t.Fatal(err)
	}
	open := func(split data.Split) *pack.Pack {
		p, err := pack.Open(pack.Path(dir, split))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		return p
	}
	return Dataset{Train: open(data.Train), Val: open(data.Val)}
}

type testLibrary struct {
	*Library
	t        *testing.T
	reported atomic.Pointer[[]*mppb.Prepared]
}

func startLibrary(t *testing.T, c Config, local Dataset) *testLibrary {
	l := &testLibrary{t: t}
	l.reported.Store(new([]*mppb.Prepared))
	l.Library = NewLibrary(c, local, func(p []*mppb.Prepared) { l.reported.Store(&p) })
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { l.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait(); l.Close() })
	return l
}

// await blocks until a job is prepared, or with waiting until it is not for that reason.
func (l *testLibrary) await(job, waiting string) *mppb.Prepared {
	l.t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Millisecond) {
		for _, p := range *l.reported.Load() {
			if p.Job == job && strings.Contains(p.Waiting, waiting) && (waiting == "") == (p.Waiting == "") {
				return p
			}
		}
	}
	l.t.Fatalf("%s is not waiting for %q: %v", job, waiting, *l.reported.Load())
	return nil
}

func need(job string, d Dataset) *mppb.Need { return &mppb.Need{Job: job, Data: d.Describe()} }

func TestALibraryFindsEachPackWhereItIsNearest(t *testing.T) {
	t.Parallel()
	own, remote, lost := tiny(t, 1), tiny(t, 2), tiny(t, 3)
	c := cluster{}
	c.add(t, "has own", NewServer(own.Train, own.Val))
	c.add(t, "has remote", NewServer(remote.Train, remote.Val))
	cache := &Cache{Dir: t.TempDir()}
	l := startLibrary(t, c.config(cache), own)
	extra := Dataset{Train: own.Train, Val: own.Val, Extra: remote.Train}
	l.Need([]*mppb.Need{need("lost", lost), {Job: "any"}, need("remote", remote), need("extra", extra)})
	l.await("lost", "no worker or coordinator serves it")
	for job, want := range map[string]Dataset{"any": own, "remote": remote, "extra": extra} {
		if got := l.await(job, "").Data; keyOfDataset(got) != keyOfDataset(want.Describe()) {
			t.Errorf("%s has %v, want %v", job, got, want.Describe())
		}
	}
	if x, err := l.Acquire(t.Context(), "extra", extra.Describe()); err != nil || x.Train != own.Train || x.Extra.Verify() != nil {
		t.Errorf("the local pack is not used: %v", err)
	}

	// The cache is the only source of a second worker, and is used without any source by a third.
	peers, server := cluster{}, NewServer()
	server.Dir = cache.Dir
	peers.add(t, "first", server)
	for _, config := range []Config{peers.config(&Cache{Dir: t.TempDir()}), cluster{}.config(cache)} {
		next := startLibrary(t, config, Dataset{})
		next.Need([]*mppb.Need{need("remote", remote)})
		next.await("remote", "")
	}
}

func TestALibraryEvictsOnlyWhatNoReplicaUses(t *testing.T) {
	t.Parallel()
	low, urgent := tiny(t, 4), tiny(t, 5)
	c := cluster{}
	c.add(t, "low", NewServer(low.Train, low.Val))
	c.add(t, "urgent", NewServer(urgent.Train, urgent.Val))
	cache := &Cache{Dir: t.TempDir(), Limit: (low.Train.Size() + low.Val.Size()) * 3 / 2}
	l := startLibrary(t, c.config(cache), Dataset{})
	l.Need([]*mppb.Need{need("low", low)})
	l.SetIdle(false)
	x, err := l.Acquire(t.Context(), "low", low.Describe())
	if err != nil {
		t.Fatal(err)
	}
	l.Need([]*mppb.Need{need("urgent", urgent), need("low", low)})
	l.await("urgent", "--cache-size")
	select {
	case <-x.Unwanted:
		t.Fatal("the dataset of a running job is recalled")
	default:
	}
	l.SetIdle(true)
	<-x.Unwanted
	if err := x.Train.Verify(); err != nil {
		t.Fatal(err)
	}
	l.Release()
	l.await("urgent", "")
	if all, err := cache.List(); err != nil || len(all) != 1 || all[0].Bytes > cache.Limit {
		t.Errorf("the cache has %+v, %v", all, err)
	}
	if x, err = l.Acquire(t.Context(), "urgent", urgent.Describe()); err != nil {
		t.Fatal(err)
	}
	l.Need(nil)
	<-x.Unwanted
}

func TestALibraryFindsEachJobsDatasetInAStore(t *testing.T) {
	t.Parallel()
	own, a, b, lost, dir := tiny(t, 1), tiny(t, 2), tiny(t, 3), tiny(t, 4), t.TempDir()
	for folder, d := range map[string]Dataset{"": a, "lab/b": b} {
		newBucket(dir).push(t, folder, d)
	}
	if err := os.WriteFile(filepath.Join(dir, "lab", indexKey), []byte(`["of another program"]`), 0o644); err != nil {
		t.Fatal(err)
	}
	c := cluster{}.config(&Cache{Dir: t.TempDir()})
	c.Catalog = &Catalog{Store: newBucket(dir), Name: "the bucket"}
	l, half := startLibrary(t, c, own), Dataset{Train: b.Train, Val: own.Val}
	l.Need([]*mppb.Need{need("lost", lost), need("a", a), need("b", b), need("half", half)})
	l.await("lost", "it is not in the bucket")
	l.await("lost", "skipped lab/images.json")
	for job, want := range map[string]Dataset{"a": a, "b": b, "half": half} {
		if got := l.await(job, "").Data; keyOfDataset(got) != keyOfDataset(want.Describe()) {
			t.Errorf("%s has %v, want %v", job, got, want.Describe())
		}
	}
}
