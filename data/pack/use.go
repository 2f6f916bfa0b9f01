package pack

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/glob"
	"mp/internal/perm"
)

// The file .mp-use.NAME has the hash of the current pack NAME.pack, and one of these states. In any other case a run may have used it.
const (
	usePrefix   = ".mp-use."
	stateUnused = "unused"
	stateUsed   = "used"
)

// ClaimPrefix starts the name of a file beside the packs that records an unfinished run. The ShortHash of a pack follows.
const ClaimPrefix = ".mp-claim."

// maxCopiedBytes limits the unused packs that other users can read, because MarkUsed may have to copy them.
const maxCopiedBytes = 1 << 30

func locateUse(path string) string {
	return filepath.Join(filepath.Dir(path), usePrefix+strings.TrimSuffix(filepath.Base(path), ".pack"))
}

func formatUse(hash [sha256.Size]byte, state string) string {
	return fmt.Sprintf("%x %s\n", hash, state)
}

func writeUse(path string, hash [sha256.Size]byte, state string) error {
	return replaceCompanion(path, locateUse(path), func(w io.Writer) error {
		_, err := io.WriteString(w, formatUse(hash, state))
		return err
	})
}

func hasUse(path string, hash [sha256.Size]byte, state string) bool {
	text, _ := bounded.ReadFile(locateUse(path), packPage) // most packs of other versions have none
	return string(text) == formatUse(hash, state)
}

// isKnownUnused reports whether no run has used the pack at path.
func isKnownUnused(path string) bool {
	info, err := ReadInfo(path)
	return err == nil && hasUse(path, info.Hash, stateUnused) && !mayHaveRuns(path, info.Hash)
}

// mayHaveRuns looks for traces of runs, including those of releases that record no use.
func mayHaveRuns(path string, hash [sha256.Size]byte) bool {
	folder := filepath.Dir(path)
	claims, err := glob.In(folder, ClaimPrefix+shortenHash(hash)+".*")
	return err != nil || len(claims) > 0 || fspath.Exists(filepath.Join(folder, ReleasedFolder))
}

// isFirstOfItsKind reports whether the finished file next, with a hash, has images that were never packed at path.
func isFirstOfItsKind(path string, next *os.File, hash [sha256.Size]byte) bool {
	current, _ := ReadInfo(path) // usually another pack or none
	wasPacked := current.Hash == hash || readManifest(path, hash).createdAt != 0 || fspath.Exists(locateReplaced(path, hash))
	if wasPacked || hasUse(path, hash, stateUsed) {
		return false
	}
	info, err := next.Stat()
	return err == nil && (info.Size() <= maxCopiedBytes || info.Mode().Perm()&^perm.PrivateFile == 0)
}

// recordBuild records the use of the new pack at path.
func recordBuild(path string, hash [sha256.Size]byte, isFirst bool) {
	if isFirst {
		_ = writeUse(path, hash, stateUnused) // without it, the pack is kept
	} else if !hasUse(path, hash, stateUnused) && !hasUse(path, hash, stateUsed) {
		os.Remove(locateUse(path))
	}
}

// MarkUsed keeps the pack's images from being deleted when it is replaced. If that cannot be recorded beside the pack,
// it copies the pack to the folder fallback.
func (p *Pack) MarkUsed(fallback string) error {
	_ = p.saveOutline() // the folder may be read-only
	if IsReplaced(p.path) || !p.mayBeDeleted() {
		return nil
	}
	if p.recordUse() == nil {
		return nil
	}
	if err := p.keepCopy(fallback); err != nil {
		return fmt.Errorf("keep the images of %s for the run: %w", p.path, err)
	}
	return nil
}

// mayBeDeleted reads the state first, because a writer changes it only after it has replaced the pack.
func (p *Pack) mayBeDeleted() bool {
	return isForbidden(locateUse(p.path)) || hasUse(p.path, p.h.hash, stateUnused) || !p.IsAtPath()
}

func (p *Pack) recordUse() error {
	folder := filepath.Dir(p.path)
	unlock, err := lockFolder(folder)
	if err != nil {
		return err
	}
	defer unlock()

	if current, err := ReadInfo(p.path); err != nil || current.Hash != p.h.hash {
		return p.keepCopy(folder)
	}
	if writeUse(p.path, p.h.hash, stateUsed) == nil {
		return nil
	}
	return os.Remove(locateUse(p.path)) // possible on a full disk
}

// keepCopy stores the pack in folder as a replaced one, unless it is there.
func (p *Pack) keepCopy(folder string) error {
	kept := locateReplaced(filepath.Join(folder, filepath.Base(p.path)), p.h.hash)
	if _, err := ReadInfo(kept); err == nil {
		return nil
	}
	if err := os.MkdirAll(folder, perm.Dir); err != nil {
		return err
	}

	fill := func(w io.Writer) error {
		_, err := io.Copy(w, io.NewSectionReader(p.file, 0, p.Size()))
		return err
	}
	var err error
	if folder == filepath.Dir(p.path) {
		err = replaceCompanion(fmt.Sprintf("/proc/self/fd/%d", p.file.Fd()), kept, fill) // p.path may be another pack by now
	} else {
		err = atomicfile.Replace(kept, perm.PrivateFile, fill) // the folders above the pack may have protected it
	}
	if err == nil && p.Len() <= maxDeltaImages {
		_ = p.listVersion().writeManifest(kept) // a pack works without it
	}
	return err
}
