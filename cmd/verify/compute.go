package verify

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/job"
	"mp/localcluster"
	"mp/metrics"
)

// look is how often the files of the computing are read, at most.
const look = 200 * time.Millisecond

// replay trains a stretch again with `mp train` in dir, and returns what that recorded. progress receives the newest update.
func (r *run) replay(ctx context.Context, x *stretch, o options, dir string, progress func(update int)) (*segment, error) {
	spec, source := r.jobOf(x.segment, o), x.source
	spec.Replay = x.positions()
	if x.after != nil {
		source = x.after.result
	}
	if err := r.stage(dir, spec, source); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, stderr, err := x.child(ctx, append([]string{"train", "--resume", dir, "--http", "none"}, o.layout()...)...)
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("replay: %w", err)
	}
	var failed error
	ended := make(chan struct{})
	go func() { failed = c.Wait(); close(ended) }()
	defer func() { cancel(); <-ended }()

	again := &segment{}
	for wait, running := look, true; running; {
		select {
		case <-ended:
			running = false
		case <-time.After(wait):
		}
		began := time.Now()
		all, err := readSegments(dir, func(metrics.Event) {})
		if err != nil || ctx.Err() != nil {
			return nil, cmp.Or(ctx.Err(), err)
		}
		if len(all) == 0 {
			continue
		}
		if again = all[0]; again.start.Arithmetic != x.start.Arithmetic {
			return nil, fmt.Errorf("%w: the run was computed on %s, but this machine has %s; verify it on the same type of hardware", job.ErrConfig, x.start.Arithmetic, again.start.Arithmetic)
		}
		if d := again.start.Difference(x.start.Versions); d != "" {
			return nil, fmt.Errorf("%w: this machine has %s, which the run used: verify it with the same versions", job.ErrConfig, d)
		}
		progress(again.end.update)
		wait = max(look, 50*time.Since(began)) // the files of a long run take long to read
	}
	// The job ends with an error at its last position, with a checkpoint there.
	if _, reached := again.logged[x.to]; reached {
		x.result, _, err = checkpoint.Latest(dir)
	} else if failed != nil {
		err = fmt.Errorf("replay: %s (%w)", lastLine(stderr), failed)
	}
	return again, err
}

// positions is the job option that makes a replay record every state that the stretch claims, and stop at its end. It leaves out the states
// that the job records anyway, since a job's size is limited.
func (x *stretch) positions() string {
	var all []string
	for _, c := range x.claims {
		p, step := at(c.State), c.Update%x.steps
		every := x.job.CheckpointEvery
		regular := p.replay == 0 && (p.update == p.epoch*x.steps || step != 0 && every > 0 && step%every == 0)
		if x.has(p) && p != x.to && !regular && !slices.Contains(all, p.String()) {
			all = append(all, p.String())
		}
	}
	return strings.Join(append(all, x.to.String()), " ")
}

// jobOf is a segment's job, with the files that are available now.
func (r *run) jobOf(s *segment, o options) job.Spec {
	spec := s.job
	if spec.Init, spec.Resume = r.initOf(s), ""; s.parent == nil && s.resumed() {
		spec.Init, spec.InitPartial, spec.Resume = "", false, r.job.Resume
	}
	if s.start.TrainSHA256 == r.last().start.TrainSHA256 || !exists(spec.Data) {
		spec.Data = r.job.Data
	}
	if spec.ExtraData != "" && s.start.ExtraSHA256 == r.last().start.ExtraSHA256 {
		spec.ExtraData = cmp.Or(o.extraData, r.job.ExtraData)
	}
	if o.data != "" {
		spec.Data = o.data
	}
	return spec
}

// child is this program with other arguments, limited to the instructions that the segment was computed with.
func (s *segment) child(ctx context.Context, args ...string) (c *exec.Cmd, stderr *bytes.Buffer, err error) {
	program, err := os.Executable()
	if err != nil {
		return nil, nil, fmt.Errorf("locate the mp executable: %w", err)
	}
	c, stderr = exec.CommandContext(ctx, program, args...), &bytes.Buffer{}
	c.Env, c.Stderr = append(localcluster.ChildEnv(os.Environ()), cli.InstructionLimits(s.start.Arithmetic)...), stderr
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) } // it ends its workers
	return c, stderr, nil
}

func lastLine(stderr *bytes.Buffer) string {
	lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
	return lines[len(lines)-1]
}

// stage makes a run in dir with a job and, unless source is empty, a copy of that checkpoint as its latest.
func (r *run) stage(dir string, spec job.Spec, source string) error {
	checkpoints := filepath.Join(dir, checkpoint.CheckpointsFolder)
	text, err1 := spec.YAML()
	inputs, err2 := filepath.Abs(filepath.Join(r.dir, checkpoint.InputsFolder))
	err := errors.Join(err1, err2, os.MkdirAll(checkpoints, 0o755), os.WriteFile(filepath.Join(dir, checkpoint.JobFile), text, 0o644))
	if err == nil && exists(inputs) {
		err = os.Symlink(inputs, filepath.Join(dir, checkpoint.InputsFolder))
	}
	if err != nil {
		return fmt.Errorf("create a scratch directory: %w", err)
	}
	if source == "" {
		return nil
	}
	if err := cloneFolder(source, filepath.Join(checkpoints, filepath.Base(source))); err != nil {
		return err
	}
	return checkpoint.SetLatest(checkpoints, filepath.Base(source))
}

func cloneFolder(from, to string) error {
	files, err := os.ReadDir(from)
	if err == nil {
		err = os.Mkdir(to, 0o755)
	}
	if err != nil {
		return fmt.Errorf("copy a checkpoint: %w", err)
	}
	for _, f := range files {
		if err := clone(filepath.Join(from, f.Name()), filepath.Join(to, f.Name())); err != nil {
			return err
		}
	}
	return nil
}

func clone(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return fmt.Errorf("copy a run file: %w", err)
	}
	defer in.Close()
	out, err := os.Create(to)
	if err != nil {
		return fmt.Errorf("copy a run file: %w", err)
	}
	_, err = io.Copy(out, in)
	if err = errors.Join(err, out.Close()); err != nil {
		return fmt.Errorf("copy a run file: %w", err)
	}
	return nil
}
