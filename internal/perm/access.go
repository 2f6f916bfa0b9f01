package perm

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Bits of a mode.
const (
	groupBits   fs.FileMode = 0o070
	groupWrite  fs.FileMode = 0o020
	executeBits fs.FileMode = 0o111
)

// IsOwn reports whether path belongs to this user. It does not follow a link.
func IsOwn(path string) bool {
	info, err := os.Lstat(path)
	return err == nil && IsOwnFile(info)
}

// IsOwnFile is IsOwn for the result of a stat call.
func IsOwnFile(info fs.FileInfo) bool {
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(stat.Uid) == os.Geteuid()
}

// CanWrite reports whether this user may read and change a file, or the entries of a folder.
func CanWrite(path string) bool { return unix.Access(path, unix.R_OK|unix.W_OK) == nil }

// Protect makes a folder private that an earlier release left readable. Its group keeps access if it may write: no release
// allowed that, so an administrator or Kubernetes' fsGroup has shared the folder. Protect skips links and others' folders.
func Protect(dir string) {
	info, err := os.Lstat(dir)
	if err != nil || !info.IsDir() || !IsOwnFile(info) {
		return
	}
	mode := info.Mode() &^ othersBits
	if mode&groupWrite == 0 {
		mode &^= groupBits
	}
	if mode != info.Mode() {
		_ = os.Chmod(dir, mode) // some file systems have no permissions
	}
}

// MakePrivate closes a new folder to all other users, including those of a default ACL.
func MakePrivate(dir string) {
	_ = os.Chmod(dir, PrivateDir) // some file systems have no permissions
}

// Inherit gives this user's files below dir the permissions of dir. It is for ordinary files of libraries that choose
// their own modes. Root also gives them to the owner of dir.
func Inherit(dir string) {
	parent, err := os.Stat(dir)
	if err != nil {
		return
	}
	defer transferOwnership(dir, parent)

	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil // the other entries may be accessible
		}
		info, err := entry.Info()
		switch {
		case err != nil || !IsOwnFile(info):
		case info.IsDir():
			_ = os.Chmod(path, parent.Mode()&(fs.ModePerm|fs.ModeSetgid))
		case info.Mode().IsRegular():
			_ = os.Chmod(path, parent.Mode().Perm()&^executeBits)
		}
		return nil
	})
}

// transferOwnership gives root's files below dir the owner and group of dir, which info describes.
func transferOwnership(dir string, info fs.FileInfo) {
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 || IsOwnFile(info) {
		return
	}
	root, err := os.OpenRoot(dir) // the owner could replace a folder by a link
	if err != nil {
		return
	}
	defer root.Close()

	_ = fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, _ error) error {
		entry, err := root.Lstat(path)
		if err != nil || !IsOwnFile(entry) {
			return nil
		}
		stat, ok := entry.Sys().(*syscall.Stat_t)
		hasOneName := ok && stat.Nlink == 1 // a hard link may be to a file outside
		if entry.IsDir() || hasOneName {
			_ = root.Lchown(path, int(owner.Uid), int(owner.Gid)) // some file systems have no owners
		}
		return nil
	})
}

// HandOver gives a new folder the mode, group and owner of an enclosing one, as KeepAccess does, if that is another user's.
func HandOver(dir, enclosing string) {
	parent, err := os.Stat(enclosing)
	if err != nil || IsOwnFile(parent) {
		return
	}
	f, err := os.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return
	}
	defer f.Close()
	KeepAccess(f, parent)
}

// CanWriteAll is CanWrite for dir and everything in it. It is true if dir does not exist.
func CanWriteAll(dir string) bool {
	return canWriteEach(dir, func(entry fs.DirEntry) bool { return entry.Type()&fs.ModeSymlink == 0 })
}

// CanRemoveAll reports whether this user may delete everything in dir, which depends only on its folders.
func CanRemoveAll(dir string) bool { return canWriteEach(dir, fs.DirEntry.IsDir) }

func canWriteEach(dir string, isChecked func(fs.DirEntry) bool) bool {
	return filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && isChecked(entry) {
			err = unix.Access(path, unix.R_OK|unix.W_OK)
		}
		if os.IsPermission(err) {
			return err
		}
		return nil
	}) == nil
}

// AvoidForeign returns the path for a working folder: dir, or dir with this user's number if dir is closed to this user.
// The suffix is a hyphen and 12 hexadecimal digits.
func AvoidForeign(dir string) string {
	if _, err := os.Lstat(dir); err != nil || IsOwn(dir) || CanWrite(dir) {
		return dir
	}
	return fmt.Sprintf("%s-%012x", dir, os.Geteuid())
}

// KeepAccess gives the new file f the mode, group and owner of the file that it replaces, whatever the umask. Only root
// can keep another user as the owner. If the group cannot be kept, the new one gets no more access than all users.
func KeepAccess(f *os.File, replaced fs.FileInfo) {
	const groupShift = 3

	mode := replaced.Mode().Perm()
	if replaced.IsDir() {
		mode |= replaced.Mode() & fs.ModeSetgid
	}
	stat, hasOwner := replaced.Sys().(*syscall.Stat_t)
	losesGroup := hasOwner && f.Chown(unchanged, int(stat.Gid)) != nil
	if losesGroup && !hasACL(f.Name()) { // with a default ACL, these bits limit the users that it names
		mode = mode&^groupBits | (mode&othersBits)<<groupShift
	}

	_ = f.Chmod(mode) // some file systems have no permissions
	KeepOwner(f, replaced)
}

// unchanged is the user or group that chown leaves as it is.
const unchanged = -1

// KeepOwner gives the new file f the owner of the file that it replaces, which only root can do.
func KeepOwner(f *os.File, replaced fs.FileInfo) {
	if stat, ok := replaced.Sys().(*syscall.Stat_t); ok {
		_ = f.Chown(int(stat.Uid), unchanged)
	}
}
