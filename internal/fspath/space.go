package fspath

import "syscall"

// Space returns the bytes that this user can still write to the file system of path, and its size.
func Space(path string) (free, size uint64, err error) {
	var s syscall.Statfs_t
	err = syscall.Statfs(path, &s)
	return s.Bavail * uint64(s.Bsize), s.Blocks * uint64(s.Bsize), err
}
