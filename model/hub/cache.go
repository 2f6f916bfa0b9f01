package hub

import (
	"cmp"
	"context"
	"crypto/sha256"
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
//	blobs/ETAG             a file's content, or a link into the store of all repositories, which is named by Xet hash
//	snapshots/COMMIT/NAME  a link to a blob
//	refs/REVISION          a commit hash
//	.no_exist/COMMIT/NAME  an empty marker: the hub confirmed that there is no such file
//
// Nothing shows which program wrote an entry, so mp only adds to that cache. Whatever would change it goes to a cache
// of mp's own, with the same layout.

// ownCacheFolder is mp's own cache, in Client.Converted.
const ownCacheFolder = "downloads"

// errDamaged is returned for a file of the shared cache that only a change could repair.
var errDamaged = errors.New("seems damaged")

const lockPollInterval = 200 * time.Millisecond

// withOwnCache returns the same commit of r in mp's own cache.
func (r *repo) withOwnCache() *repo {
	own := &repo{Client: r.Client, name: r.name, revision: r.revision, commit: r.commit, isOwn: true}
	own.Cache = filepath.Join(r.Converted, ownCacheFolder)
	own.dir = filepath.Join(own.Cache, filepath.Base(r.dir))
	return own
}

func (r *repo) refPath() string { return filepath.Join(r.dir, "refs", r.revision) }

// newerRefPath returns the file in mp's own cache for the commit that has superseded the one in refPath.
func (r *repo) newerRefPath() string {
	key := sha256.Sum256([]byte(r.revision + " " + readCommit(r.refPath())))
	return filepath.Join(r.withOwnCache().dir, "newer-refs", fmt.Sprintf("%.8x", key))
}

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
	return cmp.Or(readCommit(r.newerRefPath()), readCommit(r.refPath()))
}

func readCommit(path string) string {
	text, _ := os.ReadFile(path)
	if commit := strings.TrimSpace(string(text)); isHex(commit, 40) {
		return commit
	}
	return ""
}

// pin makes later requests use commit, and records it as the revision's. Moving an existing ref would make other
// programs look offline for files that only the earlier commit has in the cache.
func (r *repo) pin(commit string) {
	if r.cachedCommit() != commit {
		path := r.refPath()
		if fspath.Exists(path) {
			path = r.newerRefPath()
		}
		_ = writeFile(path, commit) // best effort: the cache may be read-only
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

	if isDangling(path) {
		if err := r.discard(path); err != nil {
			return err
		}
	}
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

// checkCached reports whether a snapshot's file or a blob is in the cache. It discards weights whose SHA-256 differs
// from their ETag. Small files are not checked, because users edit them.
func (r *repo) checkCached(path string) (bool, error) {
	blob := path
	if target, err := os.Readlink(path); err == nil && filepath.Dir(path) != r.blobPath("") {
		blob = filepath.Join(filepath.Dir(path), target)
	}
	if filepath.Dir(blob) != r.blobPath("") {
		return fspath.Exists(path), nil
	}
	if isDangling(blob) {
		return false, r.discard(blob)
	}

	etag := filepath.Base(blob)
	if !fspath.Exists(path) || !isHex(etag, 64) {
		return fspath.Exists(path), nil
	}
	if _, sum, err := transfer.SumFile(context.Background(), path); err != nil || sum == etag {
		return true, nil // a read error is reported when the file is loaded
	}
	return false, r.discard(blob)
}

// discard deletes a damaged file from mp's own cache. For the shared one it returns errDamaged.
func (r *repo) discard(path string) error {
	if !r.isOwn {
		return fmt.Errorf("%s %w", path, errDamaged)
	}
	r.Note("discarding a damaged file in the model cache: " + path)
	_ = os.Remove(path) // another process may have done so
	return nil
}

func isDangling(path string) bool {
	_, err := os.Lstat(path)
	return err == nil && !fspath.Exists(path)
}

func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return err
	}
	return atomicfile.Write(path, []byte(content), perm.File)
}
