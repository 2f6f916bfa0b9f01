package packs

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"mp/data"
	"mp/data/datatest"
	"mp/data/pack"
	"mp/internal/transfer"
)

func TestLargePackTransfer(t *testing.T) {
	t.Parallel()
	train := newPacks(t, 6)[0]
	hash, content := train.Hash(), datatest.ReadFile(t, train.Path())
	want := Hashes{data.Train: hash[:]}
	fetch := func(t *testing.T, config Config) (path string) {
		config.WantedHashes = want
		folder, release, err := Fetch(t.Context(), config)
		if err != nil {
			t.Fatal(err)
		}
		release()
		checkFetched(t, folder, []*pack.Pack{train})
		return pack.Path(folder, data.Train)
	}

	t.Run("from workers that are still downloading", func(t *testing.T) {
		c, origin := testCluster{}, &faultyServer{Server: NewServer(train), dieAfter: 1}
		origin.sent.Store(1) // it only describes the pack
		c.add(t, "origin", origin)
		for piece, name := range []string{"a", "b", "c"} {
			s := NewServer()
			s.Dir = t.TempDir()
			datatest.WriteFile(t, s.Dir, "entry/"+lockName, nil)
			f, err := transfer.OpenChunked(filepath.Join(s.Dir, "entry", "train.pack"), train.Size(), train.HeaderHash())
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			from, to := f.Bounds(piece)
			if err := f.Put(piece, content[from:to]); err != nil {
				t.Fatal(err)
			}
			c.add(t, name, s)
		}
		fetch(t, c.config(&Cache{Dir: t.TempDir()}))
	})

	t.Run("a damaged piece does not discard the others", func(t *testing.T) {
		bad, good, cache := NewServer(), &faultyServer{Server: NewServer(train)}, &Cache{Dir: t.TempDir()}
		bad.Dir = t.TempDir()
		datatest.WriteFile(t, bad.Dir, "train.pack", content)
		if err := invertByte(filepath.Join(bad.Dir, "train.pack"), -1); err != nil {
			t.Fatal(err)
		}
		c := testCluster{}
		c.add(t, "source", bad)
		config := c.config(cache)
		config.WantedHashes = want
		if _, _, err := Fetch(t.Context(), config); !errors.Is(err, errCorruptDownload) {
			t.Fatalf("got %v, want errCorruptDownload", err)
		}
		c.add(t, "source", good)
		fetch(t, config)
		if n := good.sent.Load(); n != 2 { // the damaged one, and that with the checksums
			t.Errorf("%d of 3 pieces were sent again, want 2", n)
		}
	})

	t.Run("verified once per machine", func(t *testing.T) {
		c, dir := testCluster{}, t.TempDir()
		c.add(t, "origin", NewServer(train))
		path := fetch(t, c.config(&Cache{Dir: dir}))
		wantChecks := func(when string, want int64) {
			var checks atomic.Int64
			var workers sync.WaitGroup
			for range 3 {
				p, err := pack.Open(path)
				if err != nil {
					t.Fatal(err)
				}
				defer p.Close()
				workers.Go(func() {
					_ = (&Cache{Dir: dir}).verifyOnce(t.Context(), p, func(ctx context.Context) error { checks.Add(1); return p.CheckAll(ctx) })
				})
			}
			if workers.Wait(); checks.Load() != want {
				t.Errorf("%s: %d of 3 workers checked the pack, want %d", when, checks.Load(), want)
			}
		}
		wantChecks("after the download", 0)
		os.Chtimes(path, time.Time{}, time.Unix(1, 0))
		wantChecks("after a write", 1)
		if err := invertByte(path, -1); err != nil {
			t.Fatal(err)
		}
		wantChecks("after damage", 3)
		if err := (&Cache{Dir: dir}).Remove(entryName(want)); err != nil {
			t.Fatal(err)
		}
		datatest.WantDirEntries(t, dir)
	})
}
