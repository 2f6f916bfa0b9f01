package launch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"time"

	"mp/data/layout/reading"
	"mp/internal/graphtext"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/model"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/stored"
	"mp/worker/train"
)

// resumeAuto is the value of --resume that selects the newest unfinished run of the same job.
const resumeAuto = "auto"

// findUnfinishedRun returns the most recently started or resumed run in the directory runs that has
// not finished, and whose job matches the options in r. It returns "" if there is none.
func (r resolver) findUnfinishedRun(ctx context.Context, runs string) (string, error) {
	wanted, err := r.resolve(ctx)
	if err != nil {
		return "", err
	}
	return r.findUnfinishedRunOf(runs, wanted)
}

// noteInterruptedRun suggests --resume if the command repeats an unfinished run.
func (b *builder) noteInterruptedRun(r resolver) {
	isNewLocalRun := b.Request.Local != nil && b.Spec.Resume == "" && b.Request.Flags.Values.Resume == ""
	if !isNewLocalRun || b.Request.ListGridJobs != nil { // a grid continues its runs itself
		return
	}
	dir, _ := r.findUnfinishedRunOf(b.Request.Local.Runs, b.Spec) // it is only advice
	if dir == "" || run.InUse(dir) || !checkpoint.HasAny(dir) {
		return
	}
	b.addNote(plain.Escape(fmt.Sprintf("an earlier run of this job is unfinished (%s), and this command starts again; to continue it instead: %s",
		stored.DescribeUnfinished(dir), shell.Command("mp train --resume {}", dir))))
}

// findUnfinishedRunOf is findUnfinishedRun for a resolved job.
func (r resolver) findUnfinishedRunOf(runs string, wanted job.Spec) (string, error) {
	explicit, err := r.readExplicit()
	if err != nil {
		return "", err
	}

	entries, err := os.ReadDir(runs)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("find a run to resume: %w", err)
	}

	newest := ""
	newestTime := time.Time{}
	for _, e := range entries {
		dir := filepath.Join(runs, e.Name())
		info, err := os.Stat(filepath.Join(dir, rundir.JobFile))
		if err != nil || info.ModTime().Before(newestTime) || !run.Exists(dir) {
			continue
		}
		spec, err := run.Spec(dir)
		if err != nil {
			continue
		}
		spec.ValData = run.LocateValData(dir, spec)
		if isSameJob(spec, wanted, explicit) && !isFinished(dir, spec) {
			newest = dir
			newestTime = info.ModTime()
		}
	}
	return newest, nil
}

// isFinished reports whether the run in dir has completed all epochs of s or stopped early.
func isFinished(dir string, s job.Spec) bool {
	last, err := checkpoint.LatestMeta(dir)
	if err != nil {
		return false
	}
	var ledger train.Ledger
	_ = json.Unmarshal(last.Ledger, &ledger) // without one, early stopping counts from the best checkpoint
	return last.Epoch >= s.Epochs || ledger.ShouldStopEarly(&s, last.Epoch, last.BestEpoch)
}

func isSameJob(stored, wanted, explicit job.Spec) bool {
	return len(DifferingOptions(stored, wanted, explicit)) == 0
}

// DifferingOptions names the options in which a stored job differs from the wanted one. explicit
// has the values that the user specified. Defaults that depend on the machine, the data or the
// version are ignored, because a job may resume with other ones.
func DifferingOptions(stored, wanted, explicit job.Spec) (names []string) {
	for _, o := range job.Options() {
		if !isCompared(o, stored) || mayDiffer(o, stored, explicit) {
			continue
		}
		a := o.Value(stored)
		b := o.Value(wanted)
		if o.Name == "graph" && isSameNetwork(stored.Graph, wanted.Graph) {
			continue
		}
		if o.Name == "hyperparameters" && a != b && hasSameHyperparameters(stored, wanted) {
			continue
		}
		if o.Name == "init" && rundir.Is(a) && isSamePath(a, rundir.FindByCheckpoint(b)) { // earlier releases recorded the run
			continue
		}
		// NamesFile marks an option whose value is a path.
		if a != b && !(o.Has(job.NamesFile) && isSamePath(a, b)) {
			names = append(names, o.Name)
		}
	}
	return names
}

// isSameNetwork reports whether the graphs of two jobs describe one network.
func isSameNetwork(a, b string) bool { return graphtext.Equal(a, b) || isSameHubModel(a, b) }

// isSameHubModel reports whether two graphs are conversions of one Hugging Face configuration, which versions of mp write differently.
func isSameHubModel(first, second string) bool {
	a, errA := model.ReadGraph(first)
	b, errB := model.ReadGraph(second)
	return errA == nil && errB == nil && a.Hub != nil && a.ImageSize == b.ImageSize && reflect.DeepEqual(a.Hub, b.Hub)
}

// isCompared reports whether an option distinguishes a stored job from others. Hidden options,
// which have no flag, do not, except for the dataset and an exported network's graph.
func isCompared(o job.Option, stored job.Spec) bool {
	switch o.Name {
	case "data", "graph":
		return true
	case "reshard-after": // a run that repeats recorded changes has dropped it
		return stored.ShardChanges == "" || stored.ReshardAfter != ""
	case "resume":
		return false
	case "init":
		return stored.Resume == "" // earlier versions dropped --init when they resumed a run
	}
	return !o.Hidden
}

// mayDiffer reports whether the user left an option to a default that depends on the machine, the
// model's input specification or the data.
func mayDiffer(o job.Option, stored, explicit job.Spec) bool {
	unset := o.IsZero(explicit)
	switch {
	case o.Name == "store" && stored.Store == job.StoreWhole:
		isDefault := unset && !stored.IsExplicit(o.Name)
		return isDefault || explicit.Store == job.StoreAuto
	case stored.TrainingMethod != "" && slices.Contains([]string{"label-smoothing", "mixup", "cutmix", "adv-eps", "adv-norm"}, o.Name):
		// These defaults depend on the method's content and on the version.
		return unset && !explicit.IsExplicit(o.Name) && !stored.IsExplicit(o.Name)
	case stored.IsUnsupervised() && slices.Contains([]string{"pictures", "adv-watch-images"}, o.Name):
		return true
	case o.Name == "labels" && stored.Labels == reading.None, o.Name == "teacher" && stored.IsOwnTeacher:
		return unset
	case o.Has(job.AddedToRecipe):
		return unset && o.IsZero(stored) && !stored.IsExplicit(o.Name)
	case o.Has(job.DefaultFromMachine | job.FormerlyFromMachine):
		return unset
	case o.Has(job.DefaultFromInput):
		isOmitted := unset && !explicit.IsExplicit(o.Name)
		automatic := isOmitted || o.Value(explicit) == job.Auto
		return automatic && !stored.IsExplicit(o.Name)
	case o.Has(job.DefaultFromData):
		adaptsToData := stored.Recipe == job.RecipeFinetune || stored.Recipe == job.RecipeFast
		return unset && adaptsToData && !stored.IsExplicit(o.Name)
	}
	return false
}

// isSamePath reports whether two paths or lists of paths, which may be empty, are equal when made absolute.
func isSamePath(a, b string) bool {
	return slices.EqualFunc(job.SplitPaths(a), job.SplitPaths(b), func(a, b string) bool {
		absA, errA := filepath.Abs(a)
		absB, errB := filepath.Abs(b)
		return errA == nil && errB == nil && absA == absB
	})
}
