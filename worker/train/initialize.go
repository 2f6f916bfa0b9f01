package train

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc64"
	"path/filepath"

	"mp/internal/graphtext"
	"mp/model/network"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// Initialize loads the training state when no other worker has one. It uses the first that is set
// of path (a checkpoint of this run), Spec.Resume and Spec.Init. Without any, the weights must
// still have their seeded initial values. inRunDir reports whether the checkpoint is in this run's
// directory.
func (r *Replica) Initialize(ctx context.Context, path string) (inRunDir bool, err error) {
	st := r.State
	spec := &r.Job.Spec
	st.Valid = false
	st.Origin.Advanced = false
	st.Origin.Checkpoint = nil
	st.Origin.checksum = ""
	inRunDir = path != "" || isRunDir(spec.Resume, r.Env.RunDir)
	resumePath := cmp.Or(path, spec.Resume)
	var carried *Best
	if !inRunDir { // First, because a download deletes the previous one.
		if carried, err = readCarriedBest(ctx, r.Env, spec.Resume); err != nil {
			return false, fmt.Errorf("resume %s: its best checkpoint: %w", spec.Resume, err)
		}
	}
	if source := cmp.Or(resumePath, spec.Init); source != "" {
		file, err := openCheckpoint(ctx, r.Env, spec, source)
		if err != nil {
			return false, err
		}
		defer file.Close()
		r.Stepper.reset()
		if resumePath != "" {
			err = st.resume(ctx, resumer{path: resumePath, ckpt: file.State, carried: carried}, inRunDir)
		} else {
			err = st.overwrite(ctx, func(s *ops.Scope) error { return st.loadPretrained(s, file.State) })
		}
		if err != nil {
			return false, err
		}
	}
	logInputFormat(r.Env, r.Job)
	st.Valid = true
	return inRunDir, nil
}

// InitChecksum returns the CRC-64 of the model and optimizer, or "" if the state is invalid or has advanced since
// Initialize. Workers compare it before the first update, so that different initial states are never mixed.
func (r *Replica) InitChecksum() (string, error) {
	origin := &r.State.Origin
	if !r.State.Valid || origin.Advanced {
		return "", nil
	}
	if origin.checksum == "" {
		snapshot, err := r.Snapshot()
		if err != nil {
			return "", err
		}
		sum := crc64.New(crc64.MakeTable(crc64.ECMA)) // All workers wait for this, and SHA-256 takes five times as long.
		for _, t := range append(snapshot.State.Model, snapshot.State.Optimizer...) {
			_, _ = t.WriteTo(sum) // Writing to a hash cannot fail.
		}
		origin.checksum = fmt.Sprintf("%016x", sum.Sum64())
	}
	return origin.checksum, nil
}

// isRunDir reports whether path refers to runDir, which is a path or a run's name.
func isRunDir(path, runDir string) bool {
	if path == "" {
		return false
	}
	return filepath.Clean(path) == filepath.Clean(runDir) || filepath.Base(path) == runDir
}

// logInputFormat logs what is only known about the input once the dataset is open.
func logInputFormat(env *Env, j *Job) {
	if stored, wanted := j.Data.Train.ImageSize(), j.Sizes.Max(); stored < wanted {
		env.Log("images", describeEnlargement(j.Spec, stored, wanted), true)
	}
	if j.Spec.Store == job.StoreWhole && !j.Data.Train.HasWholeImages() {
		env.Log("images", "--store whole has no effect, because the workers' pack has squares: submit the job with DATA, or start workers with --store whole", true)
	}
	if j.Spec.DropLast && j.Sampler.Images() < j.Spec.BatchSize {
		env.Log("images", fmt.Sprintf("--drop-last has no effect, because the %d training images do not fill one batch: lower --batch-size", j.Sampler.Images()), true)
	}
	if j.hadAutoSize { // The job was submitted without its dataset, so the format has not been printed yet.
		env.Log("input", fmt.Sprintf("input %s; image-size %s", j.Input, j.Spec.ImageSize), false)
	}
	if warning := j.Spec.ValSizeWarning(); warning != "" {
		env.Log("images", warning, true)
	}
}

// openCheckpoint opens a checkpoint, which the caller must close. If a run's latest checkpoint is corrupt or its pointer
// is missing, it falls back to the newest valid one.
func openCheckpoint(ctx context.Context, env *Env, spec *job.Spec, path string) (*checkpoint.Opened, error) {
	isJobInput := path == spec.Resume || path == spec.Init
	if isJobInput && env.LocalPath != nil {
		var err error
		if path, err = env.LocalPath(ctx, path); err != nil {
			return nil, err
		}
	}
	file, err := checkpoint.Open(path)
	if !errors.Is(err, checkpoint.ErrFormat) {
		return file, err
	}
	fallback, _, fallbackErr := checkpoint.Latest(path)
	if fallbackErr != nil {
		return nil, err
	}
	env.Log("resume", fmt.Sprintf("resuming from %s: %v", fallback, err), true)
	return checkpoint.Open(fallback)
}

// loadExportedGraph sets spec.Graph from the initial checkpoint if the graph was too large to be sent with the job.
func loadExportedGraph(ctx context.Context, env *Env, spec *job.Spec) error {
	source := cmp.Or(spec.Resume, spec.Init)
	if !job.IsExported(spec.Model) || spec.Graph != "" || source == "" {
		return nil
	}
	file, err := openCheckpoint(ctx, env, spec, source)
	if err != nil {
		return err
	}
	defer file.Close()
	graph, err := network.GraphOf(file.State)
	if err != nil || graph == nil { // Spec.Validate reports a missing graph.
		return err
	}
	spec.Graph = graphtext.Pack(graph.Text)
	return nil
}

// describeEnlargement reports that the packed images are smaller than the training size, with a remedy if there is one.
func describeEnlargement(s job.Spec, stored, wanted int) string {
	text := fmt.Sprintf("images stored at %d pixels are enlarged to %d", stored, wanted)
	switch {
	case s.ValFrom == job.ValFromPack: // a cluster's workers may have packed the images themselves
		return fmt.Sprintf("%s; if their files are larger, start workers with --store-size %d", text, wanted)
	case s.StoreSize != job.StoreAuto:
		return fmt.Sprintf("%s; if their files are larger, pass --store-size %d", text, wanted)
	}
	return text // mp train has packed them as large as they are
}
