package packs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"mp/data"
	"mp/data/pack"
	"mp/run/checkpoint"
)

// recordingStore is a FolderStore on a directory that records its requests.
type recordingStore struct {
	Store
	dir          string
	listed, read []string
}

func newRecordingStore(dir string) *recordingStore {
	return &recordingStore{Store: checkpoint.NewFolder(dir), dir: dir}
}

func (b *recordingStore) Get(ctx context.Context, key string) (io.ReadCloser, error) {
	if filepath.Base(key) == indexKey { // pieces are read concurrently
		b.read = append(b.read, key)
	}
	return b.Store.Get(ctx, key)
}

func (b *recordingStore) ListFolder(_ context.Context, dir string) (folders []string, objects map[string]string, err error) {
	b.listed, objects = append(b.listed, dir), map[string]string{}
	entries, err := os.ReadDir(filepath.Join(b.dir, dir))
	for _, e := range entries {
		if content, err := os.ReadFile(filepath.Join(b.dir, dir, e.Name())); err == nil {
			objects[e.Name()] = pieceName(content)
		} else {
			folders = append(folders, e.Name())
		}
	}
	return folders, objects, err
}

func (b *recordingStore) push(t *testing.T, folder string, d pack.Dataset) {
	t.Helper()
	store := checkpoint.NewFolder(filepath.Join(b.dir, folder))
	if _, err := Push(t.Context(), store, []*pack.Pack{d.Train, d.Val}, func(int64, int64) {}); err != nil {
		t.Fatal(err)
	}
}

func TestCatalogBacksOffAndFindsLaterPush(t *testing.T) {
	t.Parallel()
	other, late, b := newTinyDataset(t, 1), newTinyDataset(t, 2), newRecordingStore(t.TempDir())
	b.push(t, "lab/photos", other)
	hash := late.Train.Hash()
	synctest.Test(t, func(t *testing.T) {
		c := &Catalog{Store: b, Name: "the bucket"}
		findWithin := func(limit time.Duration) (err error) {
			for end := time.Now().Add(limit); time.Now().Before(end); time.Sleep(pollInterval) {
				if _, err = c.find(t.Context(), Hashes{data.Train: hash[:]}); err == nil {
					break
				}
			}
			return err
		}
		if err := findWithin(time.Hour); !errors.Is(err, errNoSource) {
			t.Fatalf("dataset that was not pushed: got %v, want errNoSource", err)
		}
		const searches = 10 // at 0, 0.5, 1.5, 3.5, 7.5 and 15.5 minutes, and then every 10
		want := "[" + strings.TrimSpace(strings.Repeat(". lab lab/photos ", searches)) + "]"
		if got := fmt.Sprint(b.listed); got != want || len(b.read) != 1 {
			t.Errorf("in an hour it listed %s and read %v, want %s and one index", got, b.read, want)
		}
		b.push(t, "lab/photos", late)
		if err := findWithin(maxSearchBackoff + pollInterval); err != nil {
			t.Errorf("after a push to the same prefix: %v", err)
		}
	})
}
