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
	"mp/internal/transfer"
)

// A job lists the packs of its dataset among its files, but all jobs share one copy, named by the file's SHA-256.
const (
	sharedDir      = ".shared"
	datasetsFolder = "datasets"
)

// DatasetPath is the path, in any job, of the pack file with this SHA-256.
func DatasetPath(sha256 string) string { return datasetsFolder + "/" + sha256 + ".pack" }

// IsDataset reports whether a path is that of a pack.
func IsDataset(p string) bool { return strings.HasPrefix(p, datasetsFolder+"/") }

// DatasetsDir is the folder of the packs of a node.
func DatasetsDir(runs string) string { return filepath.Join(runs, sharedDir, datasetsFolder) }

// TransientDir is the folder of the files that a node keeps only while it leads.
func TransientDir(runs, node string) string {
	return filepath.Join(runs, sharedDir, fmt.Sprintf("transient-%x", node))
}

// Key identifies a file on this node.
func Key(directory, p string) string {
	if IsDataset(p) {
		directory = sharedDir
	}
	return directory + "/" + p
}

// rootOf opens the directory in which a run's file is stored.
func (s *Store) rootOf(directory, p string, create bool) (*os.Root, error) {
	if IsDataset(p) {
		return s.openRoot(sharedDir, create)
	}
	return s.root(directory, create)
}

// Datasets lists the packs by path, incomplete ones included. Those being uploaded are in use.
func (s *Store) Datasets() (all []transfer.Cached) {
	add := func(p, file string) {
		s.mu.Lock()
		busy := s.busy[Key("", p)]
		s.mu.Unlock()
		if info, err := os.Stat(filepath.Join(s.dir, sharedDir, file)); err == nil {
			all = append(all, transfer.Cached{Name: p, Bytes: info.Size(), Used: info.ModTime(), InUse: busy})
		}
	}
	dir := filepath.Join(s.dir, sharedDir)
	complete, _ := glob.In(dir, DatasetPath("*")) // an unreadable folder fails the upload
	for _, name := range complete {
		p := path.Join(datasetsFolder, filepath.Base(name))
		add(p, p)
	}
	marks, _ := glob.In(dir, path.Join(arrivingDir, "*.json"))
	for _, name := range marks {
		var m Mark
		if text, err := os.ReadFile(name); err == nil && json.Unmarshal(text, &m) == nil {
			add(m.Path, partName(m.Path))
		}
	}
	return all
}

// UseDataset marks a complete pack as recently used, and reports whether there is one.
func (s *Store) UseDataset(p string) bool {
	return os.Chtimes(filepath.Join(s.dir, sharedDir, p), time.Time{}, time.Now()) == nil
}

// RemoveDataset removes a pack, complete or not.
func (s *Store) RemoveDataset(p string) error {
	r, err := s.openRoot(sharedDir, false)
	if err != nil {
		return err
	}
	defer r.Close()
	return errors.Join(r.RemoveAll(p), r.RemoveAll(partName(p)), r.RemoveAll(partName(p)+".json"))
}
