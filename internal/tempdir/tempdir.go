// Package tempdir creates private folders in the system's temporary folder, and finds those that killed processes have left.
package tempdir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"mp/internal/perm"
)

// Names of the folders. mp_trainer uses the same form. Earlier releases omitted the process ID.
var (
	folderName   = regexp.MustCompile(`^mp-[a-z-]+-pid(\d+)-\w+$`)
	releasedName = regexp.MustCompile(`^mp-(bench(-[a-z]+)?|doctor|drill|export|fonts|grid|hub|method|python|record|results|stage|table|verify|worker)-\d{5,10}$`)
)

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
		isOurs := parts != nil || releasedName.MatchString(e.Name())
		switch {
		case !isOurs || !e.IsDir() || !perm.IsOwn(path):
		case parts != nil && hasExited(parts[1]), parts == nil && !isOtherMPRunning():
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

// isOtherMPRunning reports whether this user has another process whose name starts with mp.
func isOtherMPRunning() bool {
	entries, err := os.ReadDir("/proc")
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		dir := filepath.Join("/proc", e.Name())
		if err != nil || pid == os.Getpid() || !perm.IsOwn(dir) {
			continue
		}
		if name, _ := os.ReadFile(filepath.Join(dir, "comm")); strings.HasPrefix(string(name), "mp") {
			return true
		}
	}
	return err != nil
}
