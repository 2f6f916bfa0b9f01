package sequences

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"mp/coordinator/server"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// This file checks invariant 2: no command changes a file of another run, or reverts a run to an
// earlier update.

// checksums maps the relative paths of a directory's files to their SHA-256.
type checksums map[string][sha256.Size]byte

// fileGuard holds the expected contents of run directories, by path.
type fileGuard map[string]*guardedRun

type guardedRun struct {
	frozen  checksums // all files of a run that has no writer; nil while it has one
	results checksums // a finished job's final files; its logs may still grow
	update  int       // of its latest checkpoint
	removed bool
}

func (g fileGuard) getOrCreate(dir string) *guardedRun {
	if g[dir] == nil {
		g[dir] = &guardedRun{}
	}
	return g[dir]
}

// freeze forbids any change to a directory's current contents.
func (g fileGuard) freeze(dir string) (err error) {
	r := g.getOrCreate(dir)
	r.frozen, err = hashFiles(dir)
	return err
}

// thaw lets a restored job write to its directory, except over the results of a finished run.
func (g fileGuard) thaw(dir string) {
	if r := g.getOrCreate(dir); r.removed {
		g.forget(dir)
	} else {
		r.frozen = nil
	}
}

// ignore stops checking the directory of a removed job.
func (g fileGuard) ignore(dir string) { g.getOrCreate(dir).removed = true }

func (g fileGuard) forget(dir string) { delete(g, dir) }

// keepResults forbids any change to a finished job's options, inputs, and latest and best checkpoints.
func (g fileGuard) keepResults(dir string) error {
	r := g.getOrCreate(dir)
	if r.results != nil {
		return nil
	}
	all, err := hashFiles(dir)
	final := []string{rundir.JobFile, rundir.InputsFolder + "/"}
	for _, pointer := range []string{checkpoint.LatestFile, checkpoint.BestFile} {
		target := path.Join(rundir.CheckpointsFolder, readPointer(dir, pointer)) + "/"
		final = append(final, path.Join(rundir.CheckpointsFolder, pointer), target)
	}
	maps.DeleteFunc(all, func(name string, _ [sha256.Size]byte) bool {
		// Not any prefix: the pointer "best" would match an older best checkpoint, which is pruned in the background.
		return !slices.Contains(final, name) && !slices.ContainsFunc(final, func(folder string) bool {
			return strings.HasSuffix(folder, "/") && strings.HasPrefix(name, folder)
		})
	})
	r.results = all
	return err
}

// check compares all guarded directories with their expected contents.
func (g fileGuard) check() error {
	for dir, r := range g {
		if r.removed {
			continue
		}
		update := savedUpdate(dir)
		if update < r.update {
			return fmt.Errorf("%s went back from update %d to %d", dir, r.update, update)
		}
		if r.update = update; r.frozen == nil && r.results == nil {
			continue
		}
		now, err := hashFiles(dir)
		if err != nil {
			return err
		}
		changed := r.results.changedIn(now)
		if r.frozen != nil {
			changed = slices.Concat(changed, r.frozen.changedIn(now), now.changedIn(r.frozen))
		}
		if len(changed) > 0 {
			return fmt.Errorf("files of %s have changed: %s", dir, strings.Join(slices.Compact(slices.Sorted(slices.Values(changed))), " "))
		}
	}
	return nil
}

// checkRestored checks a frozen directory after mp coordinator restore, which may add files and advance a run that is behind the backup.
func (g fileGuard) checkRestored(dir string) error {
	r := g.getOrCreate(dir)
	if r.removed {
		return nil
	}
	now, err := hashFiles(dir)
	if err != nil {
		return err
	}
	changed := r.frozen.changedIn(now)
	if _, hasJobFile := now[rundir.JobFile]; hasJobFile && r.update == 0 {
		// A job without a checkpoint starts again, so the options that its first start chose no longer apply.
		changed = slices.DeleteFunc(changed, func(name string) bool { return name == rundir.JobFile })
	}
	if len(changed) > 0 && savedUpdate(dir) <= r.update {
		return fmt.Errorf("%s was at update %d, and the restore changed its files: %s", dir, r.update, strings.Join(changed, " "))
	}
	return nil
}

// changedIn lists the files that are missing or different in now.
func (f checksums) changedIn(now checksums) (changed []string) {
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if now[name] != f[name] {
			changed = append(changed, name)
		}
	}
	return changed
}

// checkFiles starts to guard the directories of the listed jobs, and checks all that are guarded.
func (x *execution) checkFiles(listed map[string]server.JobInfo) error {
	owners := map[string]string{}
	for _, j := range x.jobs {
		id, info := j.id, listed[j.id]
		dir := x.path("runs", info.Directory)
		if other, taken := owners[dir]; taken {
			return fmt.Errorf("%s and %s share %s", id, other, dir)
		}
		owners[dir] = id
		if x.guard.getOrCreate(dir); info.State == "done" && !j.filesLost {
			if err := x.guard.keepResults(dir); err != nil {
				return err
			}
		}
	}
	return x.guard.check()
}

// hashFiles hashes the files below a directory. It skips files that are deleted concurrently.
func hashFiles(dir string) (checksums, error) {
	all := checksums{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			var content []byte
			if content, err = os.ReadFile(filepath.Join(dir, name)); err == nil {
				all[name] = sha256.Sum256(content)
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return all, err
}

// readPointer returns the name of a run's latest or best checkpoint; empty without one.
func readPointer(dir, pointer string) string {
	name, _ := os.ReadFile(filepath.Join(dir, rundir.CheckpointsFolder, pointer))
	return strings.TrimSpace(string(name))
}

// savedUpdate returns the update of a run's latest checkpoint; 0 without one.
func savedUpdate(dir string) (update int) {
	_, _ = fmt.Sscanf(readPointer(dir, checkpoint.LatestFile), "update-%d", &update)
	return update
}
