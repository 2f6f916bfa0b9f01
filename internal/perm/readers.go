package perm

import (
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"mp/internal/fspath"
)

const (
	readAll  fs.FileMode = 0o044 // the group and all others may read
	enterAll fs.FileMode = 0o011 // the group and all others may enter
)

// Readers finds the users who can read all of some files, so that a copy is readable by no others. Its methods are
// safe for concurrent use.
type Readers struct {
	mu        sync.Mutex
	visited   map[string]bool // folders without symbolic links
	resolved  map[string]string
	isLimited bool
	group     int64 // the one that can read the files if isLimited is set, or noGroup
}

const noGroup = -1

// NewReaders starts with all users, for a copy in folder. That folder and those above it protect the copy as they do the
// files, so they do not count.
func NewReaders(folder string) *Readers {
	r := &Readers{visited: map[string]bool{}, resolved: map[string]string{}}
	for dir := fspath.Resolve(folder); !r.visited[dir]; dir = filepath.Dir(dir) {
		r.visited[dir] = true
	}
	return r
}

// IsReadableByAll reports whether the mode of a file lets all users read it.
func IsReadableByAll(mode fs.FileMode) bool { return mode&readAll == readAll }

// Add excludes those who cannot read a file or reach it. It ignores a missing file.
func (r *Readers) Add(path string) {
	info, err := os.Lstat(path)
	if err != nil {
		return
	}
	r.addFolder(filepath.Dir(path))
	if info.Mode()&fs.ModeSymlink != 0 {
		path = fspath.Resolve(path)
		if info, err = os.Stat(path); err != nil {
			return
		}
		r.addFolder(filepath.Dir(path))
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.require(path, info, readAll)
}

func (r *Readers) addFolder(folder string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.resolved[folder] == "" {
		r.resolved[folder] = fspath.Resolve(folder)
	}
	for dir := r.resolved[folder]; !r.visited[dir]; dir = filepath.Dir(dir) {
		r.visited[dir] = true
		if info, err := os.Stat(dir); err == nil {
			r.require(dir, info, enterAll)
		}
	}
}

// require excludes those who lack their bit of wanted.
func (r *Readers) require(path string, info fs.FileInfo, wanted fs.FileMode) {
	if info.Mode()&wanted == wanted && !isDeniedByACL(path, wanted&othersBits) {
		return
	}
	group := int64(statOf(info).Gid)
	isOtherGroup := r.isLimited && r.group != group
	if isOtherGroup || info.Mode()&wanted&groupBits == 0 || hasACL(path) {
		group = noGroup
	}
	r.isLimited = true
	r.group = group
}

// hasACL reports whether a file has an access control list, whose mask replaces the group's bits.
func hasACL(path string) bool {
	size, err := syscall.Getxattr(path, aclAttribute, nil)
	return err == nil && size > 0
}

const aclAttribute = "system.posix_acl_access"

// isDeniedByACL reports whether an entry of a file's access control list lacks the permission, such as 4 for reading.
func isDeniedByACL(path string, permission fs.FileMode) bool {
	size, err := syscall.Getxattr(path, aclAttribute, nil)
	if err != nil {
		return false
	}
	acl := make([]byte, size)
	if size, err = syscall.Getxattr(path, aclAttribute, acl); err != nil {
		return true
	}

	const headerSize, entrySize, permissionOffset = 4, 8, 2 // see linux/posix_acl_xattr.h
	for at := headerSize; at+entrySize <= size; at += entrySize {
		if fs.FileMode(acl[at+permissionOffset])&permission == 0 {
			return true
		}
	}
	return false
}

// IsLimited reports whether any user is excluded.
func (r *Readers) IsLimited() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isLimited
}

// Restrict takes all access to the file or folder at path from those who are excluded. It does not follow a symbolic link.
func (r *Readers) Restrict(path string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	info, err := os.Lstat(path)
	if err != nil || !r.isLimited || info.Mode()&fs.ModeSymlink != 0 {
		return err
	}

	mode := info.Mode() &^ othersBits
	if int64(statOf(info).Gid) != r.group || hasACL(path) {
		mode &^= groupBits
	}
	if mode == info.Mode() {
		return nil
	}
	return os.Chmod(path, mode)
}

// CopyAccess gives an empty file the group and mode of another, as far as that is possible and admits no further user.
func CopyAccess(f *os.File, from fs.FileInfo) {
	mode := from.Mode().Perm()
	if f.Chown(-1, int(statOf(from).Gid)) != nil && !IsReadableByAll(mode) {
		mode &= PrivateFile
	}
	_ = f.Chmod(mode) // some file systems have no permissions
}

// HasReadersOf reports whether all who can read the file other can also read file. It assumes that an owner is in
// the group of their file.
func HasReadersOf(file, other fs.FileInfo) bool {
	const groupRead = readAll & groupBits
	hasSameGroup := statOf(file).Gid == statOf(other).Gid
	switch {
	case IsReadableByAll(file.Mode()):
		return true
	case IsPublic(other.Mode()):
		return false
	case other.Mode()&groupRead != 0:
		return hasSameGroup && file.Mode()&groupRead != 0
	}
	return statOf(file).Uid == statOf(other).Uid
}

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }
