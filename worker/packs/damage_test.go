package packs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"mp/data/pack"
	"mp/protocol/mppb"
)

// flip changes one byte of a file; a negative offset counts from its end.
func flip(path string, at int64) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if info, err := f.Stat(); err == nil && at < 0 {
		at += info.Size()
	}
	b := []byte{0}
	if _, err := f.ReadAt(b, at); err != nil {
		return err
	}
	_, err = f.WriteAt([]byte{^b[0]}, at)
	return err
}

// intact acquires a job's dataset, fails unless that is valid to the last bit, and returns the path of its training pack.
func (l *testLibrary) intact(job string, want Dataset) string {
	l.t.Helper()
	x, err := l.Acquire(l.t.Context(), job, want.Describe())
	if err != nil {
		l.t.Fatal(err)
	}
	defer l.Release()
	if err := errors.Join(x.Train.Verify(), x.Val.Verify()); err != nil || x.Train.Hash() != want.Train.Hash() {
		l.t.Fatalf("%s has the pack %x, %v", job, x.Train.Hash(), err)
	}
	return x.Train.Path()
}

func TestADamagedCacheEntryIsDownloadedAgain(t *testing.T) {
	t.Parallel()
	remote, c, cache := tiny(t, 1), cluster{}, &Cache{Dir: t.TempDir()}
	c.add(t, "source", NewServer(remote.Train, remote.Val))
	start := func(t *testing.T) string {
		l := startLibrary(t, c.config(cache), Dataset{})
		l.Need([]*mppb.Need{need("job", remote)})
		l.await("job", "")
		return l.intact("job", remote)
	}
	var path string
	t.Run("none", func(t *testing.T) { path = start(t) })
	for name, damage := range map[string]func() error{
		"header":     func() error { return flip(path, 30) },
		"record":     func() error { return flip(path, -1) },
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

func TestADamagedLocalPackIsReplacedButNotRemoved(t *testing.T) {
	t.Parallel()
	own, same, c := tiny(t, 1), tiny(t, 1), cluster{}
	c.add(t, "source", NewServer(same.Train, same.Val))
	if err := flip(own.Train.Path(), -1); err != nil {
		t.Fatal(err)
	}
	l := startLibrary(t, c.config(&Cache{Dir: t.TempDir()}), own)
	l.Need([]*mppb.Need{{Job: "any"}})
	l.await("any", "")
	l.intact("any", same)
	if !pack.IsPack(own.Train.Path()) {
		t.Error("a pack outside the cache was removed")
	}
}

func TestADamagedPackIsNotPushed(t *testing.T) {
	t.Parallel()
	d := tiny(t, 1)
	if err := flip(d.Val.Path(), -1); err != nil {
		t.Fatal(err)
	}
	if _, err := Push(t.Context(), newBucket(t.TempDir()), d.packs(), func(int64, int64) {}); !errors.Is(err, pack.ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

func TestASourceWithADamagedCopyIsAvoided(t *testing.T) {
	t.Parallel()
	good, bad, c := tiny(t, 1), tiny(t, 1), cluster{}
	if err := flip(bad.Train.Path(), -1); err != nil {
		t.Fatal(err)
	}
	c.add(t, "bad", NewServer(bad.Train, bad.Val))
	c.add(t, "good", NewServer(good.Train, good.Val))
	config := c.config(&Cache{Dir: t.TempDir()})
	config.Peers = only(Peer{"bad", c.connect}, Peer{"good", c.connect}) // the first gets the only piece
	l := startLibrary(t, config, Dataset{})
	l.Need([]*mppb.Need{need("job", good)})
	l.await("job", "")
	l.intact("job", good)

	config.Peers, config.Cache = only(Peer{"bad", c.connect}), &Cache{Dir: t.TempDir()}
	l = startLibrary(t, config, Dataset{})
	l.Need([]*mppb.Need{need("job", good)})
	l.await("job", "is damaged, from [bad]")
}
