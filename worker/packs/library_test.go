package packs

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"mp/data"
	"mp/data/pack"
	"mp/data/synth"
	"mp/protocol/mppb"
	"mp/test/testjob"
	"mp/test/testutil"
)

func newTinyDataset(t *testing.T, seed uint64) pack.Dataset {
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
	return pack.Dataset{Train: open(data.Train), Val: open(data.Val)}
}

type testLibrary struct {
	*Library
	t        *testing.T
	reported atomic.Pointer[[]*mppb.Prepared]
}

func startLibrary(t *testing.T, c Config, local pack.Dataset) *testLibrary {
	l := &testLibrary{t: t}
	l.reported.Store(new([]*mppb.Prepared))
	l.Library = NewLibrary(c, local, func(p []*mppb.Prepared) { l.reported.Store(&p) })
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { l.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait(); l.Close() })
	return l
}

// waitForStatus blocks until a job's wait reason contains waiting or, if waiting is empty, until
// the job is prepared.
func (l *testLibrary) waitForStatus(job, waiting string) *mppb.Prepared {
	l.t.Helper()
	var found *mppb.Prepared
	defer func() {
		if found == nil {
			l.t.Log("reported:", *l.reported.Load())
		}
	}()
	testutil.WaitUntil(l.t, fmt.Sprintf("%s has the wait reason %q", job, waiting), func() bool {
		for _, p := range *l.reported.Load() {
			if p.Job == job && strings.Contains(p.Waiting, waiting) && (waiting == "") == (p.Waiting == "") {
				found = p
				return true
			}
		}
		return false
	})
	return found
}

func newNeed(job string, d pack.Dataset) *mppb.Need { return &mppb.Need{Job: job, Data: Describe(d)} }

func TestLibraryUsesNearestCopyOfEachPack(t *testing.T) {
	t.Parallel()
	own, remote, lost := newTinyDataset(t, 1), newTinyDataset(t, 2), newTinyDataset(t, 3)
	c := testCluster{}
	c.add(t, "has own", NewServer(own.Train, own.Val))
	c.add(t, "has remote", NewServer(remote.Train, remote.Val))
	cache := &Cache{Dir: t.TempDir()}
	l := startLibrary(t, c.config(cache), own)
	extra := pack.Dataset{Train: own.Train, Val: own.Val, Extra: remote.Train}
	l.SetNeeds([]*mppb.Need{newNeed("lost", lost), {Job: "any"}, newNeed("remote", remote), newNeed("extra", extra)})
	l.waitForStatus("lost", "no worker or coordinator serves it")
	for job, want := range map[string]pack.Dataset{"any": own, "remote": remote, "extra": extra} {
		if got := l.waitForStatus(job, "").Data; datasetID(got) != datasetID(Describe(want)) {
			t.Errorf("%s has %v, want %v", job, got, Describe(want))
		}
	}
	if x, err := l.Acquire(t.Context(), "extra", Describe(extra)); err != nil || x.Train != own.Train || x.Extra.Verify() != nil {
		t.Errorf("the local pack is not used: %v", err)
	}

	// A second worker downloads from the first one's cache. A third shares that cache and has no
	// peers.
	peers, server := testCluster{}, NewServer()
	server.Dir = cache.Dir
	peers.add(t, "first", server)
	for _, config := range []Config{peers.config(&Cache{Dir: t.TempDir()}), testCluster{}.config(cache)} {
		next := startLibrary(t, config, pack.Dataset{})
		next.SetNeeds([]*mppb.Need{newNeed("remote", remote)})
		next.waitForStatus("remote", "")
	}
}

func TestLibraryDoesNotEvictLeasedDataset(t *testing.T) {
	t.Parallel()
	low, urgent := newTinyDataset(t, 4), newTinyDataset(t, 5)
	c := testCluster{}
	c.add(t, "low", NewServer(low.Train, low.Val))
	c.add(t, "urgent", NewServer(urgent.Train, urgent.Val))
	cache := &Cache{Dir: t.TempDir(), Limit: (low.Train.Size() + low.Val.Size()) * 3 / 2}
	l := startLibrary(t, c.config(cache), pack.Dataset{})
	l.SetNeeds([]*mppb.Need{newNeed("low", low)})
	l.SetIdle(false)
	x, err := l.Acquire(t.Context(), "low", Describe(low))
	if err != nil {
		t.Fatal(err)
	}
	l.SetNeeds([]*mppb.Need{newNeed("urgent", urgent), newNeed("low", low)})
	l.waitForStatus("urgent", "--cache-size")
	select {
	case <-x.Revoked:
		t.Fatal("the dataset of a running job was revoked")
	default:
	}
	l.SetIdle(true)
	<-x.Revoked
	if err := x.Train.Verify(); err != nil {
		t.Fatal(err)
	}
	l.Release()
	l.waitForStatus("urgent", "")
	if all, err := cache.List(); err != nil || len(all) != 1 || all[0].Bytes > cache.Limit {
		t.Errorf("the cache has %+v, %v", all, err)
	}
	if x, err = l.Acquire(t.Context(), "urgent", Describe(urgent)); err != nil {
		t.Fatal(err)
	}
	l.SetNeeds(nil)
	<-x.Revoked
}

func TestLibraryFindsDatasetsInStore(t *testing.T) {
	t.Parallel()
	own, a, b, lost, dir := newTinyDataset(t, 1), newTinyDataset(t, 2), newTinyDataset(t, 3), newTinyDataset(t, 4), t.TempDir()
	for folder, d := range map[string]pack.Dataset{"": a, "lab/b": b} {
		newRecordingStore(dir).push(t, folder, d)
	}
	if err := os.WriteFile(filepath.Join(dir, "lab", indexKey), []byte(`["of another program"]`), 0o644); err != nil {
		t.Fatal(err)
	}
	c := testCluster{}.config(&Cache{Dir: t.TempDir()})
	c.Catalog = &Catalog{Store: newRecordingStore(dir), Name: "the bucket"}
	l, half := startLibrary(t, c, own), pack.Dataset{Train: b.Train, Val: own.Val}
	l.SetNeeds([]*mppb.Need{newNeed("lost", lost), newNeed("a", a), newNeed("b", b), newNeed("half", half)})
	l.waitForStatus("lost", "it is not in the bucket")
	l.waitForStatus("lost", "skipped lab/images.json")
	for job, want := range map[string]pack.Dataset{"a": a, "b": b, "half": half} {
		if got := l.waitForStatus(job, "").Data; datasetID(got) != datasetID(Describe(want)) {
			t.Errorf("%s has %v, want %v", job, got, Describe(want))
		}
	}
}
