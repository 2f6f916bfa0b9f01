package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mp/coordinator"
	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run/job"
)

// DefaultDataDir is the default of --data-dir. In a clone of mp, a source folder has this name.
const DefaultDataDir = "coordinator"

// separateDataDir is the folder for a coordinator's state if its --data-dir holds other files.
const separateDataDir = ".mp-coordinator"

// ignoreFile keeps the state out of git. It starts with ignoreHeading, unless it is the user's.
const (
	ignoreFile    = ".gitignore"
	ignoreHeading = "# The state of mp coordinator, which includes the cluster secret.\n"
)

// statePatterns match what a coordinator, a restore and a recovery write to a data directory.
func statePatterns() []string {
	return []string{
		SecretFile, secretUseFile, rundir.RaftFolder, rundir.NATSFolder,
		rundir.RaftFolder + "-before-*", ".restoring-*", ".backup-*", atomicfile.TempPrefix + "*",
	}
}

// FindDataDir returns the directory with the state of a coordinator whose --data-dir is dir. It writes nothing.
//
// Existing state is used where it is, even among other files. New state goes to dir, unless that holds other files.
// It then goes to a separate folder: next to DefaultDataDir, which the user did not choose, but inside any other dir,
// which may be the only persistent volume. The result depends only on dir, so all commands find the same state.
func FindDataDir(dir string) (string, error) {
	clean := filepath.Clean(dir)
	entries, err := os.ReadDir(clean)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return dir, nil // the caller's own access reports the error
	}

	inside := filepath.Join(clean, separateDataDir)
	adjacent := filepath.Join(filepath.Dir(clean), separateDataDir)
	candidates := []string{dir, inside}
	if filepath.Base(clean) == DefaultDataDir {
		candidates = append(candidates, adjacent)
	}
	found := slices.DeleteFunc(candidates, func(candidate string) bool { return !hasState(candidate) })
	isForeign := func(entry fs.DirEntry) bool { return !belongsInDataDir(clean, entry.Name()) }

	switch {
	case len(found) > 1:
		return "", fmt.Errorf("%w: both %s and %s have a coordinator's state: move %s, %s and %s out of the one that you do not use",
			job.ErrConfig, found[0], found[1], SecretFile, rundir.RaftFolder, rundir.NATSFolder)
	case len(found) == 1:
		return found[0], nil
	case !slices.ContainsFunc(entries, isForeign):
		return dir, nil
	case clean == DefaultDataDir:
		return adjacent, nil
	}
	return inside, nil
}

// hasState reports whether dir has a secret or a raft log. Source folders may have the same names.
func hasState(dir string) bool {
	secret, err := os.Stat(filepath.Join(dir, SecretFile))
	hasSecret := err == nil && !secret.IsDir()
	return hasSecret || coordinator.HasRaftLog(filepath.Join(dir, rundir.RaftFolder))
}

// belongsInDataDir reports whether an entry of dir is a coordinator's, or one that an empty volume has.
func belongsInDataDir(dir, name string) bool {
	if name == ignoreFile {
		text, err := bounded.ReadFile(filepath.Join(dir, name), 1<<20)
		return err == nil && strings.HasPrefix(string(text), ignoreHeading)
	}
	return slices.ContainsFunc(append(statePatterns(), "lost+found", ".snapshot", ".zfs"), func(pattern string) bool {
		matches, _ := filepath.Match(pattern, name) // the patterns are valid
		return matches
	})
}

// HideDataDirFromGit creates dir, a result of FindDataDir, with a .gitignore unless it has one. That names the state's
// files, because an earlier version may have put them among others.
func HideDataDirFromGit(dir string) error {
	path := filepath.Join(dir, ignoreFile)
	if fspath.Exists(path) {
		return nil
	}
	if err := perm.MkdirAll(filepath.Dir(path), perm.PrivateDir); err != nil {
		return err
	}
	text := ignoreHeading
	for _, pattern := range append(statePatterns(), ignoreFile) {
		text += "/" + pattern + "\n"
	}
	return atomicfile.Write(path, []byte(text), perm.File)
}
