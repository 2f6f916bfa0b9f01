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

	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

// minPollInterval is the shortest time between reads of a rerun's logs.
const minPollInterval = 200 * time.Millisecond

// rerun trains span x again with `mp train` in dir, and returns the segment that it logged. If it
// reaches the span's end, it sets x.resultCheckpoint. progress receives the latest update.
func (r *recording) rerun(ctx context.Context, x *span, o Options, dir string, progress func(update int)) (*segment, error) {
	spec := r.rerunSpec(x.segment, o)
	source := x.startCheckpoint
	spec.Replay = x.rerunPositions()
	if x.prev != nil {
		source = x.prev.resultCheckpoint
	}

	if err := r.stageRun(dir, spec, source); err != nil {
		return nil, err
	}
	if start := x.startEvent; start.TrainSHA256 != "" { // another run may have repacked the dataset with its own split
		if err := os.WriteFile(filepath.Join(dir, rundir.ReplayedPacksFile), fmt.Appendln(nil, start.TrainSHA256, start.ValSHA256, start.ExtraSHA256), perm.File); err != nil {
			return nil, fmt.Errorf("create a scratch directory: %w", err)
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, stderr, err := x.command(ctx, o, append([]string{"train", "--resume", dir, "--http", "none"}, o.workerFlags()...)...)
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("replay: %w", err)
	}

	var failed error
	ended := make(chan struct{})
	go func() {
		failed = c.Wait()
		close(ended)
	}()
	defer func() {
		cancel()
		<-ended
	}()

	rerunLog := &segment{}
	wait := minPollInterval
	for running := true; running; {
		select {
		case <-ended:
			running = false
		case <-time.After(wait):
		}

		readStart := time.Now()
		all, err := readSegments(dir, func(metrics.Event) {})
		if err != nil || ctx.Err() != nil {
			return nil, cmp.Or(ctx.Err(), err)
		}
		if len(all) == 0 {
			continue
		}

		rerunLog = all[0]
		if rerunLog.startEvent.Arithmetic != x.startEvent.Arithmetic {
			return nil, fmt.Errorf("%w: the run was computed on %s, but this machine has %s; verify it on the same type of hardware, which --gpus selects",
				job.ErrConfig, x.startEvent.Arithmetic, rerunLog.startEvent.Arithmetic)
		}
		if err := compareLibraries(rerunLog.startEvent.Versions, x.startEvent.Versions); err != nil {
			return nil, err
		}

		progress(rerunLog.end.update)
		wait = max(minPollInterval, 50*time.Since(readStart)) // the files of a long run take long to read
	}

	// A rerun saves a checkpoint at x.to and then exits with an error, which is its normal end.
	if _, reached := rerunLog.logged[x.to]; reached {
		x.resultCheckpoint, _, err = checkpoint.Latest(dir)
	} else if failed != nil {
		err = fmt.Errorf("replay: %s (%w)", lastLine(stderr), failed)
	}
	return rerunLog, err
}

// rerunPositions returns the job option that makes a rerun log its state wherever the run recorded
// one, and stop at the span's end.
func (x *span) rerunPositions() string {
	var all []string
	for _, p := range x.listIrregularStates() {
		if x.contains(p) && p != x.to {
			all = append(all, p.String())
		}
	}
	return strings.Join(append(all, x.to.String()), " ")
}

// listIrregularStates returns the positions, in order, of the recorded states that a rerun logs only on request.
func (s *segment) listIrregularStates() (all []position) {
	every := s.job.CheckpointEvery
	for _, c := range s.states {
		step := c.Update % s.steps
		atEpochEnd := c.Update == c.Epoch*s.steps
		atCheckpoint := step != 0 && every > 0 && step%every == 0
		isScheduled := atEpochEnd || atCheckpoint
		if c.Replay > 0 || !isScheduled {
			all = append(all, statePosition(c.State))
		}
	}
	slices.SortFunc(all, position.compare)
	return slices.Compact(all)
}

// rerunSpec returns a segment's job, with the paths of the files that are available now.
func (r *recording) rerunSpec(s *segment, o Options) job.Spec {
	spec := s.job
	spec.ReshardAfter = "" // only the recorded changes apply
	spec.Init = r.initPath(s)
	spec.Resume = ""
	if s.parent == nil && s.resumed() {
		spec.Init = ""
		spec.InitPartial = false
		spec.Resume = r.job.Resume
	}

	if s.startEvent.TrainSHA256 == r.lastSegment().startEvent.TrainSHA256 || !fspath.Exists(spec.Data) {
		spec.Data = r.located.Data
	}
	if spec.ExtraData != "" && s.startEvent.ExtraSHA256 == r.lastSegment().startEvent.ExtraSHA256 {
		spec.ExtraData = cmp.Or(o.ExtraData, r.located.ExtraData)
	}
	if spec.TeacherSHA256 == r.job.TeacherSHA256 { // a later resume may have found it elsewhere
		spec.Teacher = r.job.Teacher
	}
	if o.Data != "" {
		spec.Data = o.Data
	}
	return spec
}

// command returns an mp command that is restricted to the segment's CPU instruction set.
func (s *segment) command(ctx context.Context, o Options, args ...string) (c *exec.Cmd, stderr *bytes.Buffer, err error) {
	program, err := os.Executable()
	if err != nil {
		return nil, nil, fmt.Errorf("locate the mp executable: %w", err)
	}
	c = exec.CommandContext(ctx, program, args...)
	stderr = &bytes.Buffer{}
	c.Env = o.ChildEnv(s.startEvent.Arithmetic)
	c.Stderr = stderr
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) } // lets it stop its workers
	return c, stderr, nil
}

func lastLine(stderr *bytes.Buffer) string {
	lines := strings.Split(strings.TrimSpace(stderr.String()), "\n")
	return lines[len(lines)-1]
}

// stageRun creates the run directory dir with a job, a link to r's input files and, unless source
// is empty, a copy of that checkpoint as its latest.
func (r *recording) stageRun(dir string, spec job.Spec, source string) error {
	checkpoints := filepath.Join(dir, rundir.CheckpointsFolder)
	text, specErr := spec.YAML()
	inputs, pathErr := filepath.Abs(filepath.Join(r.dir, rundir.InputsFolder))
	err := errors.Join(specErr, pathErr)
	if err == nil {
		err = os.MkdirAll(checkpoints, perm.Dir)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, rundir.JobFile), text, perm.File)
	}
	if err == nil && fspath.Exists(inputs) {
		err = os.Symlink(inputs, filepath.Join(dir, rundir.InputsFolder))
	}
	if err != nil {
		return fmt.Errorf("create a scratch directory: %w", err)
	}

	if source == "" {
		return nil
	}
	if err := copyDir(source, filepath.Join(checkpoints, filepath.Base(source))); err != nil {
		return err
	}
	return checkpoint.SetLatest(checkpoints, filepath.Base(source))
}

func copyDir(from, to string) error {
	files, err := os.ReadDir(from)
	if err == nil {
		err = os.Mkdir(to, perm.Dir)
	}
	if err != nil {
		return fmt.Errorf("copy a checkpoint: %w", err)
	}
	for _, f := range files {
		if err := copyFile(filepath.Join(from, f.Name()), filepath.Join(to, f.Name())); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(from, to string) error {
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
