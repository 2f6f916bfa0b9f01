package files

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/run"
	"mp/run/checkpoint"
)

// p is a file's slash-separated path within a run, and directory is the name of the run's directory. A checkpoint's
// files are staged, that is, kept in a hidden directory, until its manifest arrives.

// Names of temporary entries in a run directory. All start with a dot.
const (
	partialDir     = ".arriving"  // partially uploaded files
	stagingPrefix  = ".arriving-" // checkpoints/.arriving-NAME: a checkpoint whose manifest.json is missing
	removingPrefix = ".removing-" // checkpoints/.removing-NAME: a checkpoint that is being removed
)

// Paths of the pointer files, each of which contains the name of a checkpoint.
const (
	LatestPointer = rundir.CheckpointsFolder + "/" + checkpoint.LatestFile
	BestPointer   = rundir.CheckpointsFolder + "/" + checkpoint.BestFile
)

// Limits on the files of a job.
const (
	MaxFileBytes    = 4 << 40 // a pack of a large dataset
	MaxPointerBytes = 256
	MaxFilesPerJob  = 2000
)

// Errors of uploads and of operations with an invalid name.
var (
	ErrBadName          = errors.New("invalid run file name")
	ErrCheckpointExists = errors.New("the checkpoint is already complete and cannot be replaced")
	ErrOffset           = errors.New("the chunk's offset does not match the bytes received")
	ErrBusy             = errors.New("another upload of this file is in progress")
)

// Store manages the run directories of one node. Files appear atomically and durably. It is safe
// for concurrent use; each file can have only one upload at a time.
type Store struct {
	dir  string
	Sync func(*os.File) error // tests replace it to inject disk errors
	// Guard is called before a run directory is accessed, and its error aborts the operation. write
	// is true if files are about to be added.
	Guard func(directory string, write bool) error

	mu        sync.Mutex
	uploading map[string]bool // uploads in progress, by Key, a file's identifier on this node
}

// New returns a Store for the run directories in dir. It protects the datasets that an earlier release stored there.
func New(dir string) *Store {
	perm.Protect(SharedDir(dir))
	return &Store{dir: dir, Sync: (*os.File).Sync, Guard: func(string, bool) error { return nil }, uploading: map[string]bool{}}
}

// CheckElement returns ErrBadName unless e is a single path element that is not hidden and has no
// control characters.
func CheckElement(e string) error {
	isForbidden := func(r rune) bool {
		isControl := r < ' ' || r == 0x7f
		isSeparator := r == '/' || r == '\\'
		return isControl || isSeparator || r == '\ufffd' // also matches invalid UTF-8
	}
	validLength := e != "" && len(e) <= 200
	if !validLength || e[0] == '.' || strings.ContainsFunc(e, isForbidden) {
		return fmt.Errorf("%q: %w", e, ErrBadName)
	}
	return nil
}

// CheckPath returns ErrBadName unless p consists of at most six valid elements.
func CheckPath(p string) error {
	elements := strings.Split(p, "/")
	if len(elements) > 6 {
		return fmt.Errorf("%q: %w", p, ErrBadName)
	}
	for _, e := range elements {
		if err := CheckElement(e); err != nil {
			return err
		}
	}
	return nil
}

// CheckpointOf returns the name of the checkpoint that a path belongs to, or "".
func CheckpointOf(p string) string {
	elements := strings.Split(p, "/")
	if len(elements) != 3 || elements[0] != rundir.CheckpointsFolder {
		return ""
	}
	return elements[1]
}

// ManifestOf returns the path of a checkpoint's manifest (manifest.json), which lists the
// checkpoint's files. It is uploaded last and completes the checkpoint.
func ManifestOf(name string) string {
	return path.Join(rundir.CheckpointsFolder, name, checkpoint.ManifestFile)
}

// IsInput reports whether p is a file that was submitted with the job, which includes packs.
func IsInput(p string) bool { return strings.HasPrefix(p, rundir.InputsFolder+"/") || IsDataset(p) }

// IsManifest reports whether p is the manifest of a checkpoint.
func IsManifest(p string) bool {
	name := CheckpointOf(p)
	return name != "" && p == ManifestOf(name)
}

// stagingPath returns the path at which p is stored until its checkpoint is complete. For other
// files it returns p.
func stagingPath(p string) string {
	if name := CheckpointOf(p); name != "" {
		return path.Join(rundir.CheckpointsFolder, stagingPrefix+name, path.Base(p))
	}
	return p
}

// openRunRoot opens a run directory as an os.Root, so that no path or symlink can escape it.
func (s *Store) openRunRoot(directory string, create bool) (*os.Root, error) {
	if err := CheckElement(directory); err != nil {
		return nil, err
	}
	if err := s.Guard(directory, create); err != nil {
		return nil, err
	}
	return s.openRoot(directory, create)
}

// openRoot opens a subdirectory of the Store's directory without calling Guard. With create, it
// first creates it durably.
func (s *Store) openRoot(directory string, create bool) (*os.Root, error) {
	runs, err := os.OpenRoot(s.dir)
	if err != nil {
		return nil, err
	}
	defer runs.Close()
	if create {
		mode := perm.Dir
		if directory == sharedDir {
			mode = perm.PrivateDir
		}
		if err := runs.Mkdir(directory, mode); err == nil {
			if err := s.durableDir(runs).SyncDir("."); err != nil {
				return nil, err
			}
		} else if !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
	return runs.OpenRoot(directory)
}

func (s *Store) durableDir(r *os.Root) atomicfile.Dir { return atomicfile.Dir{Root: r, Sync: s.Sync} }

// Open opens a completely uploaded file and returns its size.
func (s *Store) Open(directory, p string) (*os.File, int64, error) {
	if err := CheckPath(p); err != nil {
		return nil, 0, err
	}
	r, err := s.openRootFor(directory, p, false)
	if err != nil {
		return nil, 0, err
	}
	defer r.Close()
	f, err := r.Open(p)
	if errors.Is(err, fs.ErrNotExist) && stagingPath(p) != p {
		f, err = r.Open(stagingPath(p))
	}
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s: %w", p, ErrBadName)
	}
	if err != nil {
		f.Close()
		return nil, 0, err
	}
	return f, info.Size(), nil
}

// Digest returns the size and SHA-256 of a completely uploaded file.
func (s *Store) Digest(directory, p string) (size int64, sum string, err error) {
	f, size, err := s.Open(directory, p)
	if err != nil {
		return 0, "", err
	}
	defer f.Close()
	n, sum, err := transfer.Sum(context.Background(), f)
	if err == nil && n != size {
		err = fmt.Errorf("%s changed while it was being read", p)
	}
	return n, sum, err
}

// HasCheckpoint reports whether the run has the complete checkpoint.
func (s *Store) HasCheckpoint(directory, name string) bool {
	f, _, err := s.Open(directory, ManifestOf(name))
	if err != nil {
		return false
	}
	defer f.Close()
	// Open also finds staged files, and the manifest is briefly staged before its checkpoint is
	// renamed.
	return !strings.Contains(f.Name(), stagingPrefix)
}

// Descriptor describes a file that is being uploaded: its path, final size and checksum.
type Descriptor struct {
	Path   string `json:"path"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

// partialPath returns where the received bytes of p are kept during its upload. Its Descriptor is
// at that path plus ".json".
func partialPath(p string) string {
	h := sha256.Sum256([]byte(p))
	return path.Join(partialDir, hex.EncodeToString(h[:12]))
}

// Partial returns the description of a partially uploaded file and the number of bytes received, or
// zero values if there is none.
func (s *Store) Partial(directory, p string) (m Descriptor, received int64) {
	if CheckPath(p) != nil {
		return Descriptor{}, 0
	}
	r, err := s.openRootFor(directory, p, false)
	if err != nil {
		return Descriptor{}, 0
	}
	defer r.Close()
	text, err := r.ReadFile(partialPath(p) + ".json")
	if err != nil || json.Unmarshal(text, &m) != nil || m.Path != p {
		return Descriptor{}, 0
	}
	info, err := r.Stat(partialPath(p))
	if err != nil {
		return Descriptor{}, 0
	}
	return m, info.Size()
}

// RemoveCheckpoint removes a complete or staged checkpoint.
func (s *Store) RemoveCheckpoint(directory, name string) error {
	if err := CheckElement(name); err != nil {
		return err
	}
	r, err := s.openRunRoot(directory, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer r.Close()
	if err := checkpoint.RescueUserFiles(r, path.Join(rundir.CheckpointsFolder, name)); err != nil {
		return err
	}
	// Rename first, so that a crash during removal leaves nothing that looks like a checkpoint.
	trash := path.Join(rundir.CheckpointsFolder, removingPrefix+name)
	if err := r.RemoveAll(trash); err != nil {
		return err
	}
	if err := r.Rename(path.Join(rundir.CheckpointsFolder, name), trash); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := r.RemoveAll(trash); err != nil {
		return err
	}
	for _, p := range listCheckpointUploads(r)[name] {
		if err := r.RemoveAll(p); err != nil {
			return err
		}
	}
	return nil
}

// listCheckpointUploads returns the paths that each incomplete checkpoint of a run occupies, by its name.
func listCheckpointUploads(r *os.Root) map[string][]string {
	uploads := map[string][]string{}
	staged, _ := fs.ReadDir(r.FS(), rundir.CheckpointsFolder) // either folder may be missing
	for _, e := range staged {
		if name, ok := strings.CutPrefix(e.Name(), stagingPrefix); ok {
			uploads[name] = []string{path.Join(rundir.CheckpointsFolder, e.Name())}
		}
	}
	partial, _ := fs.ReadDir(r.FS(), partialDir)
	for _, e := range partial {
		p := path.Join(partialDir, e.Name())
		if path.Ext(p) != ".json" {
			continue
		}
		var m Descriptor
		if text, err := r.ReadFile(p); err == nil && json.Unmarshal(text, &m) == nil && CheckpointOf(m.Path) != "" {
			name := CheckpointOf(m.Path)
			uploads[name] = append(uploads[name], partialPath(m.Path), p)
		}
	}
	return uploads
}

// ListStalledCheckpoints names the incomplete checkpoints of a run that have received nothing since a time.
func (s *Store) ListStalledCheckpoints(directory string, since time.Time) (names []string) {
	r, err := s.openRunRoot(directory, false)
	if err != nil {
		return nil
	}
	defer r.Close()
	isRecent := func(p string) bool {
		info, err := r.Stat(p)
		return err == nil && info.ModTime().After(since)
	}
	for name, paths := range listCheckpointUploads(r) {
		if !slices.ContainsFunc(paths, isRecent) {
			names = append(names, name)
		}
	}
	return names
}

// RemoveRun removes a run directory, if it exists, except for its UserFiles.
func (s *Store) RemoveRun(directory string) error {
	if err := CheckElement(directory); err != nil {
		return err
	}
	if err := s.Guard(directory, false); err != nil {
		return err
	}
	return run.RemoveCreated(path.Join(s.dir, directory))
}

// maxUserFiles limits the size of a reply.
const maxUserFiles = 1000

// UserFiles returns the first entries that RemoveRun would keep, as valid UTF-8.
func (s *Store) UserFiles(directory string) (names []string) {
	if CheckElement(directory) != nil {
		return nil
	}
	all, _ := run.UserFiles(path.Join(s.dir, directory)) // RemoveRun deletes nothing of a run that it cannot list
	for _, name := range all[:min(len(all), maxUserFiles)] {
		names = append(names, strings.ToValidUTF8(name, "?"))
	}
	return names
}

// List returns the paths of a run's files other than checkpoints; see rundir.List.
func (s *Store) List(directory string) ([]string, error) {
	r, err := s.openRunRoot(directory, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer r.Close()
	all, err := rundir.List(r.FS())
	return slices.DeleteFunc(all, func(p string) bool { return CheckPath(p) != nil }), err
}
