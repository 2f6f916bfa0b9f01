package membership

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// specFields holds the options of a job's specification, a job.Spec, that membership reads.
type specFields struct {
	Name    string `json:"name"`
	Model   string `json:"model"`
	Shards  int64  `json:"shards"`
	Batch   int64  `json:"batch-size"`
	Epochs  int64  `json:"epochs"`
	Keep    int64  `json:"keep-checkpoints"`
	Resume  string `json:"resume"` // the checkpoint to resume from; empty: none
	HeldOut int64  `json:"adv-watch-images"`

	DropLast bool `json:"drop-last"`
}

// describeBest names the best epoch of a finished job, with its accuracy unless the job is unsupervised.
func (j *Job) describeBest(o *Outcome) string {
	var spec struct{ Outputs string } // see job.Spec.IsUnsupervised
	if json.Unmarshal(j.Spec, &spec) == nil && spec.Outputs != "" {
		return fmt.Sprintf("best epoch %d", o.BestEpoch)
	}
	return fmt.Sprintf("best top-1 %.2f %%, top-5 %.2f %% in epoch %d", o.BestTop1, o.BestTop5, o.BestEpoch)
}

// applySubmit validates a job and appends it to the queue. A repeated request, one with the same
// idempotency key, returns the existing job.
func (a *applier) applySubmit(c *Submit) Result {
	if len(c.Spec) > maxSpec {
		return failf("submit a specification of %d bytes: %w", len(c.Spec), ErrJob)
	}
	var f specFields
	var spec bytes.Buffer
	if err := json.Unmarshal(c.Spec, &f); err != nil {
		return failf("submit: read specification: %w: %w", ErrJob, err)
	}
	if err := json.Compact(&spec, c.Spec); err != nil {
		return failf("submit: read specification: %w: %w", ErrJob, err)
	}

	if c.Attack != nil {
		f.Shards = 1
		f.Epochs = 1
	}
	hasMaxBelowMin := c.MaxWorkers != 0 && c.MaxWorkers < c.MinWorkers
	switch {
	case f.Shards < 1 || f.Shards > maxShards:
		return failf("submit: %d shards; must be 1 to %d: %w", f.Shards, maxShards, ErrJob)
	case f.Batch < 1 || f.Batch > 1<<30:
		return failf("submit: batch size %d; must be at least 1: %w", f.Batch, ErrJob)
	case f.Epochs < 1 || f.Epochs > 1<<30:
		return failf("submit: %d epochs; must be at least 1: %w", f.Epochs, ErrJob)
	case f.Keep < 0 || f.Keep > maxFiles/4:
		return failf("submit: %d checkpoints to keep; must be 1 to %d: %w", f.Keep, maxFiles/4, ErrJob)
	case f.HeldOut < 0 || f.HeldOut > 1<<30:
		return failf("submit: %d held-out images; must be 0 or more: %w", f.HeldOut, ErrJob)
	case len(c.AutoOptions) > maxAutoOptions || slices.ContainsFunc(c.AutoOptions, func(name string) bool { return len(name) > maxName }):
		return failf("submit: %d automatic options; the limit is %d: %w", len(c.AutoOptions), maxAutoOptions, ErrJob)
	case c.MinWorkers > maxWorkers:
		return failf("submit: minimum of %d workers; must be 0 to %d: %w", c.MinWorkers, maxWorkers, ErrJob)
	case c.MaxWorkers > maxWorkers || hasMaxBelowMin:
		return failf("submit: maximum of %d workers; must be %d to %d: %w", c.MaxWorkers, max(1, c.MinWorkers), maxWorkers, ErrJob)
	}
	if err := checkInputs(c.Inputs); err != nil {
		return Result{Err: fmt.Errorf("submit: %w", err)}
	}
	if !c.Identity.isValid() {
		return failf("submit: the unique ID, fingerprint or list of options is too long: %w", ErrJob)
	}

	key := truncate(c.Key, maxName)
	unfinished := 0
	for _, j := range a.Jobs {
		if key != "" && j.Key == key {
			return Result{Job: j.ID} // a retry of a request whose reply was lost
		}
		if !j.State.Ended() {
			unfinished++
		}
	}
	if unfinished >= a.queueLimit() {
		return failf("submit: the queue is full (%d jobs); cancel some: %w", unfinished, ErrState)
	}

	dir := c.Directory
	if dir == "" {
		dir = FreeDirectory(c.Spec, a.time, a.HasDirectory)
	}
	if err := checkDirectory(dir); err != nil && !c.IsLocal {
		return Result{Err: fmt.Errorf("submit: %w", err)}
	}
	// A new job may continue the run of an ended one.
	if slices.ContainsFunc(a.Jobs, func(j *Job) bool { return j.Directory == dir && !j.State.Ended() }) {
		return failf("submit: run directory %q belongs to another job; choose another name: %w", dir, ErrJob)
	}

	a.JobCount++
	j := &Job{
		ID: "job-" + strconv.FormatUint(a.JobCount, 10), State: JobQueued, Reason: "submitted", Submitted: a.time, Key: key,
		Spec: bytes.Clone(spec.Bytes()), AutoShards: c.AutoShards, AutoOptions: c.AutoOptions, Directory: dir, Data: c.Data, Inputs: c.Inputs,
		MinWorkers: c.MinWorkers, Sharing: c.Sharing, Identity: c.Identity,
		Plan: Plan{
			Shards: uint32(f.Shards), Batch: uint32(f.Batch), Epochs: uint32(f.Epochs),
			Keep: uint32(max(f.Keep, 1)), HeldOut: uint32(f.HeldOut), Resumes: f.Resume != "", DropLast: f.DropLast,
		},
	}
	if c.Attack != nil {
		j.Attack = &Attack{Parts: c.Attack.Parts}
	}
	if missing := j.MissingInputs(); len(missing) > 0 {
		a.setReason(j, WaitUpload, uploadWaitText(missing))
	}
	for _, field := range []*string{&j.Data.TrainSHA256, &j.Data.ValSHA256, &j.Data.ExtraSHA256, &j.Data.Directory} {
		*field = truncate(*field, maxName)
	}
	a.Jobs = append(a.Jobs, j)
	text := j.ID + " submitted: " + dir
	if c.By != "" {
		text += ", by " + truncate(c.By, maxName)
	}
	a.emit(Event{Topic: TopicJob, Job: j.ID, JobState: j.State, Text: text})
	return Result{Job: j.ID, Events: a.events}
}

// runDirectoryName returns the default name of a run directory: the time in UTC, then the name of the run or its model.
func runDirectoryName(f specFields, now int64) string {
	name := strings.Map(func(c rune) rune {
		if isDirectoryRune(c) {
			return c
		}
		return '-'
	}, truncate(cmp.Or(f.Name, f.Model), 64))
	return time.Unix(0, now).UTC().Format("20060102-150405") + "-" + cmp.Or(name, "run")
}

// isDirectoryRune reports whether the name of a run directory may contain c.
func isDirectoryRune(c rune) bool {
	isDigit := '0' <= c && c <= '9'
	isLower := 'a' <= c && c <= 'z'
	isUpper := 'A' <= c && c <= 'Z'
	return isDigit || isLower || isUpper || strings.ContainsRune("-_.", c)
}

// checkDirectory returns an error unless dir is a valid name for a run directory.
func checkDirectory(dir string) error {
	validLength := 0 < len(dir) && len(dir) <= 128
	if !validLength || dir[0] == '.' || strings.ContainsFunc(dir, func(c rune) bool { return !isDirectoryRune(c) }) {
		return fmt.Errorf("invalid run directory %q: use at most 128 letters, digits and - _ . with no leading dot: %w",
			truncate(dir, maxName), ErrJob)
	}
	return nil
}

// HasDirectory reports whether any job, even an archived one, has the run directory.
func (s *State) HasDirectory(dir string) bool {
	return slices.ContainsFunc(s.Jobs, func(j *Job) bool { return j.Directory == dir }) ||
		slices.ContainsFunc(s.Archive, func(a Archived) bool { return a.Directory == dir })
}

// FreeDirectory returns an unused run directory name for a job submitted at now, in Unix
// nanoseconds. It appends a number if the name is taken.
func FreeDirectory(spec json.RawMessage, now int64, taken func(name string) bool) string {
	var f specFields
	_ = json.Unmarshal(spec, &f) // Apply rejects such a job
	dir := runDirectoryName(f, now)
	name := dir
	for n := 2; ; n++ {
		if !taken(name) {
			return name
		}
		name = dir + "-" + strconv.Itoa(n)
	}
}

// applyControlJob pauses, resumes, drains, cancels or removes a job. A job that is paused without
// workers is marked Parked, and returns to the queue when it is resumed.
func (a *applier) applyControlJob(c *ControlJob) Result {
	j := cmp.Or(a.Job(c.Job), a.ArchivedJob(c.Job))
	if j == nil {
		return failf("%s job %q: %w", c.Action, truncate(c.Job, maxName), ErrUnknown)
	}
	previous := j.State
	topic := TopicJob
	asksToStop := c.Action == Pause || c.Action == Drain
	isStoppedOrStopping := j.State == JobPaused || j.State == JobDraining
	switch {
	case c.Action == Remove:
		return a.removeJob(j, c.By)
	case j.State.Ended():
		return failf("%s %s: it is %s: %w", c.Action, j.ID, j.State, ErrState)
	case c.Action == Cancel:
		j.State = JobCanceled
		j.Parked = false
		j.Ended = a.time
	case j.Attack != nil:
		return failf("%s %s: an attack can only be cancelled: %w", truncate(string(c.Action), maxName), j.ID, ErrState)
	case c.Action == Resume && j.isHeldForCopy():
		return a.stopAwaitingCopy(j, c.By)
	case c.Action == Pause && j.State == JobRunning:
		j.State = JobPaused
	case asksToStop && j.State == JobQueued:
		j.State = JobPaused
		j.Parked = true
	case c.Action == Drain && j.isActive() && j.State != JobDraining:
		j.State = JobDraining
		topic = TopicDrain
	case c.Action == Resume && j.State == JobPaused && j.Parked:
		j.State = JobQueued
		j.Parked = false
	case c.Action == Resume && isStoppedOrStopping:
		j.State = JobRunning
	case c.Action != Pause && c.Action != Resume && c.Action != Drain:
		return failf("%q %s: %w", truncate(string(c.Action), maxName), j.ID, ErrCommand)
	default:
		return failf("%s %s: it is %s: %w", c.Action, j.ID, j.State, ErrState)
	}

	a.setReason(j, "", string(c.Action)+" requested")
	if c.By != "" {
		j.Reason += " by " + truncate(c.By, maxName)
	}
	if missing := j.MissingInputs(); len(missing) > 0 && j.State == JobQueued {
		a.setReason(j, WaitUpload, uploadWaitText(missing))
	}
	a.emit(Event{
		Topic: topic, Job: j.ID, JobState: j.State, Update: j.Update, View: a.LatestView(j.ID).Number,
		Text: fmt.Sprintf("%s is %s: %s (was %s)", j.ID, j.State, j.Reason, previous),
	})
	a.enqueueIfEnded(j, ListTargets()...)
	return Result{Job: j.ID, Events: a.events, Archived: a.archiveEndedJobs()}
}

// applyStart moves a queued job to JobRunning, and records its automatic options, dataset, worker
// version and binding, and the hash that each epoch's ledger must reach. Below concurrentLevel, the
// level that introduced concurrent jobs, it fails while another job runs.
func (a *applier) applyStart(c *Start) Result {
	j := a.Job(c.Job)
	switch {
	case j == nil:
		return failf("start job %q: %w", truncate(c.Job, maxName), ErrUnknown)
	case j.State != JobQueued || j.Attack != nil:
		return failf("start %s: it is %s: %w", j.ID, j.State, ErrState)
	case a.Level < concurrentLevel && a.Running() != nil:
		return failf("start %s: %s is still running: %w", j.ID, a.Running().ID, ErrState)
	case len(j.MissingInputs()) > 0:
		return failf("start %s: %s: %w", j.ID, uploadWaitText(j.MissingInputs()), ErrState)
	case c.Data.TrainImages == 0 || c.Data.TrainImages > math.MaxInt32:
		return failf("start %s with %d images: %w", j.ID, c.Data.TrainImages, ErrCommand)
	}
	if diff := j.Data.describeDifference(c.Data); diff != "" {
		return failf("start %s: %s: %w", j.ID, diff, ErrState)
	}
	if err := j.resolveAutoOptions(c); err != nil {
		return Result{Err: fmt.Errorf("start: %w: %w", ErrJob, err)}
	}

	if j.Hash == 0 || j.Data.TrainImages != c.Data.TrainImages {
		j.Hash = sumFingerprints(c.Data.TrainImages) - sumHeldOutFingerprints(c.Data.TrainImages, j.Plan.HeldOut)
	}
	if version := truncate(c.Version, maxName); version != j.Version {
		if j.Version != "" && !slices.Contains(j.FormerVersions, j.Version) {
			j.FormerVersions = append(j.FormerVersions[max(0, len(j.FormerVersions)+1-maxFormerVersions):], j.Version)
		}
		j.Version = version
	}
	j.Data = c.Data
	j.Binding = c.Binding
	j.State = JobRunning

	text := j.ID + " starts"
	if j.Started == 0 {
		j.Started = a.time
	} else {
		from := j.Update
		if a.Level >= concurrentLevel {
			from = max(from, j.checkpointUpdate())
		}
		text += " again from update " + strconv.FormatUint(from, 10)
	}
	if j.MixedDevices {
		text += " on mixed devices, so it cannot be reproduced bit for bit"
	}
	a.setReason(j, "", "scheduled")
	if c.Resolution != "" {
		j.Resolution = truncate(c.Resolution, maxText/2)
		j.Reason += "; " + j.Resolution
		text += ": " + j.Resolution
	}
	a.emit(Event{Topic: TopicJob, Job: j.ID, JobState: j.State, Update: j.Update, Text: text})
	return Result{Job: j.ID, Events: a.events}
}

// applyEnd marks a running, paused or draining job as done or failed, or completes its drain, which
// leaves it paused without workers.
func (a *applier) applyEnd(c *End) Result {
	j := a.Job(c.Job)
	switch {
	case j == nil:
		return failf("end job %q: %w", truncate(c.Job, maxName), ErrUnknown)
	case !j.isActive():
		return failf("end %s: it is %s: %w", j.ID, j.State, ErrState)
	case c.State == JobPaused && j.State != JobDraining:
		return failf("finish draining %s: it is %s: %w", j.ID, j.State, ErrState)
	case c.State != JobPaused && c.State != JobDone && c.State != JobFailed:
		return failf("end %s as %q: %w", j.ID, truncate(string(c.State), maxName), ErrCommand)
	}

	e := Event{
		Topic: TopicJob, Job: j.ID, JobState: c.State, Update: j.Update, View: a.LatestView(j.ID).Number,
		Worker: c.Worker, Advice: c.Advice,
	}
	j.State = c.State
	a.setReason(j, "", truncate(c.Reason, maxText/2))
	switch c.State {
	case JobPaused:
		j.Parked = true
		e.Topic = TopicDrain
		if a.Level >= typedLevel {
			j.RequeueFor = truncate(c.RequeueFor, maxName)
		}
		e.Text = fmt.Sprintf("%s is drained: %s", j.ID, j.Reason)
	case JobFailed:
		e.Warning = true
		e.Text = fmt.Sprintf("%s failed %s: %s", j.ID, j.describePosition(), j.Reason)
		j.Ended = a.time
	case JobDone:
		e.Text = fmt.Sprintf("%s is done: %s", j.ID, j.Reason)
		j.Uncopied = truncate(c.Uncopied, maxText/2)
		if j.Uncopied != "" {
			e.Text = fmt.Sprintf("%s is trained, and releases its workers while it waits for its copy: %s", j.ID, j.Reason)
		}
		j.Ended = a.time
	}

	if c.Outcome != nil && c.State == JobDone {
		o := *c.Outcome
		o.BestTop1 = finiteOrZero(o.BestTop1)
		o.BestTop5 = finiteOrZero(o.BestTop5)
		for _, field := range []*string{&o.Checkpoint, &o.SHA256, &o.OptimizerSHA256} {
			*field = truncate(*field, maxName)
		}
		j.Outcome = &o
	}
	a.emit(e)
	a.enqueueIfEnded(j, ListTargets()...)
	return Result{Job: j.ID, Events: a.events, Archived: a.archiveEndedJobs()}
}
