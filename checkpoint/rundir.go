package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
)

// Names in a run's directory. Package metrics has those of its logs and pictures.
const (
	RunFile           = "run.json"    // see RunInfo
	JobFile           = "job.yaml"    // the run's specification
	VerdictFile       = "verify.json" // what mp verify found
	CheckpointsFolder = "checkpoints"
	InputsFolder      = "inputs" // what came with the job: initial weights, or a checkpoint to go on from
	TensorBoardFolder = "tb"
	ReportFolder      = "report" // of `mp report`, and what it reads

	// In ReportFolder, for spreadsheets.
	EpochsFile      = "epochs.csv"
	ConfusionFile   = "confusion.csv"
	PredictionsFile = "predictions.csv"

	// Only `mp train` makes these. `mp coordinator` has RaftFolder and NATSFolder in its --data-dir.
	ClusterFolder = "cluster" // the embedded coordinator's state
	RaftFolder    = "raft"    // in ClusterFolder
	NATSFolder    = "nats"    // likewise
	WorkersFolder = "workers" // a log and a folder of temporary files for each worker
)

// CheckpointsFolder has one directory for each checkpoint, and these small text files, which hold the name of one of them.
const (
	LatestFile = "latest"
	BestFile   = "best"
)

// SetLatest makes dir/latest name the checkpoint called name, in one durable step.
func SetLatest(dir, name string) error { return setPointer(dir, LatestFile, name) }

// SetBest makes dir/best name the checkpoint called name, in one durable step.
func SetBest(dir, name string) error { return setPointer(dir, BestFile, name) }

func setPointer(dir, pointer, name string) error {
	if !validName(name) {
		return fmt.Errorf("point %s at %q: not the name of a checkpoint", filepath.Join(dir, pointer), name)
	}
	err := atomicfile.Replace(filepath.Join(dir, pointer), 0o644, func(w io.Writer) error {
		_, err := io.WriteString(w, name+"\n")
		return err
	})
	if err != nil {
		return fmt.Errorf("point %s at %s: %w", filepath.Join(dir, pointer), name, advise(err))
	}
	return nil
}

// pointed returns the path of the checkpoint that dir/pointer names.
func pointed(dir, pointer string) (string, error) {
	path := filepath.Join(dir, pointer)
	b, err := bounded.ReadFile(path, 4096)
	if errors.Is(err, fs.ErrNotExist) {
		return "", malformed("%s is missing: no checkpoint was completed in this run", path)
	}
	if err != nil {
		return "", err
	}
	name := strings.TrimSuffix(string(b), "\n")
	if !validName(name) {
		return "", malformed("%s does not contain a checkpoint name", path)
	}
	return filepath.Join(dir, name), nil
}

// Latest returns the checkpoint to resume a run from: the one that `latest` names or, when that one is broken, the
// newest that is whole (every checksum is compared), one with optimizer state if there is one. runDir is the run's
// directory or its checkpoints directory. Broken says why others were passed over. The error matches ErrFormat when no
// checkpoint is whole.
func Latest(runDir string) (path string, broken []error, err error) {
	return choose(runDir, LatestFile)
}

// Newest returns what the checkpoint that `latest` names says of itself, without a look at its other files. The error matches ErrFormat
// where the run has none, or a damaged one.
func Newest(runDir string) (Meta, error) {
	if err := checkRunOf(checkpointsDir(runDir)); err != nil {
		return Meta{}, err
	}
	path, err := pointed(checkpointsDir(runDir), LatestFile)
	if err != nil {
		return Meta{}, err
	}
	m, err := readManifest(path)
	return m.Meta, err
}

// Any says whether a run has a checkpoint, be it damaged. A run that ended in its first epoch may have none.
func Any(runDir string) bool {
	dir := filepath.Join(runDir, CheckpointsFolder)
	if _, err := os.Stat(filepath.Join(dir, LatestFile)); !errors.Is(err, fs.ErrNotExist) {
		return true // if it cannot be looked at, reading it says why
	}
	all, err := inOrder(dir)
	return err == nil && len(all) > 0 && all[0].serial >= 0
}

// Best returns the checkpoint that `best` names, or as Latest another whole one when that is broken.
func Best(runDir string) (path string, broken []error, err error) { return choose(runDir, BestFile) }

func choose(runDir, pointer string) (path string, broken []error, err error) {
	dir := checkpointsDir(runDir)
	if err := checkRunOf(dir); err != nil {
		return "", nil, err
	}
	path, err = pointed(dir, pointer)
	if err == nil {
		err = verify(path)
	}
	if err == nil {
		return path, nil, nil
	}
	other, broken := newestWhole(dir, path)
	broken = append([]error{err}, broken...)
	if other == "" {
		return "", broken, fmt.Errorf("find a checkpoint in %s: %w", dir, errors.Join(broken...))
	}
	return other, broken, nil
}

// newestWhole returns the newest whole checkpoint in dir, other than except: one that a run can resume from if there is
// one, else one of weights alone; "" when there is none. Broken says why others were passed over.
func newestWhole(dir, except string) (path string, broken []error) {
	all, err := inOrder(dir)
	if err != nil {
		return "", []error{notThere(err)}
	}
	sort.SliceStable(all, func(i, j int) bool { return all[i].resumable && !all[j].resumable })
	for _, e := range all {
		if e.path == filepath.Clean(except) {
			continue
		}
		if err := verify(e.path); err != nil {
			broken = append(broken, err)
			continue
		}
		return e.path, broken
	}
	return "", broken
}

// Prune removes the checkpoints in dir except the keep newest that a run can resume from and the ones that latest and
// best name, and what a killed process left half-written. Checkpoints without optimizer state so go once nothing
// names them. Call it after SetLatest, from the process that writes to dir. Removed holds paths.
func Prune(dir string, keep int) (removed []string, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("remove old checkpoints of %s: %w", dir, err)
		}
	}()
	all, err := inOrder(dir)
	if err != nil {
		return nil, err
	}
	kept := 0
	for _, e := range all {
		if e.resumable && kept < keep {
			kept++
			continue
		}
		if isPointed(dir, e.path) {
			continue
		}
		// Renamed first, so that a crash in the middle of the removal leaves nothing that looks like a checkpoint.
		doomed := filepath.Join(dir, doomedPrefix+filepath.Base(e.path))
		if err := os.RemoveAll(doomed); err != nil {
			return removed, err
		}
		if err := os.Rename(e.path, doomed); err != nil {
			return removed, err
		}
		removed = append(removed, e.path)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return removed, err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), doomedPrefix) || strings.HasPrefix(e.Name(), temporaryPrefix) {
			if err := os.RemoveAll(filepath.Join(dir, e.Name())); err != nil {
				return removed, err
			}
		}
	}
	return removed, nil
}

func isPointed(dir, path string) bool {
	for _, pointer := range []string{LatestFile, BestFile} {
		if target, err := pointed(dir, pointer); err == nil && target == path {
			return true
		}
	}
	return false
}

// checkpointsDir accepts the run's directory or the directory of checkpoints itself.
func checkpointsDir(runDir string) string {
	inner := filepath.Join(runDir, CheckpointsFolder)
	if info, err := os.Stat(inner); err == nil && info.IsDir() {
		return inner
	}
	return runDir
}

// checkRunOf checks the format of the run that a folder of checkpoints is part of, if any.
func checkRunOf(dir string) error {
	if dir = filepath.Clean(dir); filepath.Base(dir) != CheckpointsFolder {
		return nil
	}
	return CheckRunVersion(filepath.Dir(dir))
}

// Stored is a valid checkpoint of a run.
type Stored struct {
	Name      string
	Meta      Meta
	Resumable bool
	Time      time.Time
	Files     []string // their names, including the manifest's
}

// ListValid returns a run's resumable checkpoints and its best one, newest first, as far as all their checksums match.
func ListValid(runDir string) (valid []Stored, err error) {
	dir := checkpointsDir(runDir)
	all, err := inOrder(dir)
	for _, e := range all {
		m, err1 := readManifest(e.path)
		info, err2 := os.Stat(e.path)
		if wanted := e.resumable || isPointed(dir, e.path); wanted && errors.Join(err1, err2, verify(e.path)) == nil {
			valid = append(valid, Stored{filepath.Base(e.path), m.Meta, e.resumable, info.ModTime(), append(slices.Sorted(maps.Keys(m.Files)), ManifestFile)})
		}
	}
	return valid, err
}

// entry is a checkpoint's directory and what its manifest says, without a look at the files.
type entry struct {
	path      string
	serial    int
	step      int // updates done
	resumable bool
}

// inOrder returns the checkpoints in dir, newest first; those whose manifest cannot be read come last.
func inOrder(dir string) ([]entry, error) {
	found, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var all []entry
	for _, f := range found {
		if !f.IsDir() || !validName(f.Name()) {
			continue
		}
		e := entry{path: filepath.Join(dir, f.Name()), serial: -1}
		if m, err := readManifest(e.path); err == nil {
			e.serial, e.step, e.resumable = m.Serial, m.Meta.Step, m.resumable()
		}
		all = append(all, e)
	}
	// Those that came from workers were each the first in a folder of its own.
	sort.SliceStable(all, func(i, j int) bool {
		return all[i].serial > all[j].serial || all[i].serial == all[j].serial && all[i].step > all[j].step
	})
	return all, nil
}

// nextSerial is one more than the highest serial in dir.
func nextSerial(dir string) int {
	all, err := inOrder(dir)
	if err != nil || len(all) == 0 {
		return 1
	}
	return max(all[0].serial, 0) + 1
}
