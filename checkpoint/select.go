package checkpoint

import (
	"cmp"
	"encoding/json"
	"fmt"
	"path/filepath"
)

// Values of --weights.
const (
	WeightsBest = "best" // of the epoch with the best validation result
	WeightsLast = "last" // of the newest checkpoint
)

// Selection is the checkpoint that a path and --weights stand for.
type Selection struct {
	Path    string // for Read or Open
	Weights string // WeightsBest or WeightsLast; empty if Path is neither of a run's
	// Averaged reports that the run validates an EMA of its weights. Its best checkpoint holds the EMA as the model, the others
	// hold it with the optimizer's state. It is false for single files.
	Averaged bool
	Warning  string // why Weights is not the default; empty if it is
}

// Select resolves path, which is anything that Read takes. For a run it returns the checkpoint that want names, or the one that
// byDefault names if want is empty. Only a default of WeightsBest falls back to another checkpoint, with a warning. A single
// checkpoint is returned as it is, and want must not contradict it. Errors about the input match ErrFormat.
func Select(path, want, byDefault string) (Selection, error) {
	if want != "" && want != WeightsBest && want != WeightsLast {
		return Selection{}, malformed("invalid --weights %q: expected %s or %s", want, WeightsBest, WeightsLast)
	}
	dir := checkpointsDir(path)
	if exists(filepath.Join(path, ManifestFile)) || dir == path && !exists(filepath.Join(dir, LatestFile)) {
		return selectSingle(path, want)
	}
	pointer := map[string]string{WeightsBest: BestFile, WeightsLast: LatestFile}[cmp.Or(want, byDefault)]
	if want == "" && pointer == BestFile {
		found, broken, err := Best(path)
		if err != nil {
			return Selection{}, err
		}
		s := describe(found)
		if len(broken) > 0 {
			s.Warning = fmt.Sprintf("using %s, because the run has no usable best checkpoint: %v", found, broken[0])
		}
		return s, nil
	}
	found, err := pointed(dir, pointer)
	if err != nil && pointer == BestFile && !exists(filepath.Join(dir, BestFile)) {
		return Selection{}, malformed("%s has no best checkpoint, because no epoch was validated: use --weights %s", path, WeightsLast)
	}
	if err != nil {
		return Selection{}, fmt.Errorf("read checkpoint %s: %w", path, offer(dir, "", err))
	}
	s := describe(found)
	s.Weights = cmp.Or(want, byDefault)
	return s, nil
}

func selectSingle(path, want string) (Selection, error) {
	dir, err := locate(path)
	if err != nil {
		return Selection{}, fmt.Errorf("read checkpoint %s: %w", path, notThere(err))
	}
	s := Selection{Path: path}
	if dir != "" {
		s = describe(dir)
	}
	if want != "" && want != s.Weights {
		return Selection{}, malformed("--weights %s selects among the checkpoints of a run, but %s is a single checkpoint; pass the run directory, or omit --weights", want, path)
	}
	return s, nil
}

// describe classifies a checkpoint directory. Reading it reports any damage.
func describe(dir string) Selection {
	dir = filepath.Clean(dir)
	s := Selection{Path: dir}
	if best, _ := pointed(filepath.Dir(dir), BestFile); best == dir {
		s.Weights = WeightsBest
	} else if last, _ := pointed(filepath.Dir(dir), LatestFile); last == dir {
		s.Weights = WeightsLast
	}
	var job struct{ EMA float64 }
	if m, err := readManifest(dir); err == nil && json.Unmarshal(m.Meta.Job, &job) == nil {
		s.Averaged = job.EMA > 0 && (m.resumable() || s.Weights == WeightsBest)
	}
	return s
}
