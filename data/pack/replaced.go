package pack

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"mp/data"
)

// This file names and finds the packs that others have replaced. They are hidden files beside the current packs,
// because other loaders take any folder for a class.

const replacedPrefix = ".mp-replaced."

// replacedName matches .mp-replaced.HASH.NAME, where NAME is the name that the pack had.
var replacedName = regexp.MustCompile(`^\.mp-replaced\.[0-9a-f]{16}\.(.+\.pack)$`)

var replacedManifestName = regexp.MustCompile(`^\.mp-replaced\.[0-9a-f]{16}\..+\.pack\.made$`)

// ShortHash returns the start of the pack's hash in hexadecimal, by which users name it.
func (p *Pack) ShortHash() string { return shortenHash(p.h.hash) }

func shortenHash(hash [sha256.Size]byte) string { return fmt.Sprintf("%.8x", hash) }

// locateReplaced returns where the pack at path with a hash is stored once it is replaced.
func locateReplaced(path string, hash [sha256.Size]byte) string {
	return filepath.Join(filepath.Dir(path), replacedPrefix+shortenHash(hash)+"."+filepath.Base(path))
}

// locateCurrent returns the path that the pack at path had before it was replaced.
func locateCurrent(path string) string {
	return filepath.Join(filepath.Dir(path), OriginalName(path))
}

// OriginalName returns the file name that the pack at path had before it was replaced.
func OriginalName(path string) string {
	return replacedName.ReplaceAllString(filepath.Base(path), "$1")
}

// IsReplaced reports whether path is that of a replaced pack.
func IsReplaced(path string) bool {
	return replacedName.MatchString(filepath.Base(path)) || isInReleasedFolder(path)
}

// IsAtPath reports whether the pack's path still names its file.
func (p *Pack) IsAtPath() bool { return isAtPath(p.file, p.path) }

func isAtPath(f *os.File, path string) bool {
	opened, openedErr := f.Stat()
	current, currentErr := os.Stat(path)
	return openedErr == nil && currentErr == nil && os.SameFile(opened, current)
}

func isSameFile(a, b string) bool {
	first, firstErr := os.Stat(a)
	second, secondErr := os.Stat(b)
	return firstErr == nil && secondErr == nil && os.SameFile(first, second)
}

// listMatching returns the paths of the entries of folder whose names match.
func listMatching(folder string, name *regexp.Regexp) (paths []string) {
	entries, _ := os.ReadDir(folder) // an archive or a missing folder has none
	for _, e := range entries {
		if name.MatchString(e.Name()) {
			paths = append(paths, filepath.Join(folder, e.Name()))
		}
	}
	return paths
}

// ListVersions returns the paths of all packs in folders: the current ones, also of extra data, and then the replaced ones.
func ListVersions(folders []string) []string {
	paths := ListAll(folders)
	for _, folder := range folders {
		paths = append(paths, listMatching(folder, extraName)...)
	}
	for _, folder := range folders {
		paths = append(paths, listReleased(folder)...) // first, in case another process is migrating them
		for _, path := range listMatching(folder, replacedName) {
			if !isSameFile(path, locateCurrent(path)) {
				paths = append(paths, path)
			}
		}
	}
	return paths
}

// Info describes a current or replaced pack.
type Info struct {
	Path   string
	Hash   [sha256.Size]byte
	Split  data.Split
	Images int
	Bytes  int64 // of its own file

	isDelta bool
	base    [sha256.Size]byte // of a delta
}

// ShortHash is like that of Pack.
func (i Info) ShortHash() string { return shortenHash(i.Hash) }

// ReadInfo describes the pack at path in constant time, whereas Open may have to restore a replaced one.
func ReadInfo(path string) (Info, error) {
	f, err := openForReading(path)
	if err != nil {
		return Info{}, err
	}
	head, isDelta, err := readDeltaHead(f)
	if !isDelta {
		p, err := OpenFile(f)
		if err != nil {
			return Info{}, err
		}
		defer p.Close()
		return Info{Path: path, Hash: p.Hash(), Split: p.Split(), Images: p.Len(), Bytes: p.Size()}, nil
	}

	f.Close()
	if err != nil {
		return Info{}, fmt.Errorf("open pack %s: %w", path, err)
	}
	return Info{
		Path: path, Hash: head.Hash, Split: data.Split(bytes.TrimRight(head.Split[:], "\x00")), Images: int(head.Images),
		Bytes: statFile(path).size, isDelta: true, base: head.Base,
	}, nil
}

// openFirst opens the first usable pack of paths that isWanted selects. If there is none, it returns nil, with an error
// if a selected one is unusable.
func openFirst(paths []string, isWanted func(Info) bool) (_ *Pack, failure error) {
	for _, path := range paths {
		info, err := ReadInfo(path)
		if err != nil || !isWanted(info) {
			continue
		}
		p, err := Open(path)
		if err == nil && p.Hash() == info.Hash {
			return p, nil
		}

		if err == nil { // it was replaced meanwhile
			p.Close()
			p, err = Open(locateReplaced(path, info.Hash))
		}
		if err == nil {
			return p, nil
		}
		failure = err
	}
	return nil, failure
}

// FindByHash opens the current or replaced pack of a split in folders that has a hexadecimal hash. It returns nil if
// there is none, and an error if it cannot be restored.
func FindByHash(folders []string, split data.Split, hash string) (*Pack, error) {
	isWanted := func(i Info) bool { return i.Split == split && fmt.Sprintf("%x", i.Hash) == hash }
	paths := ListVersions(folders)
	p, err := openFirst(paths, isWanted)
	if again := ListVersions(folders); p == nil && !slices.Equal(paths, again) { // another process has replaced a pack
		return openFirst(again, isWanted)
	}
	return p, err
}

// OpenByHash is FindByHash for callers that can do without the pack.
func OpenByHash(folders []string, split data.Split, hash string) *Pack {
	p, _ := FindByHash(folders, split, hash)
	return p
}

// openRecorded opens the pack with the wanted format whose hash is in o.Recorded, or returns nil.
func (o *opener) openRecorded() (*Pack, error) {
	if len(o.Recorded) == 0 {
		return nil, nil
	}
	var paths []string
	for _, folder := range o.Folders {
		name := filepath.Base(o.packPath(folder))
		hasOtherName := func(path string) bool { return OriginalName(path) != name }
		paths = append(paths, slices.DeleteFunc(ListVersions([]string{folder}), hasOtherName)...)
	}
	return openFirst(paths, o.isRecorded)
}

func (s Packs) isRecorded(i Info) bool {
	return slices.Contains(s.Recorded, fmt.Sprintf("%x", i.Hash))
}
