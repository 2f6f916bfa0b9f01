package pack

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/archive"
	"mp/data/layout"
	"mp/internal/atomicfile"
	"mp/internal/perm"
)

// errForeign is wrapped by the errors of checkReplaceable.
var errForeign = data.Errorf("mp does not replace it")

// checkReplaceable returns an error if a file of the pack at path is the user's own, or another user's that this one cannot read.
func checkReplaceable(path string) error {
	for _, err := range []error{
		checkOwn(path, packMagic), checkOwn(manifestPath(path), manifestMagic), checkOwn(path+".part", packMagic, progressMagic),
	} {
		if err != nil {
			return err
		}
	}
	return nil
}

// checkOwn accepts a file that is missing, or starts with a magic number or with zeros, as after a crash.
func checkOwn(path string, magics ...string) error {
	info, err := os.Stat(path)
	if err != nil {
		return nil // writing reports what matters
	}
	if !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a file, and %w", path, errForeign)
	}

	f, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%s is another user's, and %w", path, errForeign)
	} else if err != nil {
		return nil
	}
	defer f.Close()

	start := make([]byte, packPage)
	n, _ := f.ReadAt(start, 0) // it may be shorter
	isBlank := len(bytes.Trim(start[:n], "\x00")) == 0
	if isBlank || slices.Contains(magics, string(start[:len(packMagic)])) {
		return nil
	}
	return fmt.Errorf("%s is not a pack, and %w", path, errForeign)
}

// isForbidden reports whether this user may not read a file.
func isForbidden(path string) bool { return errors.Is(unix.Access(path, unix.R_OK), fs.ErrPermission) }

// isUnusable reports whether an error of ReadInfo means that the pack is missing or of no use to anyone.
func isUnusable(err error) bool {
	_, isSystemError := errors.AsType[*fs.PathError](err)
	return errors.Is(err, data.ErrData) && !isSystemError
}

// removeManifest deletes the manifest of the pack at path.
func removeManifest(path string) {
	if checkOwn(manifestPath(path), manifestMagic) == nil {
		os.Remove(manifestPath(path))
	}
}

// replaceCompanion atomically writes a file that describes a pack, with the readers of that pack.
func replaceCompanion(pack, path string, fill func(io.Writer) error) error {
	f, err := atomicfile.New(path, perm.PrivateFile)
	if err != nil {
		return err
	}
	defer f.Cleanup()

	if err := perm.CopyAccess(f.File, pack); err != nil {
		return err
	}
	if err := fill(f); err != nil {
		return err
	}
	return f.Commit()
}

// findReaders returns the users who can read all images, for a copy in folder.
func findReaders(ctx context.Context, images layout.List, folder string) (*perm.Readers, error) {
	readers := perm.NewReaders(folder)
	err := data.Parallel(ctx, (images.Len+stampChunk-1)/stampChunk, func(chunk int) {
		previous := ""
		for i := chunk * stampChunk; i < min((chunk+1)*stampChunk, images.Len); i++ {
			if file := images.Source(i).File(); file != previous {
				readers.Add(archive.LocateOrigin(file))
				previous = file
			}
		}
	})
	return readers, err
}

// restrictPacks hides all versions of a split's packs in folder from those who cannot read its images. It ignores errors,
// because only the owner of a file can change its mode.
func restrictPacks(folder string, split data.Split, readers *perm.Readers) {
	if !readers.IsLimited() {
		return
	}
	for _, path := range ListVersions([]string{folder}) {
		isOfSplit := strings.HasPrefix(strings.TrimPrefix(OriginalName(path), extraPrefix), string(split))
		if !isOfSplit || !IsPack(path) {
			continue
		}
		_ = readers.Restrict(path)
		_ = readers.Restrict(locateUse(path))
		if checkOwn(manifestPath(path), manifestMagic) == nil {
			_ = readers.Restrict(manifestPath(path))
		}
	}

	ofAnchors := listMatching(folder, replacedManifestName)
	for _, path := range append(ofAnchors, listMatching(folder, outlineName)...) {
		if strings.Contains(filepath.Base(path), "."+string(split)) {
			_ = readers.Restrict(path)
		}
	}
}
