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
	"mp/internal/outputs"
	"mp/internal/rundir"
)

// folder is the result of scanning one folder. Names are sorted bytewise, as in torchvision's
// ImageFolder.
type folder struct {
	name      string // base name; the full path for the top folder
	images    []string
	textFiles []string
	archives  []string
	folders   []*folder
	total     int // number of images in and below the folder
	first     int // index of the first of those images in the list of all images; set by appendEntries

	groupsByLetter bool // its subfolders only group the class folders; set by markLetterFolders
}

// skippedFiles counts the files of one kind that are not part of the dataset.
type skippedFiles struct {
	files   int
	example string // the first by name
}

func (l *skippedFiles) add(name string) {
	if l.files++; l.example == "" || name < l.example {
		l.example = name
	}
}

// tree is the result of a recursive scan.
type tree struct {
	top     *folder
	skipped [numFileKinds]skippedFiles

	splitFiles []string // the first few skipped files that may assign splits
}

// scanner reads the folders of a tree concurrently, because disks handle parallel requests faster.
type scanner struct {
	g           errgroup.Group
	top         string
	includeHEIF bool // count HEIC and AVIF files as images
	mu          sync.Mutex
	skipped     [numFileKinds]skippedFiles
	splitFiles  []string
}

// scanTree lists a folder recursively, following symbolic links. It does not stat regular files, so
// a million files take about a second. Errors match ErrData, except for ctx's.
func scanTree(ctx context.Context, dir string) (*tree, error) {
	return (&scanner{top: dir}).scan(ctx)
}

// ListImages returns the sorted relative paths of all images below dir, including unsupported HEIC
// and AVIF files. Errors match ErrData, except for ctx's.
func ListImages(ctx context.Context, dir string) ([]string, error) {
	t, err := (&scanner{top: dir, includeHEIF: true}).scan(ctx)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range appendEntries(nil, treeNode{t.top, ""}) {
		names = append(names, e.Name)
	}
	slices.Sort(names)
	return names, nil
}

// scan lists s.top recursively.
func (s *scanner) scan(ctx context.Context) (*tree, error) {
	dir := s.top
	s.g.SetLimit(4 * runtime.GOMAXPROCS(0))
	top := &folder{name: dir}
	s.g.Go(func() error { return s.scanFolder(ctx, dir, top) })
	if err := s.g.Wait(); err != nil {
		return nil, err
	}
	top.countImages()
	slices.Sort(s.splitFiles)
	return &tree{top, s.skipped, s.splitFiles[:min(len(s.splitFiles), maxListedNames)]}, nil
}

// countImages sets the image totals of f and its subfolders, and returns that of f.
func (f *folder) countImages() int {
	f.total = len(f.images)
	for _, child := range f.folders {
		f.total += child.countImages()
	}
	return f.total
}

// scanFolder fills f from the folder at path, recursively. It skips what mp wrote there: run
// directories, as after `mp train .`, and the results of other commands.
func (s *scanner) scanFolder(ctx context.Context, path string, f *folder) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if rundir.HasTrained(path) {
		return nil
	}
	results := outputs.In(path)
	err := readFolder(path, func(name string, kind byte) error {
		if results[name] {
			return nil
		}
		if kind == unix.DT_LNK || kind == unix.DT_UNKNOWN {
			var err error
			if kind, err = s.resolveLink(path, name); err != nil {
				return err
			}
		}
		if kind == unix.DT_DIR {
			if !isSystemFolder(name) {
				f.folders = append(f.folders, &folder{name: name})
			} else if !outputs.IsInternal(name) {
				s.recordSkipped(systemFile, path, name)
			}
			return nil
		}
		fileType := kindOf(name)
		if kind == unix.DT_LNK {
			fileType = brokenLink
		} else if kind != unix.DT_REG {
			fileType = otherFile
		}
		if fileType == heifFile && s.includeHEIF {
			fileType = imageFile
		}
		switch fileType {
		case imageFile:
			f.images = append(f.images, name)
		case textFile:
			f.textFiles = append(f.textFiles, name)
		case archiveFile:
			f.archives = append(f.archives, name)
		case systemFile:
			if !outputs.IsInternal(name) {
				s.recordSkipped(fileType, path, name)
			}
		case heifFile, otherFile, brokenLink:
			s.recordSkipped(fileType, path, name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	slices.Sort(f.images)
	slices.Sort(f.textFiles)
	slices.Sort(f.archives)
	slices.SortFunc(f.folders, func(a, b *folder) int { return strings.Compare(a.name, b.name) })
	for _, child := range f.folders {
		childPath := filepath.Join(path, child.name)
		if !s.g.TryGo(func() error { return s.scanFolder(ctx, childPath, child) }) {
			if err := s.scanFolder(ctx, childPath, child); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordSkipped counts a skipped file.
func (s *scanner) recordSkipped(kind fileKind, path, name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if kind == otherFile && IsMisnamedImage(name) {
		kind = misnamedImage
	}
	file := relativePath(s.top, filepath.Join(path, name))
	if s.skipped[kind].add(file); kind == otherFile && mayAssignSplits(name) {
		s.splitFiles = append(s.splitFiles, file)
	}
}

// relativePath returns path relative to dir, or unchanged if that is impossible.
func relativePath(dir, path string) string {
	if short, err := filepath.Rel(dir, path); err == nil {
		return short
	}
	return path
}

// resolveLink returns the type of a symbolic link's target. It returns DT_LNK if the link is
// dangling or points to an ancestor folder.
func (s *scanner) resolveLink(path, name string) (kind byte, err error) {
	link := filepath.Join(path, name)
	info, err := os.Stat(link)
	if err != nil {
		return unix.DT_LNK, nil
	}
	if info.Mode().IsRegular() {
		return unix.DT_REG, nil
	}
	if !info.IsDir() {
		return unix.DT_UNKNOWN, nil
	}
	ancestor, err := filepath.Abs(path)
	if err != nil {
		return 0, fmt.Errorf("open dataset: %w", err)
	}
	for {
		ancestorInfo, err := os.Stat(ancestor)
		if err != nil {
			return 0, data.Errorf("open dataset: %w", err)
		}
		if os.SameFile(info, ancestorInfo) {
			return unix.DT_LNK, nil
		}
		if ancestor == filepath.Dir(ancestor) {
			return unix.DT_DIR, nil
		}
		ancestor = filepath.Dir(ancestor)
	}
}

// readFolder calls visit for every entry of a folder, with its d_type: DT_REG, DT_DIR and so on.
func readFolder(path string, visit func(name string, kind byte) error) error {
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
				if err := visit(s, entries[18]); err != nil {
					return err
				}
			}
			entries = entries[size:]
		}
	}
}
