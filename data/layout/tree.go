package layout

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"mp/data"
)

// folder is what matters of a folder on the disk. Names are in the order of their bytes, as torchvision's ImageFolder has them.
type folder struct {
	name     string // in the folder above; of the top one its path
	images   []string
	texts    []string
	archives []string
	folders  []*folder
	total    int // images here and below
	first    int // index of the first of them in the finder
}

// leftOut counts the files of a kind that are no part of a data set.
type leftOut struct {
	files   int
	example string // the first by name
}

func (l *leftOut) add(name string) {
	if l.files++; l.example == "" || name < l.example {
		l.example = name
	}
}

// tree is a folder with everything below it.
type tree struct {
	top  *folder
	left [kindsOfFiles]leftOut
}

// scanner reads the folders of a tree, several at a time: a disk answers more quickly when it is asked for more than one thing.
type scanner struct {
	g    errgroup.Group
	top  string
	all  bool // photographs that cannot be read count as images
	mu   sync.Mutex
	left [kindsOfFiles]leftOut
}

// scanTree lists a folder and all below it, through symbolic links too. It asks the system for no file's size or time, so that a
// million files take about a second. Errors are ErrData, or ctx's.
func scanTree(ctx context.Context, dir string) (*tree, error) {
	return (&scanner{top: dir}).scan(ctx)
}

// Pictures lists the pictures in a folder and below it by their paths from there, in the order of these, also those of phones that cannot be
// read here. Errors are ErrData, or ctx's.
func Pictures(ctx context.Context, dir string) ([]string, error) {
	t, err := (&scanner{top: dir, all: true}).scan(ctx)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range appendEntries(nil, place{t.top, ""}) {
		names = append(names, e.Name)
	}
	slices.Sort(names)
	return names, nil
}

func (s *scanner) scan(ctx context.Context) (*tree, error) {
	dir := s.top
	s.g.SetLimit(4 * runtime.GOMAXPROCS(0))
	top := &folder{name: dir}
	s.g.Go(func() error { return s.read(ctx, dir, top) })
	if err := s.g.Wait(); err != nil {
		return nil, err
	}
	top.count()
	return &tree{top, s.left}, nil
}

// count sums up the images of f.
func (f *folder) count() int {
	f.total = len(f.images)
	for _, below := range f.folders {
		f.total += below.count()
	}
	return f.total
}

// read fills f from the folder at path, and what is below it.
func (s *scanner) read(ctx context.Context, path string, f *folder) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	ofRun := 0
	err := readFolder(path, func(name string, kind byte) error {
		if kind == unix.DT_LNK || kind == unix.DT_UNKNOWN {
			var err error
			if kind, err = s.follow(path, name); err != nil {
				return err
			}
		}
		if kind == unix.DT_DIR {
			if !isSystemFolder(name) {
				f.folders = append(f.folders, &folder{name: name})
			} else if !isOwn(name) {
				s.leave(systemFile, path, name)
			}
			return nil
		}
		what := kindOf(name)
		if kind == unix.DT_LNK {
			what = brokenLink
		} else if kind != unix.DT_REG {
			what = otherFile
		}
		if what == phoneFile && s.all {
			what = imageFile
		}
		if name == "job.yaml" || name == "metrics.jsonl" {
			ofRun++
		}
		switch what {
		case imageFile:
			f.images = append(f.images, name)
		case textFile:
			f.texts = append(f.texts, name)
		case archiveFile:
			f.archives = append(f.archives, name)
		case systemFile:
			if !isOwn(name) {
				s.leave(what, path, name)
			}
		case phoneFile, otherFile, brokenLink:
			s.leave(what, path, name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if ofRun == 2 { // a run among the images, as after `mp train .`: its pictures are none of them
		s.leave(runFolder, path, "")
		*f = folder{name: f.name}
		return nil
	}
	slices.Sort(f.images)
	slices.Sort(f.texts)
	slices.Sort(f.archives)
	slices.SortFunc(f.folders, func(a, b *folder) int { return strings.Compare(a.name, b.name) })
	for _, below := range f.folders {
		at := filepath.Join(path, below.name)
		if !s.g.TryGo(func() error { return s.read(ctx, at, below) }) {
			if err := s.read(ctx, at, below); err != nil {
				return err
			}
		}
	}
	return nil
}

// leave counts a file that is left out.
func (s *scanner) leave(kind fileKind, path, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.left[kind].add(inside(s.top, filepath.Join(path, name)))
}

// inside is path as seen from dir.
func inside(dir, path string) string {
	if short, err := filepath.Rel(dir, path); err == nil {
		return short
	}
	return path
}

// follow says what a symbolic link leads to. It returns DT_LNK for a link that is broken or leads to a folder above it.
func (s *scanner) follow(path, name string) (kind byte, err error) {
	at := filepath.Join(path, name)
	info, err := os.Stat(at)
	if err != nil {
		return unix.DT_LNK, nil
	}
	if info.Mode().IsRegular() {
		return unix.DT_REG, nil
	}
	if !info.IsDir() {
		return unix.DT_UNKNOWN, nil
	}
	above, err := filepath.Abs(path)
	if err != nil {
		return 0, fmt.Errorf("open dataset: %w", err)
	}
	for {
		holder, err := os.Stat(above)
		if err != nil {
			return 0, data.Errorf("open dataset: %w", err)
		}
		if os.SameFile(info, holder) {
			return unix.DT_LNK, nil
		}
		if above == filepath.Dir(above) {
			return unix.DT_DIR, nil
		}
		above = filepath.Dir(above)
	}
}

// readFolder calls each for every name in a folder, with its type, DT_REG and so on, as the system has it at hand.
func readFolder(path string, each func(name string, kind byte) error) error {
	d, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) {
		return data.Errorf("open dataset: %w; grant read permission, or move it out of the dataset", err)
	}
	if err != nil {
		return data.Errorf("open dataset: %w", err)
	}
	defer d.Close()
	const header = 19 // of struct linux_dirent64: inode and offset (8 bytes each), size of the entry (2), type (1)
	buf := make([]byte, 64<<10)
	for {
		n, err := unix.ReadDirent(int(d.Fd()), buf)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return fmt.Errorf("read folder %s: %w", path, err)
		}
		if n <= 0 {
			return nil
		}
		for entries := buf[:n]; len(entries) > header; {
			size := binary.NativeEndian.Uint16(entries[16:])
			name := entries[header:size]
			for i, c := range name {
				if c == 0 {
					name = name[:i]
					break
				}
			}
			if s := string(name); s != "." && s != ".." {
				if err := each(s, entries[18]); err != nil {
					return err
				}
			}
			entries = entries[size:]
		}
	}
}
