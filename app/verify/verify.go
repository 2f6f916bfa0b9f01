package verify

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"mp/app/launch"
	"mp/data/pack"
	"mp/internal/atomicfile"
	"mp/internal/cudalibs"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/rundir"
	"mp/internal/tempdir"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/result"
)

// Options configures Run. The functions must be set.
type Options struct {
	Data      string // the run's dataset; empty: the path in its job file
	ExtraData string // likewise for its extra data
	All       bool   // rerun every update
	MaxSpans  int    // number of randomly chosen spans; 0: no limit
	Workers   int    // CPU workers of a rerun; 0: the default of `mp train`
	GPUs      string // as --gpus of `mp train`

	Version  string // of this build
	Libtorch string // the version that it has loaded
	// ChildEnv returns the environment of an mp process that must compute in the given arithmetic.
	ChildEnv func(arithmetic string) []string
	Progress func(title string, total int64) *metrics.Progress
	// FindPacks is that of launch.Host.
	FindPacks func(ctx context.Context, dir string, o launch.PackOptions) (pack.Packs, error)
}

// Run checks the logs and checkpoints of the run in dir and reruns the selected spans. A failed check
// is reported in the result, not as an error.
func Run(ctx context.Context, dir string, o Options) (result.VerifyResult, error) {
	start := time.Now()
	r, err := loadRecording(dir)
	if err != nil {
		return result.VerifyResult{}, err
	}

	spans, err := o.selectSpans(r)
	if err != nil {
		return result.VerifyResult{}, err
	}
	if slices.ContainsFunc(r.segments, func(s *segment) bool { return s.rerunProblem == "" }) { // otherwise nothing is computed
		if err := o.checkRequirements(r); err != nil {
			return result.VerifyResult{}, err
		}
	}

	scratch, err := tempdir.New("verify")
	if err != nil {
		return result.VerifyResult{}, fmt.Errorf("create a scratch directory: %w", err)
	}
	defer os.RemoveAll(scratch)

	v := result.VerifyResult{Run: filepath.Base(dir), Time: start, Version: o.Version, Unchecked: r.describeUnverifiable()}
	for i, s := range r.segments {
		v.Recorded += s.end.update - s.begin.update // the run's updates; v.Updates counts those that are rerun
		if s.parent != nil {
			changes := cmp.Or(strings.Join(s.parent.job.Changes(s.job), ", "), "the same options")
			if d := s.startEvent.Difference(s.parent.startEvent.Versions); d != "" {
				changes += ", and " + d
			}
			if s.job.ArithmeticRevision != s.parent.job.ArithmeticRevision {
				changes += ", in mp " + s.startEvent.Version
			}
			v.Segments = append(v.Segments, fmt.Sprintf("segment %d resumes after update %d with %s", i+1, s.from.update, changes))
		}
	}

	if checkpoint.IsSlimmed(dir) {
		v.Unchecked = append(v.Unchecked, describeSlimming(o.All))
	}
	if epochs := r.history.Coverage.Incomplete(); epochs != "" {
		v.Unchecked = append(v.Unchecked, "some steps of "+epochs+": their metrics are missing")
	}
	if r.hasRoundingChange() { // even if the chosen spans match, the others or another GPU may not
		v.Unchecked = append(v.Unchecked, "whether other GPUs give the same weights: "+roundingChange)
	}
	if problems := r.checkLogs(); len(problems) > 0 {
		v.Checks = append(v.Checks, newCheck("job and logs", problems...))
	}

	r.checkCheckpoints(&v, spans)
	if err := r.checkBest(ctx, &v, o, scratch); err != nil {
		return result.VerifyResult{}, err
	}

	total := 0
	for _, x := range spans {
		total += x.updates()
	}
	bar := o.Progress("verify", int64(total))
	for i, x := range spans {
		shown := 0
		err = r.checkSpan(ctx, &v, x, func(ctx context.Context) (*segment, error) {
			return r.rerun(ctx, x, o, filepath.Join(scratch, strconv.Itoa(i)), func(update int) {
				n := max(shown, min(update-x.from.update, x.updates()))
				bar.Add(int64(n - shown))
				shown = n
			})
		})
		if err == nil && !o.All { // no later span starts from its result
			err = os.RemoveAll(filepath.Join(scratch, strconv.Itoa(i)))
		}
		if err != nil {
			break
		}
	}
	bar.Finish()
	if err != nil {
		return result.VerifyResult{}, err
	}

	v.Seconds = time.Since(start).Seconds()
	v.Passed = !slices.ContainsFunc(v.Checks, func(c result.VerifyCheck) bool { return !c.Passed })
	if v.Passed && v.Updates == 0 {
		return result.VerifyResult{}, fmt.Errorf("%w: %s has consistent logs and checkpoints, but cannot be verified by a replay: %s",
			job.ErrConfig, dir, cmp.Or(strings.Join(v.Unchecked, "; "), noUpdates))
	}
	return v, nil
}

// checkRequirements returns an error unless this machine has the run's version of libtorch and its datasets.
func (o Options) checkRequirements(r *recording) error {
	if err := compareLibraries(cudalibs.Versions{Libtorch: o.Libtorch}, r.lastSegment().startEvent.Versions); err != nil {
		return err
	}
	if data := cmp.Or(o.Data, r.located.Data); !fspath.Exists(data) {
		return fmt.Errorf("%w: the run's dataset was not found at %q; pass its directory with --data", job.ErrConfig, data)
	}
	if o.ExtraData != "" && r.job.ExtraData == "" {
		return fmt.Errorf("%w: --extra-data: the run has no extra data", job.ErrConfig)
	}
	for _, extra := range job.SplitPaths(cmp.Or(o.ExtraData, r.located.ExtraData)) {
		if !fspath.Exists(extra) {
			return fmt.Errorf("%w: the run's extra data was not found at %q; pass its path with --extra-data", job.ErrConfig, extra)
		}
	}
	return nil
}

// describeSlimming returns what cannot be checked in a slimmed run.
func describeSlimming(rerunsAll bool) string {
	const text = "the saved optimizer state and earlier checkpoints: `mp runs --slim` removed them"
	if rerunsAll {
		return text
	}
	return text + "; --all replays the later epochs without them"
}

// checkSpan calls rerun and adds its comparison with span x to v. A span whose starting state,
// data or libraries are unavailable is added to v.Unchecked instead.
func (r *recording) checkSpan(ctx context.Context, v *result.VerifyResult, x *span, rerun func(context.Context) (*segment, error)) error {
	skip := func(why string) error {
		x.resultCheckpoint = ""
		v.Unchecked = append(v.Unchecked, r.spanName(x)+": "+why)
		return nil
	}

	// x continues from the checkpoint that the rerun of x.prev saved.
	if x.prev != nil && x.prev.resultCheckpoint == "" {
		return skip("the preceding updates were not replayed")
	}

	start := time.Now()
	rerunLog, err := rerun(ctx)
	var differences, unlogged []string
	if err == nil {
		differences, unlogged = compareRerun(x, rerunLog)
	}
	if d := r.describeOtherLibraries(x.segment); d != "" && errors.As(err, new(libraryError)) {
		return skip("they were computed with " + d)
	}
	if err != nil {
		return err
	}

	// The start events of x's segment, of its rerun and of the run's last segment. Each has the
	// hashes of the datasets and, in From, the state that was resumed.
	recorded := x.startEvent
	repeated := rerunLog.startEvent
	last := r.lastSegment().startEvent
	otherTrainData := recorded.TrainSHA256 != repeated.TrainSHA256 && recorded.TrainSHA256 != last.TrainSHA256
	otherExtraData := recorded.ExtraSHA256 != repeated.ExtraSHA256 && recorded.ExtraSHA256 != last.ExtraSHA256
	fromOtherRun := x.startCheckpoint == "" && x.prev == nil && recorded.From != nil
	hasOtherOrigin := fromOtherRun && (repeated.From == nil || *repeated.From != *recorded.From)
	switch {
	case otherTrainData || otherExtraData:
		return skip("they were trained on a different dataset than the end of the run")
	case hasOtherOrigin:
		return skip(fmt.Sprintf("%q is no longer the checkpoint that the run started from", r.job.Resume))
	}

	switch {
	case len(differences) == 0:
	case r.hasRoundingChange(): // still a failure, or a forged event would excuse any weights
		differences = append(differences, "probable cause: "+roundingChange)
	case rerunLog.roundingChanged:
		return fmt.Errorf("%w: the replay lacked GPU memory for a convolution's workspace, which changes the rounding; "+
			"verify the run on a GPU with more free memory", job.ErrConfig)
	}

	for _, name := range unlogged {
		v.Unchecked = append(v.Unchecked, "the metrics of "+name+": the replay changed its workers, and did not log them")
	}

	check := newCheck(r.spanName(x), differences...)
	check.Seconds = time.Since(start).Seconds()
	v.Checks = append(v.Checks, check)
	v.Updates += x.updates()
	return nil
}

// workerFlags returns the flags of `mp train` that choose its workers.
func (o Options) workerFlags() []string {
	var args []string
	if o.Workers > 0 {
		args = append(args, "--workers", strconv.Itoa(o.Workers))
	}
	if o.GPUs != "" {
		args = append(args, "--gpus", o.GPUs)
	}
	return args
}

// selectSpans returns the spans to rerun: the whole run with --all, or else about one epoch from
// its start and from each checkpoint. --stretches keeps a random subset. It fails if the run has
// never started.
func (o Options) selectSpans(r *recording) ([]*span, error) {
	conflictsWithAll := o.All && o.MaxSpans > 0
	if o.MaxSpans < 0 || conflictsWithAll {
		return nil, fmt.Errorf("%w: invalid --stretches %d: pass 1 or more, or use --all instead", job.ErrConfig, o.MaxSpans)
	}

	spans := r.defaultSpans()
	if o.All {
		spans = r.allSpans()
	}
	if len(r.segments) == 0 {
		return nil, fmt.Errorf("%w: %s cannot be verified: %s", job.ErrConfig, r.dir, cmp.Or(strings.Join(r.missingEpochs(), "; "), noUpdates))
	}

	for o.MaxSpans > 0 && len(spans) > o.MaxSpans { // the author of a run must not be able to predict them
		i, err := rand.Int(rand.Reader, big.NewInt(int64(len(spans))))
		if err != nil {
			return nil, fmt.Errorf("choose random parts: %w", err)
		}
		spans = slices.Delete(spans, int(i.Int64()), int(i.Int64())+1)
	}
	return spans, nil
}

const noUpdates = "its logs record no update"

// WriteResult saves v as JSON in the run directory.
func WriteResult(v result.VerifyResult, dir string) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err == nil {
		err = atomicfile.Write(filepath.Join(dir, rundir.VerifyFile), append(text, '\n'), perm.File)
	}
	if err != nil {
		return fmt.Errorf("write the result: %w", err)
	}
	return nil
}
