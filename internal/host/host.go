// Package host reads what the machine offers this process, from Linux's /proc, /sys and cgroup
// files. It only reports; policy belongs to the callers. Start reading at System.
package host

import (
	"os"
	"path/filepath"
	"strings"
)

// TorchVersion is the version of libtorch that mp is built and benchmarked with.
const TorchVersion = "2.11.0"

// System is the root directory that contains proc and sys.
type System string

// Local is the running system.
const Local = System("/")

// readTrimmed returns a file's content without surrounding white space, or "" on error.
func readTrimmed(dir, file string) string {
	text, err := os.ReadFile(filepath.Join(dir, file))
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}
