// Package fspath answers questions about paths in the file system.
package fspath

import "os"

// Exists reports whether path can be reached, following symbolic links.
func Exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
