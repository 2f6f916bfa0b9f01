package fspath

import "path/filepath"

// Resolve returns path as an absolute one without symbolic links, as far as that is possible.
func Resolve(path string) string {
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	return path
}
