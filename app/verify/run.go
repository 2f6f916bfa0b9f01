package verify

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
)

// recording is the content of a run directory.
type recording struct {
	dir         string
	job         job.Spec   // of job.yaml
	located     job.Spec   // job, with paths of its datasets that are valid in the working directory
	segments    []*segment // one per period of training with the same job, in order
	checkpoints []*savedCheckpoint
	history     metrics.History // the logged metrics; its Coverage tracks which epochs they cover
}

// loadRecording reads a run's job, logs and checkpoints.
func loadRecording(dir string) (*recording, error) {
	if err := checkpoint.CheckRunVersion(dir); err != nil {
		return nil, err
	}
	spec, err := run.Spec(dir)
	if cause, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(cause, fs.ErrPermission) {
		return nil, fmt.Errorf("read run: %w", cause)
	}
	if _, statErr := os.Stat(filepath.Join(dir, rundir.JobFile)); statErr != nil {
		return nil, fmt.Errorf("%w: %s is not a run directory: it has no %s", job.ErrConfig, dir, rundir.JobFile)
	}
	if err != nil {
		return nil, err
	}

	r := &recording{dir: dir, job: spec, located: run.LocateDatasets(dir, spec)}
	if r.segments, err = readSegments(dir, r.history.Add); err != nil {
		return nil, err
	}
	if err := r.readCheckpoints(); err != nil {
		return nil, err
	}
	for _, s := range r.segments {
		r.resolveOrigin(s)
	}
	return r, nil
}

// readSegments divides a run's logs into segments. It also passes every event that it reads to the
// callback each.
func readSegments(dir string, each func(metrics.Event)) ([]*segment, error) {
	events, err := run.StrictEvents(dir, isVerified)
	if err != nil {
		return nil, err
	}

	var all []*segment
	var early []metrics.Event // metrics that precede the first start, which may have been recovered late
	for e := range events {
		each(e)
		if len(all) > 0 {
			all[len(all)-1].add(e)
		} else if _, isMetric := eventPosition(e); isMetric || e.ChangesRounding() || hasShardChanges(e) {
			early = append(early, e)
		}
		if e.Start == nil {
			continue
		}

		var spec job.Spec
		if err := json.Unmarshal(e.Start.Job, &spec); err != nil || spec.Epochs < 1 || e.Start.Updates < spec.Epochs {
			return nil, fmt.Errorf("%w: %s records a start without a valid job", job.ErrConfig, filepath.Join(dir, rundir.EventsFile))
		}
		all = applyStart(all, *e.Start, spec) // continues the last segment or appends one
		for _, m := range early {
			all[0].add(m)
		}
		early = nil
	}
	return all, nil
}

// isVerified reports whether verification uses an event.
func isVerified(e metrics.Event) bool {
	_, isMetric := eventPosition(e)
	return isMetric || e.Start != nil || e.View != nil || e.ChangesRounding() || hasShardChanges(e)
}

// resolveOrigin determines a segment's origin, the state that it starts from, using the
// checkpoints. If that state cannot be reproduced, it sets s.originProblem to the reason. If the
// segment cannot be rerun at all, it sets s.rerunProblem.
func (r *recording) resolveOrigin(s *segment) {
	p := s.parent
	switch {
	case s.startEvent.Arithmetic == "":
		s.rerunProblem = "the version that trained them did not record weight digests"
	case s.startEvent.Arithmetic == job.MixedArithmetic:
		s.rerunProblem = "they were trained with --mixed-devices, which is not reproducible bit for bit"
	case s.hasOtherRevision():
		s.rerunProblem = "this version's arithmetic may differ, so replay them with the one that trained them, mp " + s.startEvent.Version
	case p == nil && s.resumed():
		if !r.hasInput(r.job.Resume) {
			s.originProblem = "the checkpoint that the run started from is not available"
		}
	case p == nil:
		if init := r.initPath(s); init != "" && !r.hasInput(init) {
			s.originProblem = fmt.Sprintf("the initial weights %q are not available", init)
		}
	}
}

// roundingChange explains why a run with a metrics.TopicRounding event may differ from its rerun.
const roundingChange = "the run lacked GPU memory for a convolution's workspace, so cuDNN used another algorithm"

// hasRoundingChange reports whether the run's weights depend on the free memory that its GPUs had.
func (r *recording) hasRoundingChange() bool {
	return slices.ContainsFunc(r.segments, func(s *segment) bool { return s.roundingChanged })
}

// initPath returns the file of a segment's initial weights.
func (r *recording) initPath(s *segment) string {
	if r.hasInput(s.job.Init) {
		return s.job.Init
	}
	return cmp.Or(r.job.Init, s.job.Init)
}

// hasInput reports whether a file that a job names is in the run's directory or at its path.
func (r *recording) hasInput(path string) bool {
	return path != "" && fspath.Exists(run.LocateInputs(r.dir, job.Spec{Init: path}).Init)
}

// lastSegment returns the latest segment that trained or validated anything, or the latest of all
// if none did.
func (r *recording) lastSegment() *segment {
	for _, s := range slices.Backward(r.segments) {
		if s.begin.before(s.end) {
			return s
		}
	}
	return r.segments[len(r.segments)-1]
}

// missingEpochs describes the epochs that were completed, according to the logs or the checkpoints,
// but whose results are not in the logs.
func (r *recording) missingEpochs() []string {
	done := r.history.Coverage.Done()
	for _, c := range r.checkpoints {
		if c.readErr == nil {
			done = max(done, c.Epoch)
		}
	}
	missing := r.history.Coverage.Missing(done)
	// Versions that logged no origin could stop validating after a change of the batch size.
	mayLackValidations := func(s *segment) bool {
		return s.hasOtherRevision() && s.parent != nil && s.startEvent.From == nil && !s.parent.job.SameBatches(s.job)
	}
	if missing == "" || slices.ContainsFunc(r.segments, mayLackValidations) {
		return nil
	}
	return []string{"the metrics of " + missing + " are missing"}
}

// checkLogs returns the gaps and contradictions in job.yaml and the logs.
func (r *recording) checkLogs() (problems []string) {
	problems = append(r.missingEpochs(), r.checkShardChanges()...)
	last := r.lastSegment()
	first := slices.Index(r.segments, last)
	if !last.finished() { // job.yaml is written after the first update, which a kill may prevent
		first = max(first-1, 0)
	}

	changes := func(s *segment) []string {
		j := r.job
		if j.ImageSize == job.Auto || j.ValSize == job.Auto { // workers resolved them
			j.ImageSize = s.job.ImageSize
			j.ValSize = s.job.ValSize
			j.Scale = s.job.Scale
			j.Interpolation = s.job.Interpolation
		}
		if j.Data == job.WorkersDataset && j.Orientation == "" { // their packs decided it
			j.Orientation = s.job.Orientation
		}
		return s.job.Changes(j)
	}
	if !slices.ContainsFunc(r.segments[first:], func(s *segment) bool { return len(changes(s)) == 0 }) {
		problems = append(problems, fmt.Sprintf("%s differs from the job that was trained: %s", rundir.JobFile, changes(last)[0]))
	}

	for _, s := range r.segments {
		precedesStart := func(e metrics.Event) bool {
			p, _ := eventPosition(e)
			return p.update < s.begin.update
		}
		if slices.ContainsFunc(s.events, precedesStart) {
			problems = append(problems, fmt.Sprintf("training that starts at update %d has metrics of earlier updates", s.begin.update))
		}
		for _, c := range s.states {
			if c.checkpoint == "" && c.OptimizerSHA256 != "" && s.startEvent.Arithmetic == "" { // the same version introduced both
				problems = append(problems,
					fmt.Sprintf("training that starts at update %d has digests, but does not record its processor", s.begin.update))
				break
			}
			// Other versions may have logged a stop between the replays of a batch at the position before it.
			mayBeMisplaced := s.hasOtherRevision() && s.job.Replays() > 1
			if c.checkpoint == "" && s.contradicts(c) && !mayBeMisplaced {
				problems = append(problems, fmt.Sprintf("different weights are recorded for update %d", c.Update))
				break
			}
		}
	}
	return problems
}
