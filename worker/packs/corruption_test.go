package packs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"mp/data/pack"
	"mp/protocol/mppb"
)

// invertByte inverts one byte of a file. A negative offset counts from the end.
func invertByte(path string, offset int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && offset < 0 {
		offset += info.Size()
	}
	b := []byte{0}
	if _, err := f.ReadAt(b, offset); err != nil {
		return err
	}
	_, err = f.WriteAt([]byte{^b[0]}, offset)
	return err
}

// checkValid acquires a job's dataset, verifies it fully, and returns the path of its training
// pack.
func (l *testLibrary) checkValid(job string, want pack.Dataset) string {
	l.t.Helper()
	x, err := l.Acquire(l.t.Context(), job, Describe(want))
	if err != nil {
		l.t.Fatal(err)
	}
	defer l.Release()
	if err := errors.Join(x.Train.Verify(), x.Val.Verify()); err != nil || x.Train.Hash() != want.Train.Hash() {
		l.t.Fatalf("%s has the pack %x, %v", job, x.Train.Hash(), err)
	}
	return x.Train.Path()
}

func TestCorruptCacheEntryIsDownloadedAgain(t *testing.T) {
	t.Parallel()
	remote, c, cache := newTinyDataset(t, 1), testCluster{}, &Cache{Dir: t.TempDir()}
	c.add(t, "source", NewServer(remote.Train, remote.Val))
	start := func(t *testing.T) string {
		l := startLibrary(t, c.config(cache), pack.Dataset{})
		l.SetNeeds([]*mppb.Need{newNeed("job", remote)})
		l.waitForStatus("job", "")
		return l.checkValid("job", remote)
	}
	var path string
	t.Run("none", func(t *testing.T) { path = start(t) })
	for name, damage := range map[string]func() error{
		"header":     func() error { return invertByte(path, 30) },
		"record":     func() error { return invertByte(path, -1) },
		"truncation": func() error { return os.Truncate(path, 5000) },
		"deletion":   func() error { return os.RemoveAll(filepath.Dir(path)) },
	} {
		t.Run(name, func(t *testing.T) {
			if err := damage(); err != nil {
				t.Fatal(err)
			}
			start(t)
		})
	}
}

func TestCorruptLocalPackIsReplacedButNotRemoved(t *testing.T) {
	t.Parallel()
	own, same, c := newTinyDataset(t, 1), newTinyDataset(t, 1), testCluster{}
	c.add(t, "source", NewServer(same.Train, same.Val))
	if err := invertByte(own.Train.Path(), -1); err != nil {
		t.Fatal(err)
	}
	l := startLibrary(t, c.config(&Cache{Dir: t.TempDir()}), own)
	l.SetNeeds([]*mppb.Need{{Job: "any"}})
	l.waitForStatus("any", "")
	l.checkValid("any", same)
	if !pack.IsPack(own.Train.Path()) {
		t.Error("a pack outside the cache was removed")
	}
}

func TestPushRejectsCorruptPack(t *testing.T) {
	t.Parallel()
	d := newTinyDataset(t, 1)
	if err := invertByte(d.Val.Path(), -1); err != nil {
		t.Fatal(err)
	}
	if _, err := Push(t.Context(), newRecordingStore(t.TempDir()), d.Packs(), func(int64, int64) {}); !errors.Is(err, pack.ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

func TestPeerWithCorruptCopyIsAvoided(t *testing.T) {
	t.Parallel()
	good, bad, c := newTinyDataset(t, 1), newTinyDataset(t, 1), testCluster{}
	if err := invertByte(bad.Train.Path(), -1); err != nil {
		t.Fatal(err)
	}
	c.add(t, "bad", NewServer(bad.Train, bad.Val))
	c.add(t, "good", NewServer(good.Train, good.Val))
	config := c.config(&Cache{Dir: t.TempDir()})
	config.Peers = fixedPeers(Peer{"bad", c.connect}, Peer{"good", c.connect}) // the first peer is assigned the only piece
	l := startLibrary(t, config, pack.Dataset{})
	l.SetNeeds([]*mppb.Need{newNeed("job", good)})
	l.waitForStatus("job", "")
	l.checkValid("job", good)

	config.Peers, config.Cache = fixedPeers(Peer{"bad", c.connect}), &Cache{Dir: t.TempDir()}
	l = startLibrary(t, config, pack.Dataset{})
	l.SetNeeds([]*mppb.Need{newNeed("job", good)})
	l.waitForStatus("job", "is damaged, from [bad]")
}
