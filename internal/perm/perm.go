// Package perm decides who may read and change the files that mp creates. SECURITY.md states the rules.
//
// Ordinary files are created with the widest mode and never changed afterwards, so that the kernel applies the umask,
// or the folder's default ACL, and passes on the group of a setgid folder. One that replaces another gets KeepAccess.
package perm

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// The modes of ordinary files and folders.
const (
	File fs.FileMode = 0o666
	Dir  fs.FileMode = 0o777
)

// The modes of secrets and of scratch data.
const (
	PrivateFile fs.FileMode = 0o600
	PrivateDir  fs.FileMode = 0o700
)

// MkdirTemp creates an ordinary folder in parent, named prefix and a random suffix. Use it for a folder that stays or is
// renamed into place: that of os.MkdirTemp is private, and a later chmod would ignore the umask and clear the setgid bit.
func MkdirTemp(parent, prefix string) (string, error) {
	const suffixLength = 10
	for {
		dir := filepath.Join(parent, prefix+rand.Text()[:suffixLength])
		err := os.Mkdir(dir, Dir)
		if err == nil {
			return dir, nil
		}
		if !errors.Is(err, fs.ErrExist) {
			return "", err
		}
	}
}

// OpenLock opens or creates a file for flock. It opens another user's file for reading, which is enough to lock it.
func OpenLock(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, File)
	if !errors.Is(err, fs.ErrPermission) {
		return f, err
	}
	if readable, readErr := os.Open(path); readErr == nil {
		return readable, nil
	}
	return nil, err
}

// IsPublic reports whether a mode gives all users some access.
func IsPublic(mode fs.FileMode) bool { return mode&othersBits != 0 }

const othersBits fs.FileMode = 0o007

// MkdirAll is os.MkdirAll with a mode for the last folder only. The others are ordinary, because users share their other entries.
func MkdirAll(dir string, mode fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(filepath.Clean(dir)), Dir); err != nil {
		return err
	}
	return os.MkdirAll(dir, mode)
}
