package hub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/internal/atomicfile"
	"mp/internal/ctxtime"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/transfer"
)

// The cache is shared with huggingface_hub. A repository's directory holds:
//
//	blobs/ETAG             a file's content
//	snapshots/COMMIT/NAME  a link to a blob
//	refs/REVISION          a commit hash
//	.no_exist/COMMIT/NAME  an empty marker: the hub confirmed that there is no such file

const lockPollInterval = 200 * time.Millisecond

func (r *repo) blobPath(etag string) string { return filepath.Join(r.dir, "blobs", etag) }

func (r *repo) snapshotPath(commit, name string) string {
	return filepath.Join(r.dir, "snapshots", commit, name)
}

func (r *repo) markerPath(commit, name string) string {
	return filepath.Join(r.dir, ".no_exist", commit, name)
}

// cachedCommit returns the pinned commit, or else the one that the cache records for the revision, if any.
func (r *repo) cachedCommit() string {
	if r.commit != "" {
		return r.commit
	}
	text, _ := os.ReadFile(filepath.Join(r.dir, "refs", r.revision))
	if commit := strings.TrimSpace(string(text)); isHex(commit, 40) {
		return commit
	}
	return ""
}

// pin makes later requests use commit, and records it as the revision's.
func (r *repo) pin(commit string) {
	if r.cachedCommit() != commit {
		_ = writeFile(filepath.Join(r.dir, "refs", r.revision), commit) // best effort: the cache may be read-only
	}
	r.commit = commit
}

// prepareCache creates the directory of blobs, and marks the cache for backup programs to skip.
func (r *repo) prepareCache() error {
	if err := os.MkdirAll(r.blobPath(""), perm.Dir); err != nil {
		return fmt.Errorf("%w: %w: set HF_HOME to a writable folder", ErrModel, err)
	}
	if tag := filepath.Join(r.Cache, "CACHEDIR.TAG"); !fspath.Exists(tag) {
		_ = writeFile(tag, "Signature: 8a477f597d28d172789f06886806bc55\n") // best effort; see https://bford.info/cachedir/
	}
	return nil
}

// lockBlob blocks until it has the lock that huggingface_hub takes to download a blob. Without a
// usable lock file it continues, because a download is also locked against other mp processes.
func (r *repo) lockBlob(ctx context.Context, etag string) (unlock func(), err error) {
	path := filepath.Join(r.Cache, ".locks", filepath.Base(r.dir), etag+".lock")
	_ = os.MkdirAll(filepath.Dir(path), perm.Dir) // OpenFile fails if this does
	f, err := perm.OpenLock(path)
	if err != nil {
		return func() {}, nil
	}
	for polls := 0; errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK); polls++ {
		if polls == 0 {
			r.Note("waiting for another program that is downloading " + r.name)
		}
		if err := ctxtime.Sleep(ctx, lockPollInterval); err != nil {
			f.Close()
			return nil, err
		}
	}
	return func() { atomicfile.CloseLocked(f) }, nil
}

// linkBlob makes a blob available at path. Without symbolic links it moves a new blob there, and
// copies one that other snapshots may use.
func (r *repo) linkBlob(blob, path string, isNew bool) error {
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return fmt.Errorf("%w: %w: set HF_HOME to a writable folder", ErrModel, err)
	}
	if fspath.Exists(path) {
		return nil
	}

	_ = os.Remove(path) // a dangling link
	target, _ := filepath.Rel(filepath.Dir(path), blob)
	if !r.NoSymlinks {
		if err := os.Symlink(target, path); err == nil || fspath.Exists(path) {
			return nil
		}
	}
	if isNew {
		return atomicfile.Rename(blob, path)
	}

	from, err := os.Open(blob)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := atomicfile.OpenPart(path)
	if err != nil {
		return err
	}
	if _, err := io.Copy(to, from); err != nil {
		atomicfile.DiscardPart(to)
		return err
	}
	return atomicfile.CommitPart(to, path)
}

// checkCached reports whether a file is in the cache. It deletes weights whose SHA-256 differs
// from their blob's name. Small files are not checked, because users edit them.
func (r *repo) checkCached(path string) bool {
	blob, err := filepath.EvalSymlinks(path)
	if err != nil || !isHex(filepath.Base(blob), 64) {
		return err == nil
	}
	if _, sum, err := transfer.SumFile(context.Background(), blob); err != nil || sum == filepath.Base(blob) {
		return true // a read error is reported when the file is loaded
	}
	r.Note("discarding a damaged file in the model cache: " + blob)
	_ = os.Remove(blob) // if this fails, the download replaces it
	return false
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return err
	}
	return atomicfile.Write(path, []byte(content), perm.File)
}
