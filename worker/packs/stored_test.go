package packs

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data"
	"mp/internal/transfer"
	"mp/run/checkpoint"
)

func TestFetchFromStore(t *testing.T) {
	t.Parallel()
	images, dir := newPacks(t, 6), t.TempDir()
	store := checkpoint.NewFolder(dir)
	push := func(want int64) {
		t.Helper()
		if sent, err := Push(t.Context(), store, images, func(int64, int64) {}); err != nil || sent != want {
			t.Fatalf("%d bytes were sent, want %d: %v", sent, want, err)
		}
	}
	push(images[0].Size() + images[1].Size())
	stored, err := OpenStored(t.Context(), store)
	if err != nil {
		t.Fatal(err)
	}
	second := filepath.Join(dir, pieceKey(stored.index.Packs[data.Train].Pieces[1]))
	if err := os.Remove(second); err != nil {
		t.Fatal(err)
	}
	push(transfer.ChunkSize)
	fetch := func(c Config) {
		t.Helper()
		c.Stored = stored
		folder, release, err := Fetch(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		defer release()
		checkFetched(t, folder, images)
	}
	storeOnly := testCluster{}.config(&Cache{Dir: t.TempDir()})
	storeOnly.Peers = func(ctx context.Context) ([]Peer, error) { <-ctx.Done(); return nil, ctx.Err() } // no coordinator is the leader
	fetch(storeOnly)

	if err := os.WriteFile(second, make([]byte, transfer.ChunkSize), 0o644); err != nil {
		t.Fatal(err)
	}
	c := testCluster{}
	c.add(t, "helps", NewServer(images...))
	var log strings.Builder
	withPeer := c.config(&Cache{Dir: t.TempDir()})
	withPeer.Logger = slog.New(slog.NewTextHandler(&log, nil))
	peers, polled := withPeer.Peers, false
	withPeer.Peers = func(ctx context.Context) ([]Peer, error) {
		if !polled { // let the store try first
			polled = true
			return nil, nil
		}
		return peers(ctx)
	}
	fetch(withPeer)
	if strings.Count(log.String(), "is damaged") != 1 {
		t.Errorf("want one warning of the damaged piece, got:\n%s", &log)
	}
}

func TestOpenStoredRejectsInvalidIndex(t *testing.T) {
	for text, want := range map[string]string{
		"":                         "images.json not found",
		"<html>":                   "upload it again",
		`{"version":1,"packs":{}}`: "upload it again",
		`{"version":2}`:            "upgrade mp",
	} {
		dir := t.TempDir()
		if text != "" {
			if err := os.WriteFile(filepath.Join(dir, indexKey), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		_, err := OpenStored(t.Context(), checkpoint.NewFolder(dir))
		if !errors.Is(err, data.ErrData) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want bad input with %q", text, err, want)
		}
	}
}
