package archive

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"mp/internal/fspath"
)

// imageName matches the images that other loaders read.
var imageName = regexp.MustCompile(`(?i)\.(jpe?g|png|webp|bmp|tiff?|p[pg]m)$`)

// unpackDirs returns the candidate folders for an unpacked archive, in order of preference. In a dataset's folder other
// loaders would take a new folder for a class or a split, so the user's cache comes first.
func unpackDirs(archive string, isInDataset bool) ([]string, error) {
	absolute, err := filepath.Abs(archive)
	if err != nil {
		return nil, fmt.Errorf("unpack %s: %w", archive, err)
	}
	name := filepath.Base(archive) + UnpackedSuffix
	beside := filepath.Join(filepath.Dir(archive), name)
	cache, err := os.UserCacheDir()
	if err != nil {
		return []string{beside}, nil
	}

	sum := sha256.Sum256([]byte(filepath.Dir(absolute)))
	cached := filepath.Join(cache, "mp", "unpacked-"+hex.EncodeToString(sum[:4]), name)
	if !fspath.Exists(beside) && (isInDataset || hasOnlyImageFolders(filepath.Dir(archive))) {
		return []string{cached, beside}, nil
	}
	return []string{beside, cached}, nil
}

// cachedMember matches a file that was unpacked in the user's cache. The group is the link that linkArchive makes.
var cachedMember = regexp.MustCompile(`^(.*/mp/unpacked-[0-9a-f]{8}/[^/]+)\.unpacked/`)

// linkArchive puts a link to the archive next to its unpacked folder, unless the archive itself is there.
func linkArchive(dir, archive string) {
	_ = os.Symlink(fspath.Resolve(archive), strings.TrimSuffix(dir, UnpackedSuffix)) // without it, the unpacked files are the origin
}

// LocateOrigin returns the file whose permissions say who may read the image at path. That is the archive of
// an image in the user's cache, and otherwise path.
func LocateOrigin(path string) string {
	if !strings.Contains(path, "/mp/unpacked-") {
		return path
	}
	if match := cachedMember.FindStringSubmatch(path); match != nil {
		if archive, err := filepath.EvalSymlinks(match[1]); err == nil {
			return archive
		}
	}
	return path
}

// hasOnlyImageFolders reports whether dir looks like a folder of classes or splits.
func hasOnlyImageFolders(dir string) bool {
	entries, _ := os.ReadDir(dir) // unpacking reports the error
	count := 0
	for _, e := range entries {
		isOwn := strings.Contains(e.Name(), UnpackedSuffix)
		if !e.IsDir() || isOwn || isHidden(e) {
			continue
		}
		if !startsWithImages(filepath.Join(dir, e.Name()), 1) {
			return false
		}
		count++
	}
	return count >= 2
}

func isHidden(e fs.DirEntry) bool { return strings.HasPrefix(e.Name(), ".") }

// startsWithImages looks for an image among the first entries of dir, and of its subfolders down to a depth.
func startsWithImages(dir string, depth int) bool {
	const maxEntries = 16
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()

	entries, _ := f.ReadDir(maxEntries) // it may be empty
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool {
		if e.IsDir() {
			return depth > 0 && startsWithImages(filepath.Join(dir, e.Name()), depth-1)
		}
		return imageName.MatchString(e.Name())
	})
}

// JoinUnpacked returns a folder that looks like dir with its archives unpacked in it. unpacked has the results of
// UnpackOnce for all of them. If some are in the user's cache, the folder is there, and links to the rest of dir.
func JoinUnpacked(dir string, unpacked []string) (string, error) {
	i := slices.IndexFunc(unpacked, func(path string) bool { return filepath.Dir(path) != filepath.Clean(dir) })
	if i < 0 {
		return filepath.Clean(dir), nil
	}
	joined := filepath.Dir(unpacked[i])
	if err := linkEntries(fspath.Resolve(dir), joined, unpacked); err != nil {
		return "", fmt.Errorf("join the unpacked archives of %s: %w", dir, err)
	}
	return joined, nil
}

func linkEntries(dir, joined string, unpacked []string) error {
	existing, err := os.ReadDir(joined)
	if err != nil {
		return err
	}
	for _, e := range existing {
		path := filepath.Join(joined, e.Name())
		isOutdated := e.IsDir() && strings.HasSuffix(path, UnpackedSuffix) && !slices.Contains(unpacked, path)
		if isOutdated { // its archive is gone, or is unpacked in dir
			if _, err := clearOutdated(path); err != nil {
				return err
			}
		} else if e.Type()&fs.ModeSymlink != 0 && !fspath.Exists(path) {
			os.Remove(path)
		}
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range slices.DeleteFunc(entries, isHidden) {
		if err := os.Symlink(filepath.Join(dir, e.Name()), filepath.Join(joined, e.Name())); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}
