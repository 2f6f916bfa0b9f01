package packs

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/checkpoint"
	"mp/data"
	"mp/internal/transfer"
)

func TestImagesComeFromAStore(t *testing.T) {
	t.Parallel()
	images, dir := paint(t, 6), t.TempDir()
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
	second := filepath.Join(dir, keyOf(stored.index.Packs[data.Train].Pieces[1]))
	if err := os.Remove(second); err != nil {
		t.Fatal(err)
	}
	push(transfer.ArrivalPiece)
	fetch := func(c Config) {
		t.Helper()
		c.Stored = stored
		folder, release, err := Fetch(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		defer release()
		fetched(t, folder, images)
	}
	alone := cluster{}.config(&Cache{Dir: t.TempDir()})
	alone.Peers = func(ctx context.Context) ([]Peer, error) { <-ctx.Done(); return nil, ctx.Err() } // no coordinator leads
	fetch(alone)

	if err := os.WriteFile(second, make([]byte, transfer.ArrivalPiece), 0o644); err != nil {
		t.Fatal(err)
	}
	c := cluster{}
	c.add(t, "helps", NewServer(images...))
	var log strings.Builder
	helped := c.config(&Cache{Dir: t.TempDir()})
	helped.Logger = slog.New(slog.NewTextHandler(&log, nil))
	peers, asked := helped.Peers, false
	helped.Peers = func(ctx context.Context) ([]Peer, error) {
		if !asked { // the store has the first try
			asked = true
			return nil, nil
		}
		return peers(ctx)
	}
	fetch(helped)
	if strings.Count(log.String(), "is damaged") != 1 {
		t.Errorf("want one warning of the damaged piece, got:\n%s", &log)
	}
}

func TestAStoreWithoutImagesIsRefused(t *testing.T) {
	for text, want := range map[string]string{"": "images.json not found", "<html>": "upload it again", `{"version":1,"packs":{}}`: "upload it again", `{"version":2}`: "upgrade mp"} {
		dir := t.TempDir()
		if text != "" {
			if err := os.WriteFile(filepath.Join(dir, indexKey), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := OpenStored(t.Context(), checkpoint.NewFolder(dir)); !errors.Is(err, data.ErrData) || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want bad input with %q", text, err, want)
		}
	}
}
