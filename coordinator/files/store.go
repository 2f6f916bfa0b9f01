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
	"strings"
	"sync"

	"mp/checkpoint"
	"mp/internal/atomicfile"
	"mp/internal/transfer"
)

// Names in a run's directory while something is incomplete; they begin with a dot.
const (
	arrivingDir  = ".arriving"  // parts of files
	stagePrefix  = ".arriving-" // checkpoints/.arriving-NAME: a checkpoint whose manifest is missing
	doomedPrefix = ".removing-" // checkpoints/.removing-NAME: a checkpoint that is being removed
)

// These files hold the name of a checkpoint.
const (
	LatestPointer = checkpoint.CheckpointsFolder + "/" + checkpoint.LatestFile
	BestPointer   = checkpoint.CheckpointsFolder + "/" + checkpoint.BestFile
)

// Bounds of what a run may bring.
const (
	MaxFileBytes    = 4 << 40 // a pack of a large dataset
	MaxPointerBytes = 256
	MaxFilesPerJob  = 2000
)

var (
	ErrBadName = errors.New("invalid run file name")
	ErrTaken   = errors.New("the checkpoint is already complete and cannot be replaced")
	ErrOffset  = errors.New("the chunk's offset does not match the bytes received")
)

// Store is the directories of runs of one node. Files appear in them whole and durable, or not at all. Its methods may be
// called from any goroutine; two uploads of one file exclude each other.
type Store struct {
	dir  string
	Sync func(*os.File) error // replaced in tests: a disk that fails
	// Guard is called before a run directory is used; write says whether files are about to be added. Its error is returned.
	Guard func(directory string, write bool) error

	mu   sync.Mutex
	busy map[string]bool // directory/path of uploads under way
}

func New(dir string) *Store {
	return &Store{dir: dir, Sync: (*os.File).Sync, Guard: func(string, bool) error { return nil }, busy: map[string]bool{}}
}

// CheckElement refuses what is not one plain name of a file or directory.
func CheckElement(e string) error {
	bad := e == "" || e[0] == '.' || len(e) > 200
	for _, r := range e {
		bad = bad || r < ' ' || r == 0x7f || r == '/' || r == '\\' || r == '\ufffd'
	}
	if bad {
		return fmt.Errorf("%q: %w", e, ErrBadName)
	}
	return nil
}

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
	if len(elements) != 3 || elements[0] != checkpoint.CheckpointsFolder {
		return ""
	}
	return elements[1]
}

// ManifestOf returns the path of a checkpoint's manifest, which arrives last and makes the checkpoint complete.
func ManifestOf(name string) string {
	return path.Join(checkpoint.CheckpointsFolder, name, checkpoint.ManifestFile)
}

// IsInput says whether a path is of something that came with the job.
func IsInput(p string) bool { return strings.HasPrefix(p, checkpoint.InputsFolder+"/") || IsDataset(p) }

// IsManifest says whether a path is the manifest of a checkpoint.
func IsManifest(p string) bool {
	name := CheckpointOf(p)
	return name != "" && p == ManifestOf(name)
}

// staged is where a file lies while its checkpoint is not whole.
func staged(p string) string {
	if name := CheckpointOf(p); name != "" {
		return path.Join(checkpoint.CheckpointsFolder, stagePrefix+name, path.Base(p))
	}
	return p
}

// root opens the directory of a run; nothing that is done through it leads out of it.
func (s *Store) root(directory string, create bool) (*os.Root, error) {
	if err := CheckElement(directory); err != nil {
		return nil, err
	}
	if err := s.Guard(directory, create); err != nil {
		return nil, err
	}
	return s.openRoot(directory, create)
}

func (s *Store) openRoot(directory string, create bool) (*os.Root, error) {
	runs, err := os.OpenRoot(s.dir)
	if err != nil {
		return nil, err
	}
	defer runs.Close()
	if create {
		if err := runs.Mkdir(directory, 0o755); err == nil {
			if err := s.durable(runs).SyncDir("."); err != nil {
				return nil, err
			}
		} else if !errors.Is(err, fs.ErrExist) {
			return nil, err
		}
	}
	return runs.OpenRoot(directory)
}

func (s *Store) durable(r *os.Root) atomicfile.Dir { return atomicfile.Dir{Root: r, Sync: s.Sync} }

// Open returns a whole file, and its size.
func (s *Store) Open(directory, p string) (*os.File, int64, error) {
	if err := CheckPath(p); err != nil {
		return nil, 0, err
	}
	r, err := s.rootOf(directory, p, false)
	if err != nil {
		return nil, 0, err
	}
	defer r.Close()
	f, err := r.Open(p)
	if errors.Is(err, fs.ErrNotExist) && staged(p) != p {
		f, err = r.Open(staged(p))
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

// Digest returns the size and SHA-256 of a whole file.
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

// CompleteCheckpoint says whether a checkpoint lies there complete.
func (s *Store) CompleteCheckpoint(directory, name string) bool {
	f, _, err := s.Open(directory, ManifestOf(name))
	if err != nil {
		return false
	}
	defer f.Close()
	// Staged files open too: the manifest is staged for an instant before its checkpoint is renamed.
	return !strings.Contains(f.Name(), stagePrefix)
}

// Mark is what is known of a file before it is whole.
type Mark struct {
	Path   string `json:"path"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"`
}

func partName(p string) string {
	h := sha256.Sum256([]byte(p))
	return path.Join(arrivingDir, hex.EncodeToString(h[:12]))
}

// Partial returns what has arrived of a file that is not whole; the zero mark when nothing has.
func (s *Store) Partial(directory, p string) (m Mark, have int64) {
	if CheckPath(p) != nil {
		return Mark{}, 0
	}
	r, err := s.rootOf(directory, p, false)
	if err != nil {
		return Mark{}, 0
	}
	defer r.Close()
	text, err := r.ReadFile(partName(p) + ".json")
	if err != nil || json.Unmarshal(text, &m) != nil || m.Path != p {
		return Mark{}, 0
	}
	info, err := r.Stat(partName(p))
	if err != nil {
		return Mark{}, 0
	}
	return m, info.Size()
}

// RemoveCheckpoint removes a checkpoint, whole or not.
func (s *Store) RemoveCheckpoint(directory, name string) error {
	if err := CheckElement(name); err != nil {
		return err
	}
	r, err := s.root(directory, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer r.Close()
	// Renamed first, so that a crash in the middle of the removal leaves nothing that looks like a checkpoint.
	doomed := path.Join(checkpoint.CheckpointsFolder, doomedPrefix+name)
	if err := r.RemoveAll(doomed); err != nil {
		return err
	}
	if err := r.Rename(path.Join(checkpoint.CheckpointsFolder, name), doomed); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := r.RemoveAll(doomed); err != nil {
		return err
	}
	return r.RemoveAll(path.Join(checkpoint.CheckpointsFolder, stagePrefix+name))
}

// RemoveRun removes a run's directory, if there is one.
func (s *Store) RemoveRun(directory string) error {
	if err := CheckElement(directory); err != nil {
		return err
	}
	if err := s.Guard(directory, false); err != nil {
		return err
	}
	// Renamed first, so that a crash leaves nothing that looks like a run.
	doomed := path.Join(s.dir, doomedPrefix+directory)
	if err := os.RemoveAll(doomed); err != nil {
		return err
	}
	if err := os.Rename(path.Join(s.dir, directory), doomed); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.RemoveAll(doomed)
}

// List returns the paths of the whole files of a run, in order.
func (s *Store) List(directory string) ([]string, error) {
	r, err := s.root(directory, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer r.Close()
	var all []string
	err = fs.WalkDir(r.FS(), ".", func(p string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case p != "." && strings.HasPrefix(d.Name(), "."):
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		case d.Type().IsRegular() && CheckPath(p) == nil:
			if len(all) >= MaxFilesPerJob {
				return fs.SkipAll
			}
			all = append(all, p)
		}
		return nil
	})
	return all, err
}
