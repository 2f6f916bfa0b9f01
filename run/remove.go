package run

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"mp/internal/badinput"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

// ErrOrigin is returned for a directory whose content does not prove that mp created it.
var ErrOrigin = badinput.New("its files do not prove that mp created it")

// CheckOrigin returns nil if mp created the run in dir. A valid run.json proves that. Earlier versions and runs that
// have not started have none; they need two signs, because a user may copy any one file elsewhere. The error
// matches ErrOrigin, or checkpoint.ErrRunVersion if the format is unknown.
func CheckOrigin(dir string) error {
	info, err := checkpoint.ReadRunInfo(dir)
	if err != nil || info.UID != "" {
		return err
	}

	jobFile, _ := readJobFile(os.DirFS(dir))
	_, checkpointErr := checkpoint.LatestMeta(dir)
	signs := 0
	for _, isPresent := range []bool{
		directoryPattern.MatchString(filepath.Base(dir)),
		job.IsRunFile(jobFile),
		hasEvents(filepath.Join(dir, rundir.EventsFile)) || hasEvents(filepath.Join(dir, rundir.MetricsFile)),
		checkpointErr == nil,
	} {
		if isPresent {
			signs++
		}
	}

	if signs < 2 {
		return ErrOrigin
	}
	return nil
}

// hasEvents reports whether the first MiB of a file has an event of mp.
func hasEvents(path string) bool {
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return false
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()

	var events []metrics.Event
	_, _ = metrics.Salvage(io.LimitReader(f, 1<<20), func(e metrics.Event) bool {
		events = append(events, e)
		return true
	})
	return slices.ContainsFunc(events, func(e metrics.Event) bool {
		hasContent := e.Message != nil || e.Start != nil || e.Step != nil
		return hasContent && e.Kind != "" && !e.Time.IsZero()
	})
}

// IsLink reports whether dir is a symbolic link, so that Remove would leave the run itself.
func IsLink(dir string) bool {
	info, err := os.Lstat(filepath.Clean(dir))
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// UserFiles returns the entries of a run that removal keeps, relative to dir. Directories end in a slash.
func UserFiles(dir string) ([]string, error) {
	if IsLink(dir) {
		return nil, nil
	}
	return ownPaths(dir).Foreign(dir)
}

// Remove deletes a run, except for its UserFiles and the directories that hold them. It deletes nothing if
// CheckOrigin fails or the run is locked. The caller must rule out a coordinator on another machine; see InUse.
func Remove(dir string) error {
	if err := CheckOrigin(dir); err != nil {
		return err
	}

	lock, err := checkpoint.Lock(dir) // so that it is not resumed meanwhile
	if err != nil {
		return err
	}
	defer lock.Close()
	return RemoveCreated(dir)
}

// RemoveCreated is Remove without the checks, for the caller that created the run and knows that it has ended.
func RemoveCreated(dir string) error {
	if IsLink(dir) {
		return os.Remove(filepath.Clean(dir))
	}
	// The proof of origin goes last, so that an interrupted removal can be repeated.
	return ownPaths(dir).Remove(dir, rundir.MetricsFile, rundir.EventsFile, rundir.JobFile, rundir.RunFile)
}
