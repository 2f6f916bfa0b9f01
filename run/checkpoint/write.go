package checkpoint

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"mp/internal/atomicfile"
	"mp/internal/perm"
)

// Name prefixes of entries that are being written or removed. Prune deletes those that a killed
// process left behind.
const (
	temporaryPrefix = atomicfile.TempPrefix
	removingPrefix  = ".removing-"
)

// Write atomically stores s as the directory dir/name and returns its path. On success, all data is
// durable. After an error or a crash, no partial checkpoint is visible. An existing name is never
// replaced; name-2, name-3 and so on are used instead.
//
// Write does not update the pointers; call SetLatest or SetBest. Only one process at a time may
// write to dir.
func Write(dir, name string, s *State) (path string, err error) {
	return writeWith(createFile, dir, name, s)
}

// writableFile is the subset of *os.File that Write uses. Tests substitute a full disk.
type writableFile interface {
	io.WriteCloser
	Sync() error
}

type createFunc func(path string) (writableFile, error)

func createFile(path string) (writableFile, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, perm.File)
}

// writeWith is Write with the function that creates the files.
func writeWith(create createFunc, dir, name string, s *State) (path string, err error) {
	defer func() {
		if err != nil {
			path = ""
			err = fmt.Errorf("write checkpoint %s: %w", filepath.Join(dir, name), err)
		}
	}()

	if !isValidName(name) {
		return "", malformed("invalid checkpoint name %q", name)
	}
	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return "", err
	}

	temporary, err := perm.MkdirTemp(dir, temporaryPrefix)
	if err != nil {
		return "", err
	}
	defer func() {
		if err != nil {
			os.RemoveAll(temporary)
		}
	}()

	m := manifest{
		Version: manifestVersion,
		Serial:  max(nextSerial(dir), s.Meta.Step),
		Meta:    s.Meta,
		Digest:  Digest(s.Model),
		Files:   map[string]fileChecksum{},
	}

	files := map[string][]Tensor{modelName: s.Model}
	if len(s.Optimizer) > 0 {
		files[optimizerName] = s.Optimizer
	}
	for name, tensors := range files {
		metadata := map[string]string{"format": "pt"}
		if name == modelName {
			if metadata, err = s.Meta.describeModel(); err != nil {
				return "", err
			}
		}
		m.Files[name], err = writeFile(create, filepath.Join(temporary, name), func(w io.Writer) error { return encodeSafetensors(w, tensors, metadata) })
		if err != nil {
			return "", err
		}
	}

	text, err := m.encode()
	if err != nil {
		return "", err
	}
	_, err = writeFile(create, filepath.Join(temporary, ManifestFile), func(w io.Writer) error {
		_, err := w.Write(text)
		return err
	})
	if err != nil {
		return "", err
	}

	if err := atomicfile.SyncDir(temporary); err != nil {
		return "", err
	}
	path = unusedPath(dir, name)
	if err := os.Rename(temporary, path); err != nil {
		return "", err
	}
	if err := atomicfile.SyncDir(dir); err != nil {
		os.RemoveAll(path)
		return "", err
	}
	return path, nil
}

// writeFile creates path, calls fill to write its content, syncs it, and returns its size and
// checksum. After an error, the caller must remove the partial file.
func writeFile(create createFunc, path string, fill func(io.Writer) error) (checksum fileChecksum, err error) {
	f, err := create(path)
	if err != nil {
		return fileChecksum{}, err
	}

	sum := sha256.New()
	out := &countingWriter{w: io.MultiWriter(f, sum)}
	buffered := bufio.NewWriterSize(out, 1<<20)
	err = fill(buffered)
	if err == nil {
		err = buffered.Flush()
	}
	if err == nil {
		err = f.Sync()
	}

	if err = cmp.Or(err, f.Close()); err != nil {
		return fileChecksum{}, err
	}
	return fileChecksum{out.n, hex.EncodeToString(sum.Sum(nil))}, nil
}

type countingWriter struct {
	w io.Writer
	n int64
}

func (c *countingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p)
	c.n += int64(n)
	return n, err
}

// isValidName reports whether name is a single path element that cannot be confused with a pointer
// file or a temporary entry.
func isValidName(name string) bool {
	if name == "" || len(name) >= 200 {
		return false
	}
	reserved := strings.HasPrefix(name, ".") || name == LatestFile || name == BestFile
	return !reserved && !strings.ContainsAny(name, "/\\\n\x00")
}

// unusedPath returns the first of dir/name, dir/name-2, dir/name-3, ... that does not exist.
func unusedPath(dir, name string) string {
	path := filepath.Join(dir, name)
	for i := 2; ; i++ {
		if _, err := os.Lstat(path); err != nil {
			return path
		}
		path = filepath.Join(dir, fmt.Sprintf("%s-%d", name, i))
	}
}
