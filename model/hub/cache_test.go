package hub

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// readCache returns the content of each file below dir, and the target of each link.
func readCache(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		if target, err := os.Readlink(path); err == nil {
			entries[path] = target
			return nil
		}
		content, err := os.ReadFile(path)
		entries[path] = fmt.Sprintf("%x", sha256.Sum256(content))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return entries
}

// moveToSharedStore moves a blob as huggingface_hub 2.9 does, and returns its new path.
func moveToSharedStore(t *testing.T, cache, blob string) string {
	t.Helper()
	name := filepath.Join("blobs", "ab", strings.Repeat("ab", 32)) // a Xet hash looks like a SHA-256
	stored := filepath.Join(cache, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(stored), 0o777), os.Rename(blob, stored), os.Symlink("../../"+name, blob)); err != nil {
		t.Fatal(err)
	}
	return stored
}

func TestCachedWeightsAreNeverChanged(t *testing.T) {
	dir := writeModelDir(t, timmConfig, "")
	writeWeights(t, dir, "mobilenetv3_large_100", 1000, strings.Clone)
	weights, err := os.ReadFile(filepath.Join(dir, weightsFile))
	if err != nil {
		t.Fatal(err)
	}
	truncate := func(path string) error { return os.Truncate(path, 10) }
	for _, test := range []struct {
		name     string
		isShared bool
		damage   func(path string) error
	}{
		{name: "intact in the shared store", isShared: true},
		{name: "truncated in the shared store", isShared: true, damage: truncate},
		{name: "missing from the shared store", isShared: true, damage: os.Remove},
		{name: "truncated", damage: truncate},
	} {
		t.Run(test.name, func(t *testing.T) {
			h, c := newMockHub(t)
			h.set(func() { h.files = map[string][]byte{ConfigFile: []byte(timmConfig), weightsFile: weights} })
			h.wantFile(t, c, "owner/model", ConfigFile, commitA)
			h.wantFile(t, c, "owner/model", weightsFile, commitA)
			blobName := filepath.Join("models--owner--model", "blobs", fmt.Sprintf("%x", sha256.Sum256(weights)))
			blob := filepath.Join(c.Cache, blobName)
			if test.isShared {
				blob = moveToSharedStore(t, c.Cache, blob)
			}
			if test.damage != nil {
				if err := test.damage(blob); err != nil {
					t.Fatal(err)
				}
			}
			before := readCache(t, c.Cache)

			var notes string
			c.Note = func(text string) { notes += text }
			get := func(isOffline bool) {
				t.Helper()
				c.Offline = isOffline
				if _, err := c.Get(t.Context(), "owner/model", 0); err != nil {
					t.Fatal(err)
				}
			}
			get(false)
			get(true)
			if got, want := strings.Contains(notes, "seems damaged"), test.damage != nil; got != want {
				t.Errorf("reported damage: %t, want %t; notes: %s", got, want, notes)
			}
			if test.damage != nil { // mp's own copy is replaced
				if err := truncate(filepath.Join(c.Converted, ownCacheFolder, blobName)); err != nil {
					t.Fatal(err)
				}
				get(false)
			}

			after := readCache(t, c.Cache)
			maps.DeleteFunc(after, func(path, _ string) bool { return before[path] == "" })
			if !maps.Equal(after, before) {
				t.Errorf("the cache has %v, want %v", after, before)
			}
		})
	}
}

func TestNewCommitKeepsTheSharedRef(t *testing.T) {
	const commitC = "cccccccccccccccccccccccccccccccccccccccc"
	h, c := newMockHub(t)
	offline := c
	offline.Offline = true
	h.wantFile(t, c, "owner/model", ConfigFile, commitA)
	h.set(func() { h.commit = commitB })
	h.wantFile(t, c, "owner/model", ConfigFile, commitB)
	h.wantFile(t, offline, "owner/model", ConfigFile, commitB)
	ref := filepath.Join(c.Cache, "models--owner--model", "refs", "main")
	if got := readCommit(ref); got != commitA {
		t.Errorf("the ref is %s, want %s", got, commitA)
	}

	// Another program downloads a later commit.
	h.wantFile(t, c, "owner/model@"+commitC, ConfigFile, commitC)
	if err := writeFile(ref, commitC); err != nil {
		t.Fatal(err)
	}
	h.wantFile(t, offline, "owner/model", ConfigFile, commitC)
}
