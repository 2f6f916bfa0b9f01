package checkpoint

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"

	"mp/internal/badinput"
	"mp/internal/bounded"
	"mp/internal/rundir"
)

// runVersion is the format of the run directories that this package writes. Version 1 has no RunFile
// (run.json).
const runVersion = 2

// Limits of a RunFile: its size in bytes, and the length of RunInfo.Previous.
const (
	maxRunInfo  = 1 << 20
	maxPrevious = 1000
)

// ErrRunVersion is returned for a run directory whose format is newer than this version's, or cannot be determined.
var ErrRunVersion = badinput.New("unsupported run directory")

// RunInfo is the content of RunFile: the directory's format, and the job that it belongs to.
type RunInfo struct {
	Version     int      `json:"version"`
	UID         string   `json:"uid"`
	Job         string   `json:"job"`                   // the job's name in its cluster, such as job-1
	Fingerprint string   `json:"fingerprint,omitempty"` // hash of the job's resolved options and inputs
	Previous    []string `json:"previous,omitempty"`    // unique IDs of the jobs whose run this one continues, oldest first
}

// WithPredecessor returns a copy of r that records earlier, the job that last used the directory, as its
// predecessor.
func (r RunInfo) WithPredecessor(earlier RunInfo) RunInfo {
	all := append(slices.Concat(r.Previous, earlier.Previous), earlier.UID)
	all = slices.DeleteFunc(all, func(uid string) bool { return uid == "" || uid == r.UID })
	r.Previous = all[max(0, len(all)-maxPrevious):]
	return r
}

// canOverwrite reports whether r may overwrite the directory of other: other is the same job, a
// predecessor, or empty, as in a version 1 directory.
func (r RunInfo) canOverwrite(other RunInfo) bool {
	return other.UID == "" || other.UID == r.UID || slices.Contains(r.Previous, other.UID)
}

func (r RunInfo) encode() ([]byte, error) {
	r.Version = runVersion
	text, err := json.MarshalIndent(r, "", "  ")
	return append(text, '\n'), err
}

// ReadRunInfo reads the RunFile of a directory. It returns the zero value if there is none.
func ReadRunInfo(dir string) (RunInfo, error) {
	path := filepath.Join(dir, rundir.RunFile)
	text, err := bounded.ReadFile(path, maxRunInfo)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return RunInfo{}, nil
	}
	if err != nil {
		return RunInfo{}, err
	}
	return parseRunInfo(path, text)
}

func parseRunInfo(path string, text []byte) (RunInfo, error) {
	var header struct{ Version int } // a later version may change the other fields
	if json.Unmarshal(text, &header) == nil && header.Version > runVersion {
		return RunInfo{}, fmt.Errorf("%w: %s has format version %d, from a newer mp; this one reads up to version %d: upgrade mp",
			ErrRunVersion, path, header.Version, runVersion)
	}
	var info RunInfo
	if err := json.Unmarshal(text, &info); err != nil || info.Version != runVersion || info.UID == "" {
		return RunInfo{}, fmt.Errorf("%w: %s is corrupt or was not written by mp: remove it to use the directory", ErrRunVersion, path)
	}
	return info, nil
}

// CheckRunVersion returns an error that matches ErrRunVersion unless this version can read the run in dir.
func CheckRunVersion(dir string) error {
	_, err := ReadRunInfo(dir)
	return err
}
