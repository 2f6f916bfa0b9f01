package checkpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/internal/atomicfile"
	"mp/internal/perm"
)

// Store is an object store with slash-separated keys, for off-machine copies of checkpoints.
// NewFolder implements it on a file system and package s3 on S3-compatible storage. Methods are
// safe for concurrent use. They block until they succeed, the store returns an error, or ctx is
// done.
type Store interface {
	// Put stores size bytes (at least one) under key, atomically and durably: readers see the old
	// object or the complete new one, even if the writer is killed.
	Put(ctx context.Context, key string, from io.Reader, size int64) error
	// Get opens the object at key; the caller must close it. The error matches fs.ErrNotExist if
	// there is none.
	Get(ctx context.Context, key string) (io.ReadCloser, error)
	// List returns all keys with the prefix dir+"/", sorted.
	List(ctx context.Context, dir string) ([]string, error)
	// ListSizes returns the size in bytes of each object that List returns, by key.
	ListSizes(ctx context.Context, dir string) (map[string]int64, error)
	// Remove deletes the object at key. A missing object is not an error.
	Remove(ctx context.Context, key string) error
	// RemoveIncomplete deletes the incomplete uploads that killed writers left under dir. No upload to dir may
	// be in progress.
	RemoveIncomplete(ctx context.Context, dir string) error
}

// folderStore is a Store on a file system. Keys are paths relative to dir.
type folderStore struct{ dir string }

// NewFolder returns a Store backed by dir, which is created on the first Put.
func NewFolder(dir string) Store { return folderStore{dir} }

func (f folderStore) path(key string) (string, error) {
	if !filepath.IsLocal(key) {
		return "", fmt.Errorf("key %q is outside %s", key, f.dir)
	}
	return filepath.Join(f.dir, key), nil
}

func (f folderStore) Put(ctx context.Context, key string, from io.Reader, size int64) error {
	path, err := f.path(key)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return err
	}

	err = atomicfile.Replace(path, perm.File, func(w io.Writer) error {
		n, err := io.Copy(w, contextReader{ctx, from})
		if err == nil && n != size {
			err = fmt.Errorf("received %d bytes, expected %d", n, size)
		}
		return err
	})

	for dir := filepath.Dir(path); err == nil && dir != filepath.Clean(f.dir); { // make newly created directories durable
		dir = filepath.Dir(dir)
		err = atomicfile.SyncDir(dir)
	}
	return err
}

// contextReader fails once ctx is done. It stores ctx because Read has no context parameter.
type contextReader struct {
	ctx context.Context
	io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.Reader.Read(p)
}

func (f folderStore) Get(_ context.Context, key string) (io.ReadCloser, error) {
	path, err := f.path(key)
	if err != nil {
		return nil, err
	}
	file, _, err := openRegular(path)
	return file, err
}

func (f folderStore) List(ctx context.Context, dir string) ([]string, error) {
	sizes, err := f.ListSizes(ctx, dir)
	return slices.Sorted(maps.Keys(sizes)), err
}

func (f folderStore) ListSizes(ctx context.Context, dir string) (map[string]int64, error) {
	sizes := map[string]int64{}
	err := f.walkFiles(ctx, dir, func(path, name string) error {
		if strings.HasPrefix(name, ".") {
			return nil
		}
		info, err := os.Stat(path)
		if errors.Is(err, fs.ErrNotExist) { // removed meanwhile
			return nil
		} else if err != nil {
			return err
		}

		key, err := filepath.Rel(f.dir, path)
		sizes[filepath.ToSlash(key)] = info.Size()
		return err
	})
	return sizes, err
}

func (f folderStore) Remove(_ context.Context, key string) error {
	path, err := f.path(key)
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	// remove parent directories that became empty
	for path = filepath.Dir(path); path != filepath.Clean(f.dir) && os.Remove(path) == nil; {
		path = filepath.Dir(path)
	}
	return nil
}

func (f folderStore) RemoveIncomplete(ctx context.Context, dir string) error {
	return f.walkFiles(ctx, dir, func(path, name string) error {
		if strings.HasPrefix(name, temporaryPrefix) {
			return os.Remove(path)
		}
		return nil
	})
}

// walkFiles calls fn for each regular file under dir, in lexical order.
func (f folderStore) walkFiles(ctx context.Context, dir string, fn func(path, name string) error) error {
	root, err := f.path(dir)
	if err != nil {
		return err
	}
	return filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case ctx.Err() != nil:
			return ctx.Err()
		case d.Type().IsRegular():
			return fn(path, d.Name())
		}
		return nil
	})
}
