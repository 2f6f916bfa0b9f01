package launch

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/coordinator/server"
	"mp/data"
	"mp/data/pack"
	"mp/internal/fspath"
	"mp/internal/glob"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker/train"
)

// previousRun is the run that --resume names, or whose checkpoint it names.
type previousRun struct {
	dir        string           // the checkpoint's path if that is not inside a run
	checkpoint *checkpoint.Meta // nil if --resume names the run itself
	spec       job.Spec         // as in its job.yaml, or in the checkpoint
	localSpec  job.Spec         // the same, with the paths of the inputs that the run stores

	// holdOutChanged means that resuming changes the default number of held-out images, for which
	// the dataset may be too small.
	holdOutChanged bool
}

// locateResumed returns the local run directory or checkpoint that --resume refers to, or "". For
// --resume auto, that is the newest unfinished run of the job that r describes. For a URL it first
// restores the run from its copies.
func (b *builder) locateResumed(ctx context.Context, r resolver) (path string, err error) {
	path = r.flags.Values.Resume
	local := b.Request.Local
	switch {
	case path == "":
		return "", nil
	case path == resumeAuto && local != nil:
		r.flags.Values.Resume = ""
		if path, err = r.findUnfinishedRun(ctx, local.Runs); path == "" {
			b.addNote("no unfinished run with these options in " + local.Runs + ": starting a new one")
			return "", err
		}
		b.addNote("resuming the newest run with these options")
	case server.IsStoreURL(path) && local != nil:
		if path, err = b.host.RestoreRun(ctx, path, local.Runs); err != nil {
			return "", err
		}
	case server.IsStoreURL(path):
		return "", newRemoteCheckpointError("resume", path)
	}

	if err := checkNotSlimmed(path); err != nil {
		return "", err
	}
	if !fspath.Exists(path) {
		return "", fmt.Errorf("%w: --resume %s: no such run or checkpoint; `mp runs` lists runs", job.ErrConfig, path)
	}
	return path, nil
}

// readResumed returns the job that is resumed, or nil. Only the flag continues a run in its directory; a job file's
// resume starts a new run from the newest checkpoint.
func (r resolver) readResumed() (*previousRun, error) {
	if dir := r.flags.Values.Resume; dir != "" && fspath.Exists(filepath.Join(dir, rundir.JobFile)) {
		return readPreviousRun(filepath.Clean(dir))
	}
	explicit, err := r.readExplicit()
	// A run's job file has all options, and repeats that run as it was.
	isRepetition := r.flags.Values.Resume == "" && r.hasRunFile()
	if err != nil || explicit.Resume == "" || isRepetition {
		return nil, err
	}
	return readResumedCheckpoint(explicit.Resume), checkNotSlimmed(explicit.Resume)
}

func checkNotSlimmed(path string) error {
	if err := checkpoint.CheckNotSlimmed(path); err != nil {
		return fmt.Errorf("cannot resume %s: %w; --init starts a new run from its weights", path, err)
	}
	return nil
}

// readPreviousRun reads the job of the run in dir. It falls back to the newest checkpoint if
// job.yaml is empty or lacks an exported network's graph.
func readPreviousRun(dir string) (*previousRun, error) {
	if err := checkpoint.CheckRunVersion(dir); err != nil {
		return nil, err
	}

	path := filepath.Join(dir, rundir.JobFile)
	content, err := run.ReadJobFile(path)
	if err != nil {
		return nil, err
	}
	layer := job.RunFile(path, content)
	if len(bytes.Trim(content, "\x00\n")) == 0 { // left by a power failure
		saved, err := readCheckpointJob(dir)
		if err != nil {
			return nil, fmt.Errorf("%w: %s is empty, and the job cannot be recovered from a checkpoint (%w): "+
				"copy job.yaml from another run of the same job", job.ErrConfig, path, err)
		}
		layer = replaceWith(saved)
	}

	p := &previousRun{dir: dir}
	if p.spec, err = job.Resolve(layer); err != nil {
		return nil, err
	}
	if isSamePath(p.spec.Resume, dir) { // earlier versions recorded the run itself
		p.spec.Resume = ""
	}

	if job.IsExported(p.spec.Model) && p.spec.Graph == "" { // the graph was too large for the job file
		saved, err := readCheckpointJob(dir)
		if err != nil {
			return nil, fmt.Errorf("%w: the graph of model %s is stored only in the run's checkpoints, and none can be read: %w",
				job.ErrConfig, p.spec.Model, err)
		}
		p.spec.Graph = saved.Graph
	}
	if p.spec.Data == WorkersDataset && p.spec.Orientation == "" { // the workers' packs decided it
		saved, _ := readCheckpointJob(dir) // without a checkpoint, the run starts over
		p.spec.Orientation = saved.Orientation
	}

	p.locateFiles()
	return p, nil
}

// locateFiles makes the paths of the job's datasets valid in the working directory, and sets p.localSpec.
func (p *previousRun) locateFiles() {
	if rundir.Is(p.dir) {
		p.spec = run.LocateDatasets(p.dir, p.spec)
	}
	p.localSpec = run.LocateInputs(p.dir, p.spec)
}

// readCheckpointJob returns the job in a run's newest checkpoint.
func readCheckpointJob(dir string) (s job.Spec, err error) {
	last, err := checkpoint.LatestMeta(dir)
	if err != nil {
		return s, err
	}
	err = json.Unmarshal(last.Job, &s)
	return s, err
}

// replaceWith returns a layer that replaces all options with those of s.
func replaceWith(s job.Spec) job.Layer {
	return func(to *job.Spec) error { *to = s; return nil }
}

// withPreviousRun returns a resolver that starts from the options of p, overridden by the job file and
// the flags, and with derived options computed again. It sets p.holdOutChanged.
func (r resolver) withPreviousRun(p *previousRun) (resolver, error) {
	overrides := r
	overrides.data = "" // not an option from which others are derived
	layers := overrides.layers()

	next := p.spec
	next.Init = ""
	next.InitPartial = false
	next.Resume = ""
	next.Teacher = p.localSpec.Teacher
	next, err := applyLayers(next, layers)
	if err != nil {
		return r, err
	}

	last, _ := p.readMeta() // without one, the run starts over
	if next, err = p.spec.Reconfigure(next, last.Epoch); err != nil {
		return r, err
	}
	p.holdOutChanged = next.AdvWatchImages != p.spec.AdvWatchImages && !next.IsExplicit("adv-watch-images")

	// The job file is part of next. Applying it again would undo the derived options.
	r.base = replaceWith(next)
	r.jobFiles = nil
	return r, nil
}

// copyInitOptions copies the options that select a job's initial state.
func copyInitOptions(to *job.Spec, from job.Spec) {
	to.Init = from.Init
	to.InitPartial = from.InitPartial
	to.Resume = from.Resume
	to.Pretrained = from.Pretrained
}

// usedPack reports whether the run trained or validated on candidate. It also returns true if the
// event log has no pack hashes. Another run may have replaced the pack since, with other labels for
// example.
func (p *previousRun) usedPack(candidate *pack.Pack) bool {
	log, _ := os.ReadFile(filepath.Join(p.dir, rundir.EventsFile)) // without a log, any pack is accepted
	return !bytes.Contains(log, []byte(`"train_sha256"`)) || bytes.Contains(log, fmt.Appendf(nil, "%x", candidate.Hash()))
}

// wasSubmitted reports whether the run is a cluster job's. Only `mp train` keeps a coordinator's state in the run.
func (p *previousRun) wasSubmitted() bool {
	return !fspath.Exists(filepath.Join(p.dir, rundir.ClusterFolder))
}

// chooseSeries returns the checkpoint series for resuming with the options next. It starts a new
// series if update numbers may collide with those of existing checkpoints.
func (p *previousRun) chooseSeries(next job.Spec) (int, error) {
	last, err := checkpoint.LatestMeta(p.dir)
	var saved job.Spec // job.yaml may be outdated or edited
	if err != nil || json.Unmarshal(last.Job, &saved) != nil {
		saved = p.spec
	}
	series := max(p.spec.Series, saved.Series)
	if len(saved.Changes(next)) == 0 {
		return series, nil
	}

	// Checkpoints are named PREFIX-UPDATE, or PREFIX-UPDATE-seriesN.
	paths, err := glob.In(filepath.Join(p.dir, rundir.CheckpointsFolder), "*-*")
	hasLaterCheckpoint := slices.ContainsFunc(paths, func(path string) bool { // left by a killed process
		_, number, _ := strings.Cut(filepath.Base(path), "-")
		_, fileSeries, _ := strings.Cut(number, "-series")
		update := 0
		_, err := fmt.Sscanf(number, "%d", &update)
		return err == nil && update > last.Step && cmp.Or(fileSeries, "0") == strconv.Itoa(series)
	})

	renumbersUpdates := last.Step > 0 && !saved.SameBatches(next)
	if hasLaterCheckpoint || renumbersUpdates {
		series++
	}
	return series, err
}

// describeChanges lists the options that resuming with next changes, and their effect on the
// learning rate. It returns "" if there are none.
func (p *previousRun) describeChanges(next job.Spec, images data.Labeled) (string, error) {
	changes := p.spec.Changes(next)
	if len(changes) == 0 {
		return "", nil
	}
	text := "changed: " + strings.Join(changes, ", ")

	last, err := p.readMeta()
	if err != nil || last.Epoch >= next.Epochs || images == nil {
		return text, nil // the run starts over, has no steps left, or its dataset is elsewhere
	}
	sampler, err := newSampler(next, images)
	if err != nil {
		return "", err
	}
	schedule, err := train.ScheduleOf(next, sampler.Steps())
	if err != nil {
		return "", err
	}

	if !p.spec.SameBatches(next) {
		last.Step = last.Epoch * sampler.Steps()
	}
	lr := schedule.LR(last.Step * next.Replays())
	return fmt.Sprintf("%s\nthe learning rate continues at %.3g (%.3g in the last step)", text, lr, last.LR), nil
}
