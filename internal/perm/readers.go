package perm

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"mp/internal/fspath"
)

const readAll fs.FileMode = 0o044 // the group and all others may read

// Readers finds the users who can read all of some files, so that a copy is readable by no others. Its methods are
// safe for concurrent use.
type Readers struct {
	mu       sync.Mutex
	visited  map[string]bool // folders without symbolic links
	resolved map[string]string
	limits   map[limit]audience // of the files and folders that exclude some users
}

// limit identifies an audience.
type limit struct {
	acl        string
	permission uint16
}

// NewReaders starts with all users, for a copy in folder. That folder and those above it protect the copy as they do the
// files, so they do not count.
func NewReaders(folder string) *Readers {
	r := &Readers{visited: map[string]bool{}, resolved: map[string]string{}, limits: map[limit]audience{}}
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

	list := readACL(path, info)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.require(list, mayRead)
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
			r.require(readACL(dir, info), mayEnter)
		}
	}
}

// require excludes those to whom list denies a permission.
func (r *Readers) require(list acl, permission uint16) {
	if !slices.ContainsFunc(list, func(e aclEntry) bool { return e.Permission&permission == 0 }) {
		return // spares most files the allocations
	}
	key := limit{string(list.encode()), permission}
	if _, isKnown := r.limits[key]; isKnown {
		return
	}
	if a := list.findAudience(permission); !a.admitsAll() {
		r.limits[key] = a
	}
}

// IsLimited reports whether any user is excluded.
func (r *Readers) IsLimited() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.limits) > 0
}

// Restrict takes all access to the file or folder at path from those who are excluded. It does not follow a symbolic link.
func (r *Readers) Restrict(path string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	info, err := os.Lstat(path)
	if err != nil || len(r.limits) == 0 || info.Mode()&fs.ModeSymlink != 0 {
		return err
	}

	list := readACL(path, info)
	restricted := r.restrictACL(list)
	if slices.Equal(restricted, list) {
		return nil
	}
	if list.isExtended() && syscall.Setxattr(path, aclAttribute, restricted.encode(), 0) == nil {
		return nil
	}

	mode := info.Mode() &^ othersBits
	if list.isExtended() || restricted[1].Permission == 0 {
		mode &^= groupBits
	}
	return os.Chmod(path, mode)
}

// restrictACL returns list without the permissions of the entries that may admit an excluded user.
func (r *Readers) restrictACL(list acl) acl {
	restricted := slices.Clone(list)
	own := list.findAudience(mayRead)
	var granted uint16
	for i := range restricted {
		e := &restricted[i]
		switch e.Tag {
		case userTag, owningGroupTag, groupTag:
			if !r.admitsEntry(*e, own) {
				e.Permission = 0
			}
			granted |= e.Permission
		case maskTag:
			e.Permission &= granted
		case othersTag:
			e.Permission = 0
		}
	}
	return restricted
}

// admitsEntry reports whether all to whom an entry of a file applies are readers. own is the audience of that file.
func (r *Readers) admitsEntry(e aclEntry, own audience) bool {
	if e.ID == noID { // unknown in this user namespace
		return false
	}
	for _, a := range r.limits {
		if e.Tag == userTag && !a.admitsUser(e.ID) {
			return false
		}
		if e.Tag != userTag && !a.admitsGroup(e.ID, own) {
			return false
		}
	}
	return true
}

// CopyAccess gives the empty, private file f the group, mode and access control list of the file from, as far as that is
// possible and admits no further user.
func CopyAccess(f *os.File, from string) error {
	info, err := os.Stat(from)
	if err != nil {
		return err
	}

	list := readACL(from, info)
	mode := info.Mode().Perm()
	losesGroup := f.Chown(unchanged, int(statOf(info).Gid)) != nil && !list.findAudience(mayRead).admitsAll()
	if losesGroup && list.isExtended() {
		list = list.moveOwningGroup()
	} else if losesGroup {
		_ = f.Chmod(mode & PrivateFile) // some file systems have no permissions
		return nil
	}

	// A mode alone would admit all users that the folder's default ACL names.
	if unix.Fsetxattr(int(f.Fd()), aclAttribute, list.encode(), 0) != nil && (list.isExtended() || hasACL(f.Name())) {
		mode &= PrivateFile
	}
	_ = f.Chmod(mode) // likewise
	return nil
}

// HasReadersOf reports whether all who can read the file other can also read file. It assumes that an owner is in
// the group of their file. It is false if a file is missing.
func HasReadersOf(file, other string) bool {
	info, err := os.Stat(file)
	otherInfo, otherErr := os.Stat(other)
	if err != nil || otherErr != nil {
		return false
	}

	list := readACL(file, info)
	otherList := readACL(other, otherInfo)
	readers := list.findAudience(mayRead)
	wanted := otherList.findAudience(mayRead)
	if readers.admitsAll() || slices.Equal(list, otherList) {
		return true
	}

	for id, isGranted := range wanted.groups {
		if isGranted && !readers.admitsGroup(id, wanted) {
			return false
		}
	}
	for id, isGranted := range wanted.users {
		isInGroup := id == wanted.owner && wanted.groups[statOf(otherInfo).Gid]
		if isGranted && !isInGroup && !readers.admitsUser(id) {
			return false
		}
	}
	return !wanted.others
}

func statOf(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }
