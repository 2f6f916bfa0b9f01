package files

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"mp/internal/glob"
	"mp/internal/perm"
	"mp/internal/transfer"
)

// p is a file's slash-separated path within a run, directory is the name of the run's directory, and
// runs is the directory that contains all runs. An unfinished upload keeps its bytes at
// partialPath(p), in partialDir, and its Descriptor (path, size and SHA-256) in a JSON file next to
// them.

// A job lists its dataset's packs among its files, but all jobs share one copy of each pack, named
// by its SHA-256.
const (
	sharedDir      = ".shared"
	datasetsFolder = "datasets"
)

// DatasetPath returns the job-relative path of the pack file with the given SHA-256.
func DatasetPath(sha256 string) string { return datasetsFolder + "/" + sha256 + ".pack" }

// IsDataset reports whether p is the path of a pack.
func IsDataset(p string) bool { return strings.HasPrefix(p, datasetsFolder+"/") }

// SharedDir returns the private directory for what belongs to no single run.
func SharedDir(runs string) string { return filepath.Join(runs, sharedDir) }

// MakeSharedDir creates SharedDir.
func MakeSharedDir(runs string) error {
	if err := os.MkdirAll(runs, perm.Dir); err != nil {
		return err
	}
	return os.MkdirAll(SharedDir(runs), perm.PrivateDir)
}

// DatasetsDir returns the directory in which a node stores packs.
func DatasetsDir(runs string) string { return filepath.Join(runs, sharedDir, datasetsFolder) }

// TransientDir returns the directory for files that a node keeps only while it is the leader.
func TransientDir(runs, node string) string {
	return filepath.Join(runs, sharedDir, fmt.Sprintf("transient-%x", node))
}

// Key returns an identifier for a run's file that is unique on this node. A pack has the same key
// in all runs.
func Key(directory, p string) string {
	if IsDataset(p) {
		directory = sharedDir
	}
	return directory + "/" + p
}

// openRootFor opens the directory that stores p: the shared directory for packs, otherwise the run
// directory.
func (s *Store) openRootFor(directory, p string, create bool) (*os.Root, error) {
	if IsDataset(p) {
		return s.openRoot(sharedDir, create)
	}
	return s.openRunRoot(directory, create)
}

// Datasets lists all packs by path, including incomplete ones, as candidates for cache eviction. A
// pack is in use while it is being uploaded.
func (s *Store) Datasets() (all []transfer.CacheEntry) {
	add := func(p, file string) {
		s.mu.Lock()
		busy := s.uploading[Key("", p)]
		s.mu.Unlock()
		if info, err := os.Stat(filepath.Join(s.dir, sharedDir, file)); err == nil {
			all = append(all, transfer.CacheEntry{Name: p, Bytes: info.Size(), Used: info.ModTime(), InUse: busy})
		}
	}
	dir := filepath.Join(s.dir, sharedDir)
	complete, _ := glob.In(dir, DatasetPath("*")) // an unreadable directory is reported by the upload
	for _, name := range complete {
		p := path.Join(datasetsFolder, filepath.Base(name))
		add(p, p)
	}
	descriptors, _ := glob.In(dir, path.Join(partialDir, "*.json"))
	for _, name := range descriptors {
		var m Descriptor
		if text, err := os.ReadFile(name); err == nil && json.Unmarshal(text, &m) == nil {
			add(m.Path, partialPath(m.Path))
		}
	}
	return all
}

// TouchDataset marks a complete pack as recently used and reports whether it exists.
func (s *Store) TouchDataset(p string) bool {
	return os.Chtimes(filepath.Join(s.dir, sharedDir, p), time.Time{}, time.Now()) == nil
}

// RemoveDataset removes a complete or partially uploaded pack.
func (s *Store) RemoveDataset(p string) error {
	r, err := s.openRoot(sharedDir, false)
	if err != nil {
		return err
	}
	defer r.Close()
	return errors.Join(r.RemoveAll(p), r.RemoveAll(partialPath(p)), r.RemoveAll(partialPath(p)+".json"))
}
