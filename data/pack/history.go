package pack

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"mp/internal/atomicfile"
	"mp/internal/diskfull"
	"mp/internal/fspath"
	"mp/internal/perm"
)

// This file changes the replaced packs of a folder, under its lock. Each change is one atomic rename of a file that
// has been verified, so after a crash or on a full disk a pack only takes more space than necessary.

const (
	lockName = ".mp-lock"
	tempName = ".mp-replacing" // fixed, so that the next writer removes what a killed one left
)

// lockFolder waits for the lock of the packs in folder.
func lockFolder(folder string) (unlock func(), err error) {
	path := filepath.Join(folder, lockName)
	for {
		f, err := perm.OpenLock(path)
		if err != nil {
			return nil, err
		}
		err = unix.Flock(int(f.Fd()), unix.LOCK_EX)
		if err != nil && !errors.Is(err, unix.EINTR) {
			f.Close()
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
		if err == nil && isAtPath(f, path) { // the previous holder removes the file
			return func() {
				os.Remove(path)
				atomicfile.CloseLocked(f)
			}, nil
		}
		atomicfile.CloseLocked(f)
	}
}

func clearTemp(folder string) (path string) {
	path = filepath.Join(folder, tempName)
	os.Remove(path)
	return path
}

// linkFile gives a file the second name to, which it replaces atomically.
func linkFile(from, to string) error {
	if isSameFile(from, to) {
		return nil
	}
	temp := clearTemp(filepath.Dir(to))
	defer os.Remove(temp)
	link := os.Link
	if _, err := os.Readlink(from); err == nil {
		link = os.Symlink
		from = fspath.Resolve(from)
	}
	if err := link(from, temp); err != nil {
		return err
	}
	return atomicfile.Rename(temp, to)
}

// preserveFile moves a file only if it cannot link it, because other processes may be about to open it.
func preserveFile(from, to string) error {
	if linkFile(from, to) == nil {
		return nil
	}
	return atomicfile.Rename(from, to)
}

// keepReplaced preserves the pack at path, which the file next with a hash is about to replace. It returns the pack's new
// path, or "" if there was nothing to keep.
func keepReplaced(path, next string, hash [sha256.Size]byte) (kept string, err error) {
	if err := checkReplaceable(path); err != nil {
		return "", err
	}
	old, err := ReadInfo(path)
	if isUnusable(err) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	if old.Hash == hash && perm.HasReadersOf(next, path) {
		return "", nil
	}

	kept = locateReplaced(path, old.Hash)
	if fspath.Exists(kept) && !perm.HasReadersOf(path, kept) { // a colleague's copy of the same images
		return kept, nil
	}
	if err := preserveFile(manifestPath(path), manifestPath(kept)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	return kept, preserveFile(path, kept)
}

// listDependents returns the deltas whose base is the version of the pack at current with a hash. isComplete is false if
// there may be others, which this user cannot read.
func listDependents(current string, hash [sha256.Size]byte) (paths []string, isComplete bool) {
	isComplete = true
	for _, path := range listMatching(filepath.Dir(current), replacedName) {
		if locateCurrent(path) != filepath.Clean(current) {
			continue
		}
		info, err := ReadInfo(path)
		if err == nil && info.isDelta && info.base == hash {
			paths = append(paths, path)
		}
		isComplete = isComplete && (err == nil || isUnusable(err))
	}
	return paths, isComplete
}

// shrinkReplaced makes the versions before the new pack at path share its images. replaced is the result of keepReplaced,
// and is deleted if isUnused is set. Whatever cannot be shrunk stays as it is.
func shrinkReplaced(ctx context.Context, path, replaced string, isUnused bool) {
	current, err := ReadInfo(path)
	if err != nil {
		return
	}
	if twin := locateReplaced(path, current.Hash); fspath.Exists(twin) { // an edit was undone, or the pack was built again
		if !perm.HasReadersOf(path, twin) {
			return
		}
		if anchorPack(current) != nil && removeFiles(twin) != nil {
			return // as a base, a delta could close a cycle
		}
	}
	defer releaseAnchor(current)

	for _, earlier := range listMatching(filepath.Dir(path), replacedName) {
		info, err := ReadInfo(earlier)
		if err != nil || info.isDelta || info.Hash == current.Hash || locateCurrent(earlier) != filepath.Clean(path) {
			continue
		}
		dependents, isComplete := listDependents(path, info.Hash)
		isRemovable := earlier == replaced && isUnused && isComplete
		keepsBase := func(dependent string) bool { return shareImages(ctx, dependent, current) != nil }
		switch {
		case isRemovable && !slices.ContainsFunc(dependents, keepsBase):
			_ = removeFiles(earlier)
		case earlier == replaced || len(dependents) > 0:
			_ = shareImages(ctx, earlier, current)
		}
	}
}

// anchorPack gives a current pack its later name too, so that its dependents survive if a user or an earlier release deletes it.
// Overwriting it changes both names, so they also need its outline.
func anchorPack(p Info) error {
	if IsReplaced(p.Path) {
		return nil
	}
	base, err := Open(p.Path)
	if err != nil {
		return err
	}
	defer base.Close()
	if err := base.saveOutline(); err != nil {
		return err
	}

	anchor := locateReplaced(p.Path, p.Hash)
	if err := linkFile(p.Path, anchor); err != nil {
		return err
	}
	_ = linkFile(manifestPath(p.Path), manifestPath(anchor)) // a pack works without it
	return nil
}

// releaseAnchor reverses anchorPack if the pack has no dependents.
func releaseAnchor(p Info) {
	anchor := locateReplaced(p.Path, p.Hash)
	dependents, isComplete := listDependents(p.Path, p.Hash)
	if isComplete && len(dependents) == 0 && isSameFile(anchor, p.Path) {
		_ = removeFiles(anchor)
	}
}

// repairAnchors corrects what copying has done to the anchors in folder: one may have become a file of its own, or have been
// overwritten with the current pack.
func repairAnchors(folder string) {
	if !slices.ContainsFunc(listMatching(folder, replacedName), isBrokenAnchor) {
		return
	}
	unlock, err := lockFolder(folder)
	if err != nil {
		return
	}
	defer unlock()

	for _, path := range listMatching(folder, replacedName) {
		current := locateCurrent(path)
		if !isBrokenAnchor(path) {
			continue
		}
		if isSameFile(path, current) {
			_ = removeFiles(path)
		} else if v, err := loadVerified(context.Background(), current); err == nil {
			_ = anchorPack(Info{Path: current, Hash: v.h.hash}) // otherwise the copy stays
			v.close()
		}
	}
}

func isBrokenAnchor(path string) bool {
	current := locateCurrent(path)
	info, err := ReadInfo(current)
	if err != nil || info.isDelta {
		return false
	}
	if path != locateReplaced(current, info.Hash) {
		return isSameFile(path, current)
	}
	return !isSameFile(path, current) && perm.HasReadersOf(current, path)
}

var errNotShared = errors.New("the packs cannot share their images")

// shareImages replaces the pack or delta at path by a delta of base, which must not depend on it.
func shareImages(ctx context.Context, path string, base Info) error {
	info, err := ReadInfo(path)
	if err != nil {
		return err
	}
	_, notLinkErr := os.Readlink(path)
	if notLinkErr == nil || max(info.Images, base.Images) > maxDeltaImages || !perm.HasReadersOf(base.Path, path) {
		return errNotShared
	}

	v, err := loadVersion(path)
	if err != nil {
		return err
	}
	defer v.close()
	baseVersion, err := loadVersion(base.Path)
	if err != nil {
		return err
	}
	defer baseVersion.close()

	matches := matchRecords(v, baseVersion)
	if !info.isDelta && !slices.ContainsFunc(matches, func(j int) bool { return j >= 0 }) {
		return errNotShared
	}

	_ = anchorPack(base) // without hard links, the base is found under its current name
	if isExposed(base.Path) && !fspath.Exists(locateOutline(base.Path, base.Hash)) {
		return errNotShared
	}
	err = rewriteFile(path, func(f *os.File) error {
		if err := writeDelta(f, v, baseVersion, matches); err != nil {
			return err
		}
		raw, err := v.mapFile(f)
		if err != nil {
			return err
		}
		written, err := applyDelta(raw, baseVersion)
		if err != nil {
			return err
		}
		return written.checkHash(ctx)
	})
	if err == nil {
		removeManifest(path)
	}
	return err
}

// expandDelta replaces the delta at path by its complete pack.
func expandDelta(ctx context.Context, path string) error {
	v, err := loadVerified(ctx, path)
	if err != nil {
		return err
	}
	defer v.close()
	if err := rewriteFile(path, v.writePack); err != nil {
		return err
	}
	_ = v.writeManifest(path) // a pack works without it
	return nil
}

// rewriteFile atomically replaces a file by one with the same readers.
func rewriteFile(path string, fill func(*os.File) error) error {
	return writeFileLike(path, path, fill)
}

// writeFileLike atomically writes a file with the readers of the file model.
func writeFileLike(path, model string, fill func(*os.File) error) error {
	f, err := os.OpenFile(clearTemp(filepath.Dir(path)), os.O_RDWR|os.O_CREATE|os.O_EXCL, perm.PrivateFile)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	defer f.Close()

	if err := perm.CopyAccess(f, model); err != nil {
		return err
	}
	if !perm.HasReadersOf(f.Name(), model) {
		return fmt.Errorf("rewrite %s for its readers: %w", path, fs.ErrPermission)
	}
	if err := fill(f); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return err
	}
	return atomicfile.Rename(f.Name(), path)
}

func removeFiles(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	removeManifest(path)
	return nil
}

// Remove deletes current or replaced packs. The other packs first get the images that they share with these.
// If there is no space for that, it deletes the rest, and returns a *NoSpaceError.
func Remove(ctx context.Context, paths []string) error {
	depths := map[string]int{}
	for _, path := range paths {
		deltas, _, _ := listChain(path)
		depths[path] = len(deltas)
	}
	// Dependents go first, so that no images are moved into a pack that is about to be deleted.
	paths = slices.SortedStableFunc(slices.Values(paths), func(a, b string) int { return depths[b] - depths[a] })
	return removeEach(paths, func(path string) error { return removePack(ctx, path) })
}

// NoSpaceError lists the packs that Remove has kept, because the images that others share with them could not be moved.
type NoSpaceError struct{ Paths []string }

func (e *NoSpaceError) Error() string {
	return fmt.Sprintf("no space to keep the images that other packs share with %q", e.Paths)
}

// removeEach repeats the removals that lack space for as long as others free some.
func removeEach(paths []string, remove func(path string) error) error {
	for len(paths) > 0 {
		var postponed []string
		for _, path := range paths {
			if err := remove(path); diskfull.Is(err) {
				postponed = append(postponed, path)
			} else if err != nil {
				return fmt.Errorf("remove pack %s: %w", path, err)
			}
		}
		if len(postponed) == len(paths) {
			return &NoSpaceError{Paths: postponed}
		}
		paths = postponed
	}
	return nil
}

// listChain returns the deltas from path to a complete pack. If isLost is set, the last one's base is missing or has other content.
func listChain(path string) (deltas []string, base [sha256.Size]byte, isLost bool) {
	for len(deltas) < maxChainLength {
		info, err := ReadInfo(path)
		if err != nil || !info.isDelta {
			break
		}
		deltas = append(deltas, path)
		if path, err = locateBase(path, info.base); err != nil {
			return deltas, info.base, true
		}
	}
	return deltas, base, false
}

// FindLostBase returns the ShortHash of a missing or overwritten pack with which the one at path shares images, or "".
func FindLostBase(path string) string {
	if _, base, isLost := listChain(path); isLost {
		return shortenHash(base)
	}
	return ""
}

func removePack(ctx context.Context, path string) error {
	if isInReleasedFolder(path) {
		return removeReleased(path)
	}
	unlock, lockErr := lockFolder(filepath.Dir(path))
	if lockErr == nil {
		defer unlock()
	} else if !diskfull.Is(lockErr) {
		return lockErr
	}
	info, err := ReadInfo(path)
	if err != nil {
		return err
	}

	// If there is no space even for the lock's file, nobody holds it, and deleting must still work.
	current := locateCurrent(path)
	if dependents, _ := listDependents(current, info.Hash); lockErr != nil && len(dependents) > 0 {
		return lockErr
	}

	anchor := locateReplaced(current, info.Hash)
	hasTwin := !IsReplaced(path) && fspath.Exists(anchor) && !isSameFile(anchor, path)
	if !hasTwin {
		if err := releaseDependents(ctx, info); err != nil {
			return err
		}
	}

	if !IsReplaced(path) {
		releaseAnchor(info)
		os.Remove(locateUse(path))
	}
	if err := removeFiles(path); err != nil {
		return err
	}

	removeOutlines(info)
	if remaining, err := ReadInfo(current); err == nil {
		releaseAnchor(remaining)
	}
	return nil
}

// releaseDependents makes the deltas of p independent of it.
func releaseDependents(ctx context.Context, p Info) error {
	dependents, isComplete := listDependents(locateCurrent(p.Path), p.Hash)
	if !isComplete {
		return fmt.Errorf("a replaced pack that you cannot read may share its images: %w", fs.ErrPermission)
	}

	var heir Info // the new base
	if p.isDelta {
		path, _ := locateBase(p.Path, p.base) // without it, expandDelta reports the error
		heir, _ = ReadInfo(path)
	}
	for _, dependent := range dependents {
		if heir.Path != "" && shareImages(ctx, dependent, heir) == nil {
			continue
		}
		if err := expandDelta(ctx, dependent); err != nil {
			return fmt.Errorf("keep the images that it shares with an earlier pack: %w", err)
		}
		heir, _ = ReadInfo(dependent) // expandDelta has just written it
	}
	return nil
}
