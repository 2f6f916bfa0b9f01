package pack

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/glob"
	"mp/internal/perm"
)

// ReplacedFolder is the subfolder for the packs that others have replaced. Each keeps its file name, in a
// folder that is named by its content: .mp-packs/HASH/train.pack.
const ReplacedFolder = ".mp-packs"

// ShortHash returns the start of the pack's hash in hexadecimal, by which users name it.
func (p *Pack) ShortHash() string { return fmt.Sprintf("%.8x", p.h.hash) }

// locateReplaced returns where the pack at path with a hash is stored once it is replaced.
func locateReplaced(path string, hash [32]byte) string {
	return filepath.Join(filepath.Dir(path), ReplacedFolder, fmt.Sprintf("%.8x", hash), filepath.Base(path))
}

// IsReplaced reports whether path is that of a replaced pack.
func IsReplaced(path string) bool {
	return filepath.Base(filepath.Dir(filepath.Dir(path))) == ReplacedFolder
}

// AddReplacedFolders returns folders, followed by those of the packs that were replaced there.
func AddReplacedFolders(folders []string) []string {
	all := slices.Clone(folders)
	for _, folder := range folders {
		replaced, _ := glob.In(filepath.Join(folder, ReplacedFolder), "????????????????") // most folders have none
		all = append(all, replaced...)
	}
	return all
}

// IsAtPath reports whether the pack's path still names its file.
func (p *Pack) IsAtPath() bool {
	opened, openedErr := p.file.Stat()
	current, currentErr := os.Stat(p.path)
	return openedErr == nil && currentErr == nil && os.SameFile(opened, current)
}

// keepReplaced preserves the pack at path, which one with the hash next is about to replace. It reports
// whether there was anything to keep. The caller must hold the lock of the temporary file.
func keepReplaced(path string, next [32]byte) (isKept bool, err error) {
	old, err := Open(path)
	if errors.Is(err, data.ErrData) { // missing or unusable
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer old.Close()
	if old.Hash() == next {
		return false, nil
	}

	kept := locateReplaced(path, old.Hash())
	if err := MakeSubfolder(filepath.Dir(kept)); err != nil {
		return false, err
	}
	if err := preserveFile(manifestPath(path), manifestPath(kept)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if err := preserveFile(path, kept); err != nil {
		return false, err
	}
	return true, errors.Join(atomicfile.SyncDir(filepath.Dir(kept)), atomicfile.SyncDir(filepath.Dir(filepath.Dir(kept))))
}

// preserveFile gives a file a second name. It moves the file only if it cannot link it, because other
// processes may be about to open it.
func preserveFile(from, to string) error {
	if _, err := os.Readlink(from); err == nil { // a relative link would break in another folder
		absolute, absErr := filepath.Abs(from)
		target, linkErr := filepath.EvalSymlinks(absolute)
		if err := errors.Join(absErr, linkErr); err != nil {
			return err
		}
		os.Remove(to)
		return os.Symlink(target, to)
	}
	if os.Link(from, to) == nil {
		return nil
	}
	return atomicfile.Rename(from, to)
}

// MakeSubfolder is os.MkdirAll with the permissions of the parent, so that all who may replace the
// packs of a shared dataset can also keep them.
func MakeSubfolder(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := MakeSubfolder(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, perm.Dir); err != nil {
		return err
	}
	if parent, err := os.Stat(filepath.Dir(dir)); err == nil {
		_ = os.Chmod(dir, parent.Mode()) // some file systems have no permissions
	}
	return nil
}

// Remove deletes a pack with its manifest, and the folders of a replaced one if they are then empty.
func Remove(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	os.Remove(manifestPath(path))
	if IsReplaced(path) && os.Remove(filepath.Dir(path)) == nil {
		os.Remove(filepath.Dir(filepath.Dir(path)))
	}
	return nil
}

// openFirst opens the first of paths that isWanted selects, or returns nil.
func openFirst(paths []string, isWanted func(*Pack) bool) *Pack {
	for _, path := range paths {
		p, err := Open(path)
		if err != nil {
			continue
		}
		if isWanted(p) {
			return p
		}
		p.Close()
	}
	return nil
}

// OpenByHash opens the current or replaced pack of a split in folders that has a hexadecimal hash, or returns nil.
func OpenByHash(folders []string, split data.Split, hash string) *Pack {
	return openFirst(ListAll(AddReplacedFolders(folders)), func(p *Pack) bool {
		return p.Split() == split && fmt.Sprintf("%x", p.Hash()) == hash
	})
}

// openRecorded opens the pack with the wanted format whose hash is in o.Recorded, or returns nil.
func (o *opener) openRecorded() *Pack {
	if len(o.Recorded) == 0 {
		return nil
	}
	var paths []string
	for _, folder := range AddReplacedFolders(o.Folders) {
		paths = append(paths, o.packPath(folder))
	}
	return openFirst(paths, o.isRecorded)
}

func (s Packs) isRecorded(p *Pack) bool {
	return slices.Contains(s.Recorded, fmt.Sprintf("%x", p.Hash()))
}
