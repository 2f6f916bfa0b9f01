package verify

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mp/app/launch"
	"mp/data"
	"mp/data/pack"
	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
)

// lossTolerance is the relative tolerance for the loss of identical weights, since another batch
// size changes the rounding.
const lossTolerance = 1e-4

// savedCheckpoint is a checkpoint in the run directory.
type savedCheckpoint struct {
	metrics.State // computed from its files; without OptimizerSHA256 for a best checkpoint
	name, path    string
	job           job.Spec
	segment       *segment // the period of training with one job that wrote it; nil if the log has none
	readErr       error    // why it cannot be read
}

// isStartOf reports whether a segment was resumed from the checkpoint.
func (c *savedCheckpoint) isStartOf(s *segment) bool {
	if from := s.startEvent.From; from != nil {
		return statePosition(c.State) == statePosition(*from) && c.SHA256 == from.SHA256
	}
	return s.resumed() && c.segment == s.parent && c.Update == s.from.update
}

// readPointer returns the name in checkpoints/latest or checkpoints/best, or "" if the file does
// not exist.
func (r *recording) readPointer(file string) (string, error) {
	name, err := os.ReadFile(filepath.Join(r.dir, rundir.CheckpointsFolder, file))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("read run: %w", err)
	}
	return strings.TrimSpace(string(name)), nil
}

// readCheckpoints reads every checkpoint that exists or that a pointer names into r.checkpoints. It
// adds the state of each resumable one to the segment that wrote it.
func (r *recording) readCheckpoints() error {
	dir := filepath.Join(r.dir, rundir.CheckpointsFolder)
	updates, err1 := glob.In(dir, "update-*")
	bests, err2 := glob.In(dir, "best-*")
	latest, err3 := r.readPointer(checkpoint.LatestFile)
	best, err4 := r.readPointer(checkpoint.BestFile)
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return fmt.Errorf("list checkpoints: %w", err)
	}

	paths := append(updates, bests...)
	for _, name := range []string{latest, best} {
		if path := filepath.Join(dir, name); name != "" && !slices.Contains(paths, path) {
			paths = append(paths, path)
		}
	}

	for _, path := range paths {
		c := &savedCheckpoint{name: filepath.Base(path), path: path}
		r.checkpoints = append(r.checkpoints, c)
		if c.readErr = c.read(); c.readErr != nil {
			continue
		}
		// Choose the latest matching segment, unless an earlier one recorded these weights.
		for _, s := range r.segments {
			beginsEarlier := s.begin.update < c.Update
			beginsHere := s.begin.update == c.Update && !c.isStartOf(s)
			afterStart := beginsEarlier || beginsHere
			fits := s.hasJob(c.job) && afterStart
			isLoggedEarlier := c.segment != nil && c.segment.logged[statePosition(c.State)].SHA256 == c.SHA256
			if fits && !isLoggedEarlier {
				c.segment = s
			}
		}
		if c.segment != nil && c.OptimizerSHA256 != "" {
			c.segment.addState(recordedState{c.State, c.name})
		}
	}
	return nil
}

// read fills in c's state and job from its files, and checks that they match its name.
func (c *savedCheckpoint) read() error {
	if _, err := os.Stat(c.path); err != nil {
		return errors.New("a pointer file names it, but it does not exist")
	}
	o, err := checkpoint.Open(c.path)
	if errors.Is(err, checkpoint.ErrFormat) {
		return errors.New("checksum mismatch: its files are corrupt or were modified")
	}
	if err != nil {
		return err
	}
	defer o.Close()

	c.Epoch = o.Meta.Epoch
	c.Update = o.Meta.Step
	c.SHA256 = o.Digest()
	kind, numbers, _ := strings.Cut(c.name, "-")
	if kind != "best" {
		c.OptimizerSHA256 = cmp.Or(o.SlimmedDigest, checkpoint.Digest(o.Optimizer))
	}

	named := -1
	_, _ = fmt.Sscanf(numbers, "%d-%d", &named, &c.Replay) // most names have one number
	if named != c.Update {
		return fmt.Errorf("it contains the state of update %d", c.Update)
	}

	err = json.Unmarshal(o.Meta.Job, &c.job)
	if kind == "best" || c.job.Replays() <= 1 { // the second number only made the name unique
		c.Replay = 0
	}
	return err
}

// checkCheckpoints compares the resumable checkpoints with the log, and adds the results to v.
// Those that the log lacks are left to spans, the ranges of updates that will be rerun.
func (r *recording) checkCheckpoints(v *result.VerifyResult, spans []*span) {
	for _, c := range r.checkpoints {
		what := "checkpoint " + c.name
		problem := ""
		var logged recordedState
		if c.segment != nil {
			logged = c.segment.logged[statePosition(c.State)]
		}
		switch {
		case c.readErr != nil:
			problem = c.readErr.Error()
		case c.OptimizerSHA256 == "": // a best checkpoint, which is not resumable; checkBest checks it
			continue
		case c.segment == nil && !slices.ContainsFunc(r.segments, c.isStartOf):
			problem = "it was written by a job that is not in the run's log"
		case logged.SHA256 == "":
			if !slices.ContainsFunc(spans, func(x *span) bool { return x.segment == c.segment && x.contains(statePosition(c.State)) }) {
				v.Unchecked = append(v.Unchecked, what+": its checksums are valid, but the log has no digest to compare it with")
			}
			continue
		case logged.SHA256 != c.SHA256:
			problem = "its weights differ from those in the run's log"
		case stateDifference(logged.State, c.State) != "":
			problem = "its optimizer state differs from that in the run's log"
		}
		v.Checks = append(v.Checks, newCheck(what, problem))
	}
}

// newCheck returns a check that has passed if all problems are empty.
func newCheck(what string, problems ...string) result.VerifyCheck {
	problems = slices.DeleteFunc(problems, func(p string) bool { return p == "" })
	return result.VerifyCheck{Name: what, Passed: len(problems) == 0, Problems: problems}
}

// checkBest validates the run's best checkpoint again, by running `mp evaluate` in scratch with the
// job that wrote the checkpoint. It adds the comparison with the log to v.Checks, or the reason why
// none is possible to v.Unchecked.
func (r *recording) checkBest(ctx context.Context, v *result.VerifyResult, o Options, scratch string) error {
	name, err := r.readPointer(checkpoint.BestFile)
	if err != nil {
		return err
	}

	last := r.lastSegment()
	newest, _ := r.bestValidation(func(_ *segment, x *metrics.Validation) bool { return r.history.Includes(x) })
	i := slices.IndexFunc(r.checkpoints, func(c *savedCheckpoint) bool { return c.name == name })
	if i < 0 {
		if newest != nil {
			v.Unchecked = append(v.Unchecked, fmt.Sprintf("the best checkpoint (epoch %d) is missing", newest.Epoch))
		}
		return nil
	}

	c := r.checkpoints[i]
	start := time.Now()
	if c.readErr != nil {
		return nil // checkCheckpoints reports it
	}

	what := "checkpoint " + c.name
	// A job that rolls back after catastrophic overfitting (WatchRollback) saves its best
	// checkpoint again after a resume, so any segment may have logged the validation.
	recorded, s := r.bestValidation(func(s *segment, x *metrics.Validation) bool {
		return x.Epoch == c.Epoch && (s == c.segment || c.job.AdvWatch == job.WatchRollback)
	})
	// A kill can come between a validation and its checkpoints, but not after the last checkpoint.
	complete := slices.ContainsFunc(r.checkpoints, func(c *savedCheckpoint) bool {
		return c.segment == last && c.Epoch >= last.job.Epochs && c.OptimizerSHA256 != ""
	})
	superseded := complete && newest != nil && newest.Epoch != c.Epoch
	mayBeUnlogged := !last.finished() || r.segments[0].begin.epoch >= c.Epoch
	switch {
	case recorded == nil && mayBeUnlogged:
		v.Unchecked = append(v.Unchecked, what+": its checksums are valid, but the log has no validation result for it")
		return nil
	case recorded == nil, superseded && r.history.Includes(recorded):
		v.Checks = append(v.Checks, newCheck(what, "the log does not record it as the best"))
		return nil
	case s.rerunProblem != "":
		v.Unchecked = append(v.Unchecked, what+": its checksums are valid, but its validation cannot be repeated either")
		return nil
	case c.job.Noise > 0 || c.job.IsUnsupervised(): // mp evaluate measures the accuracy on clean images
		// "replay" means a rerun by mp verify.
		v.Unchecked = append(v.Unchecked, what+": its checksums are valid, but only a replay of its epoch repeats a validation with --noise or without labels")
		return nil
	}

	dir := filepath.Join(scratch, "best")
	if err := r.stageRun(dir, r.rerunSpec(s, o), c.path); err != nil {
		return err
	}
	if err := checkpoint.SetBest(filepath.Join(dir, rundir.CheckpointsFolder), c.name); err != nil {
		return err
	}
	if err := o.restorePack(ctx, r.rerunSpec(s, o), s.startEvent.ValSHA256); err != nil {
		return err
	}

	problem := ""
	for _, images := range listValidationSources(r.rerunSpec(s, o), s.startEvent.ValSHA256) {
		found, err := s.validateAgain(ctx, o, append([]string{dir}, images...), recorded)
		if err != nil {
			return err
		}
		if found == "" {
			problem = ""
			break
		}
		problem = cmp.Or(problem, found)
	}

	if d := r.describeOtherLibraries(s); problem != "" && d != "" {
		v.Unchecked = append(v.Unchecked, what+": its checksums are valid, but it was validated with "+d)
		return nil
	}

	check := newCheck(what, problem)
	check.Seconds = time.Since(start).Seconds()
	v.Checks = append(v.Checks, check)
	return nil
}

// restorePack brings back a job's pack if another program has overwritten it. A replay does that by itself.
func (o Options) restorePack(ctx context.Context, spec job.Spec, hash string) error {
	if !pack.NeedsRestoring(launch.PackFolders(spec.Data), hash) {
		return nil
	}
	options, err := launch.PackOptionsFor(spec)
	if err != nil {
		return err
	}
	options.IsRecorded = true
	found, err := o.FindPacks(ctx, spec.Data, options)
	if err != nil {
		return err
	}
	return found.Restore(ctx, hash)
}

// listValidationSources returns the arguments DATA of `mp evaluate` to try: the run's own pack if it exists,
// because the dataset may have been edited, and then none, because the pack may be damaged.
func listValidationSources(spec job.Spec, hash string) [][]string {
	p := pack.OpenByHash(launch.PackFolders(spec.Data), data.Val, hash)
	if p == nil {
		return [][]string{nil}
	}
	defer p.Close()
	return [][]string{{p.Path()}, nil}
}

// validateAgain runs `mp evaluate`, and returns how its result differs from the recorded one, or "".
func (s *segment) validateAgain(ctx context.Context, o Options, args []string, recorded *metrics.Validation) (problem string, err error) {
	p, stderr, err := s.command(ctx, o, append([]string{"evaluate", "--json"}, args...)...)
	if err != nil {
		return "", err
	}
	var out bytes.Buffer
	p.Stdout = &out
	err = p.Run()
	switch {
	case ctx.Err() != nil:
		return "", ctx.Err()
	case p.ProcessState.ExitCode() == exitcode.Failed: // this machine failed, for example its GPU
		return "", fmt.Errorf("validate the best checkpoint: %s", lastLine(stderr))
	case err != nil:
		return lastLine(stderr), nil
	}

	var got metrics.Validation
	if err := json.Unmarshal(out.Bytes(), &got); err != nil {
		return "", fmt.Errorf("validate the best checkpoint: %w", err)
	}
	if sameValidation(&got, recorded) {
		return "", nil
	}
	return fmt.Sprintf("recorded top-1 %.2f %% and loss %.4f, measured %.2f %% and %.4f", recorded.Top1, recorded.Loss, got.Top1, got.Loss), nil
}

// sameValidation reports whether two validations have equal accuracies and, within the tolerance, equal losses.
func sameValidation(got, recorded *metrics.Validation) bool {
	lossMatches := math.Abs(float64(got.Loss-recorded.Loss)) <= lossTolerance*float64(recorded.Loss)+1e-7
	return got.Top1 == recorded.Top1 && got.Top5 == recorded.Top5 && lossMatches
}

// bestValidation returns the newest validation that was the best at its time and that match accepts, with its segment; nil if there is none.
func (r *recording) bestValidation(match func(*segment, *metrics.Validation) bool) (*metrics.Validation, *segment) {
	for _, s := range slices.Backward(r.segments) {
		var newest *metrics.Validation
		for _, e := range s.events { // a validation that was delayed or recovered may follow later ones
			v := e.Validation
			if v == nil || !v.Best || !match(s, v) {
				continue
			}
			if newest == nil || v.Epoch >= newest.Epoch {
				newest = v
			}
		}
		if newest != nil {
			return newest, s
		}
	}
	return nil, nil
}
