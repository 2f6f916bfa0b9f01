package localcluster

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"mp/checkpoint"
	"mp/coordinator/server"
	"mp/job"
)

// place keeps a run together whose directory people rename or move while it trains: coordinator, NATS server and workers know it by the
// name that it had at the start. A renamed one is linked under that name until the run ends, one that went to another folder comes back.
// It is for one goroutine.
type place struct {
	dir     string // by the name that it had
	spec    job.Spec
	owner   checkpoint.RunInfo // zero until the job is submitted
	held    *os.File           // it, wherever it is
	renamed string             // what it is called now; empty: as it was
}

func holdPlace(dir string, spec job.Spec) (*place, error) {
	f, err := checkpoint.Lock(dir)
	if errors.Is(err, checkpoint.ErrInUse) {
		return nil, fmt.Errorf("%w; stop that first, or resume a copy: `mp jobs fetch` makes one of a cluster's job", err)
	}
	if err != nil {
		return nil, err
	}
	return &place{dir: dir, spec: spec, held: f}, nil
}

// setOwner records that a job continues the run.
func (p *place) setOwner(job checkpoint.RunInfo) error {
	earlier, err := checkpoint.ReadRunInfo(p.dir)
	if err != nil {
		return err
	}
	p.owner = job.Continuing(earlier)
	return checkpoint.SetOwner(p.dir, p.owner)
}

// now is the directory's name for people.
func (p *place) now() string {
	if p.renamed != "" {
		return p.renamed
	}
	return p.dir
}

// look returns what a person should know when the directory is not where it was, and puts that right.
func (p *place) look() (news string, err error) {
	held, err := p.held.Stat()
	if err != nil {
		return "", fmt.Errorf("locate the run directory: %w", err)
	}
	if there, err := os.Stat(p.dir); err == nil && os.SameFile(there, held) {
		return "", nil
	}
	now, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", p.held.Fd()))
	if err != nil {
		return "", fmt.Errorf("locate the run directory: %w", err)
	}
	if held.Sys().(*syscall.Stat_t).Nlink == 0 {
		return p.replace()
	}
	if err := p.takeIn(now); err != nil {
		return "", fmt.Errorf("merge the run's files in %s and %s: %w", p.dir, now, err)
	}
	p.renamed = ""
	if here, err := filepath.EvalSymlinks(filepath.Dir(p.dir)); err == nil {
		if here, err = filepath.Abs(here); err == nil && here == filepath.Dir(now) {
			name := filepath.Base(now)
			if err := os.Symlink(name, p.dir); err != nil {
				return "", fmt.Errorf("link the run directory: %w", err)
			}
			p.renamed = filepath.Join(filepath.Dir(p.dir), name)
			return fmt.Sprintf("the run directory was renamed to %s; training continues there, and %s links to it until the run ends", p.renamed, p.dir), nil
		}
	}
	if err := os.MkdirAll(filepath.Dir(p.dir), 0o755); err != nil {
		return "", err
	}
	if err := os.Rename(now, p.dir); err != nil {
		return "", fmt.Errorf("the run directory was moved to %s during training and cannot be moved back: %w", now, err)
	}
	return fmt.Sprintf("the run directory was moved to %s during training and has been moved back to %s; move it after the run ends", now, p.dir), nil
}

// replace makes the directory again that somebody removed.
func (p *place) replace() (news string, err error) {
	if err := os.MkdirAll(p.dir, 0o755); err != nil {
		return "", fmt.Errorf("recreate the run directory: %w", err)
	}
	f, err := checkpoint.Lock(p.dir)
	if err != nil {
		return "", err
	}
	p.held.Close()
	p.held, p.renamed = f, ""
	if p.owner.UID != "" {
		if err := p.setOwner(p.owner); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("the run directory %s was deleted during training: earlier logs and checkpoints are lost, and the next checkpoint recreates it; press Ctrl-C to stop", p.dir),
		server.WriteJob(p.dir, p.spec)
}

// takeIn moves what was written under the old name since into the directory: lines behind those that are there, and files in the place of
// older ones.
func (p *place) takeIn(now string) error {
	info, err := os.Lstat(p.dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode()&fs.ModeSymlink != 0: // ours, of the time before
		return os.Remove(p.dir)
	}
	err = filepath.WalkDir(p.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rest, err := filepath.Rel(p.dir, path)
		if err != nil || rest == "." {
			return err
		}
		to := filepath.Join(now, rest)
		_, missing := os.Lstat(to)
		switch {
		case d.IsDir() && missing == nil:
			return nil // its files come one by one
		case missing == nil && strings.HasSuffix(path, ".jsonl"):
			return appendFile(to, path)
		}
		if err := os.Rename(path, to); err != nil {
			return err
		}
		if d.IsDir() {
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		return err
	}
	return os.RemoveAll(p.dir)
}

// appendFile adds the bytes of one file to another.
func appendFile(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}

// release ends the watch; a directory that was renamed has its new name alone.
func (p *place) release() error {
	err := p.held.Close()
	if p.renamed != "" {
		err = errors.Join(err, os.Remove(p.dir))
	}
	return err
}
