package checkpoint

import (
	"cmp"
	"fmt"
	"path/filepath"

	"mp/internal/fspath"
)

// Values of --weights.
const (
	WeightsBest = "best" // from the epoch with the best validation result
	WeightsLast = "last" // from the newest checkpoint
	WeightsRaw  = "raw"  // likewise, but never their EMA
)

// WeightsHelp describes --weights.
const WeightsHelp = "weights to take from a run: best or last, which are averaged if it has an EMA, or raw, the last without the EMA; " +
	"from a PyTorch file: the name of an entry; default: best"

// Selection is the checkpoint that a path and --weights resolve to.
type Selection struct {
	Path    string
	Entry   string // the weights to take from a PyTorch file; empty: the default ones
	Weights string // a value of --weights; empty if Path is none of them
	// UsesEMA reports whether the run validates an EMA of its weights. The best checkpoint then
	// stores the EMA as the model, and the others store it with the optimizer state. It is false
	// for single files.
	UsesEMA bool
	Warning string // why Weights is not the default; empty if it is
}

// Select resolves path, which may be anything that Read accepts. For a run, it returns the
// checkpoint selected by want, or by byDefault if want is empty. Only a default of WeightsBest
// falls back to another checkpoint, with a warning. A single checkpoint is returned unchanged, and
// want must not contradict it; for a file, it names an entry. Errors about the input match ErrFormat.
func Select(path, want, byDefault string) (Selection, error) {
	if dir, err := resolveDir(path); err == nil && dir == "" {
		return Selection{Path: path, Entry: want}, nil
	}
	if want == WeightsRaw {
		s, err := Select(path, WeightsLast, "")
		return Selection{Path: s.Path, Weights: WeightsRaw}, err
	}
	if want != "" && want != WeightsBest && want != WeightsLast {
		return Selection{}, malformed("invalid --weights %q: expected %s, %s or %s", want, WeightsBest, WeightsLast, WeightsRaw)
	}

	dir := checkpointsDir(path)
	isCheckpointDir := fspath.Exists(filepath.Join(path, ManifestFile))
	isRun := dir != path || fspath.Exists(filepath.Join(dir, LatestFile))
	if isCheckpointDir || !isRun {
		return selectSingle(path, want)
	}

	pointer := map[string]string{WeightsBest: BestFile, WeightsLast: LatestFile}[cmp.Or(want, byDefault)]
	if want == "" && pointer == BestFile {
		found, skipped, err := Best(path)
		if err != nil {
			return Selection{}, err
		}
		s := selectionForDir(found)
		if len(skipped) > 0 {
			s.Warning = fmt.Sprintf("using %s, because the run has no usable best checkpoint: %v", found, skipped[0])
		}
		return s, nil
	}

	found, err := readPointer(dir, pointer)
	if err != nil && pointer == BestFile && !fspath.Exists(filepath.Join(dir, BestFile)) {
		return Selection{}, malformed("%s has no best checkpoint, because no epoch was validated: use --weights %s", path, WeightsLast)
	}
	if err != nil {
		return Selection{}, fmt.Errorf("read checkpoint %s: %w", path, suggestFallback(dir, "", err))
	}
	s := selectionForDir(found)
	s.Weights = cmp.Or(want, byDefault)
	return s, nil
}

// selectSingle is Select for a path that names one checkpoint instead of a run.
func selectSingle(path, want string) (Selection, error) {
	dir, err := resolveDir(path)
	if err != nil {
		return Selection{}, fmt.Errorf("read checkpoint %s: %w", path, wrapNotExist(err))
	}
	s := selectionForDir(dir)
	if want != "" && want != s.Weights {
		return Selection{}, newSingleCheckpointError(want, path)
	}
	return s, nil
}

func newSingleCheckpointError(want, what string) error {
	return malformed("--weights %s selects among the checkpoints of a run or the entries of a PyTorch file, but %s is a single checkpoint; "+
		"pass the run directory, or omit --weights", want, what)
}

// selectionForDir returns the Selection for a checkpoint directory. It ignores corruption, which
// Read reports later.
func selectionForDir(dir string) Selection {
	dir = filepath.Clean(dir)
	s := Selection{Path: dir}
	if best, _ := readPointer(filepath.Dir(dir), BestFile); best == dir {
		s.Weights = WeightsBest
	} else if last, _ := readPointer(filepath.Dir(dir), LatestFile); last == dir {
		s.Weights = WeightsLast
	}
	if m, err := readManifest(dir); err == nil {
		s.UsesEMA = m.hasEMA() && (m.isTrainingState() || s.Weights == WeightsBest)
	}
	return s
}
