package files

import (
	"path/filepath"
	"syscall"
)

// Stamp is the metadata of a stored file. While it stays the same, no program has changed the file.
type Stamp struct {
	size    int64
	inode   uint64
	changed syscall.Timespec // zero for a pack, which TouchDataset changes at every use
}

// Stamp returns the Stamp of a completely uploaded file, or the zero value if there is none.
func (s *Store) Stamp(directory, p string) Stamp {
	for _, name := range []string{p, stagingPath(p), p} { // its checkpoint may be published meanwhile
		var info syscall.Stat_t
		if syscall.Stat(filepath.Join(s.dir, Key(directory, name)), &info) != nil {
			continue
		}
		if IsDataset(p) {
			return Stamp{size: info.Size, inode: info.Ino}
		}
		return Stamp{size: info.Size, inode: info.Ino, changed: info.Ctim}
	}
	return Stamp{}
}
