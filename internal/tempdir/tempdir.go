// Package tempdir creates private folders in the system's temporary folder, and finds those that killed processes have left.
package tempdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"

	"mp/internal/perm"
)

// folderName matches the folders. mp_trainer uses the same form.
var folderName = regexp.MustCompile(`^mp-[a-z-]+-pid(\d+)-\w+$`)

// New creates a folder that the caller removes. purpose has only lower-case letters and hyphens.
func New(purpose string) (string, error) {
	return os.MkdirTemp("", fmt.Sprintf("mp-%s-pid%d-", purpose, os.Getpid()))
}

// List returns this user's folders in parent: those whose process has exited, and those that may be in use.
func List(parent string) (abandoned, active []string) {
	entries, _ := os.ReadDir(parent) // an unreadable folder has none of ours
	for _, e := range entries {
		path := filepath.Join(parent, e.Name())
		parts := folderName.FindStringSubmatch(e.Name())
		switch {
		case parts == nil || !e.IsDir() || !perm.IsOwn(path):
		case hasExited(parts[1]):
			abandoned = append(abandoned, path)
		default:
			active = append(active, path)
		}
	}
	return abandoned, active
}

func hasExited(pid string) bool {
	number, err := strconv.Atoi(pid)
	return err == nil && errors.Is(syscall.Kill(number, 0), syscall.ESRCH)
}
