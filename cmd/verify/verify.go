// Package verify implements `mp verify`, which trains ranges of a run's updates again and compares
// the results with the run's logs and checkpoints.
//
// A segment is the training that a run did with one job; resuming with other options starts a new
// one. A span is a range of a segment's updates, and a rerun is the `mp train` process that repeats
// a span. Help and messages call a span a "part" or "stretch", and a rerun a "replay".
//
// Start reading at verify.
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

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/job"
	"mp/internal/result"
	"mp/internal/rundir"
	"mp/internal/table"
)

// options holds the flags of `mp verify`.
type options struct {
	data      string
	extraData string
	all       bool
	maxSpans  int // --stretches: number of randomly chosen spans; 0: no limit
	workers   int
	gpus      string
}

// errVerifyFailed makes mp exit with code 1.
var errVerifyFailed = errors.New("verification failed")

// NewVerifyCommand returns `mp verify`.
func NewVerifyCommand(e *cli.Env) *cobra.Command {
	var o options
	c := &cobra.Command{
		Use:   "verify RUN",
		Short: "Replay parts of a run and check that they are bit-identical",
		Long: "Replay parts of a run and compare the weights and metrics with those that the run recorded. They must be bit-identical, with any number\nof " +
			"workers. Each part starts at the beginning of the run or at a checkpoint, and ends at the next recorded state, usually one epoch\nlater. " +
			"Checkpoints are compared with the log, and the best model is validated again. The result is written to RUN/" +
			rundir.VerifyFile + " and shown by `mp report`.\nA run that was resumed " +
			"with different options is replayed segment by segment. Anything that cannot be checked is listed.\nA newer processor is restricted to the " +
			"run's instruction set; if this machine cannot reproduce the run exactly, verify reports that.\nThe exit code is 0 if verification passes and " +
			"1 if it fails.",
		Example: "  mp verify first\n  mp verify runs/20260102-030405-scenenet --data photos --all --workers 4",
		Args:    cli.ExactArgs("RUN"),
		RunE: func(c *cobra.Command, args []string) error {
			return verify(c.Context(), e, filepath.Clean(args[0]), o)
		},
	}
	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&o.data, "data", "", "dataset that the run was trained on; empty: the path in its job file")
	f.StringVar(&o.extraData, "extra-data", "", "the run's --extra-data; empty: the path in its job file")
	f.BoolVar(&o.all, "all", false, "replay the entire run")
	f.IntVar(&o.maxSpans, "stretches", 0, "number of randomly chosen parts to replay; 0: all parts that have checkpoints")
	f.IntVar(&o.workers, "workers", 0, "number of CPU workers; 0: choose the fastest")
	f.StringVar(&o.gpus, "gpus", "", "GPUs to use, one worker each: all, or indices such as 0,1; empty: the default of mp train")
	return c
}

// verify checks the logs and checkpoints of the run in dir and reruns the selected spans. It prints
// the result and writes it to dir. It returns errVerifyFailed if a check fails.
func verify(ctx context.Context, e *cli.Env, dir string, o options) error {
	start := time.Now()
	r, err := readRun(dir)
	if err != nil {
		return err
	}
	spans, err := o.selectSpans(r)
	if err != nil {
		return err
	}
	if data := cmp.Or(o.data, r.job.Data); !exists(data) {
		return fmt.Errorf("%w: the run's dataset was not found at %q; pass its directory with --data", job.ErrConfig, data)
	}
	if o.extraData != "" && r.job.ExtraData == "" {
		return fmt.Errorf("%w: --extra-data: the run has no extra data", job.ErrConfig)
	}
	for _, extra := range job.SplitPaths(cmp.Or(o.extraData, r.job.ExtraData)) {
		if !exists(extra) {
			return fmt.Errorf("%w: the run's extra data was not found at %q; pass its path with --extra-data", job.ErrConfig, extra)
		}
	}
	scratch, err := os.MkdirTemp("", "mp-verify-")
	if err != nil {
		return fmt.Errorf("create a scratch directory: %w", err)
	}
	defer os.RemoveAll(scratch)

	v := result.VerifyResult{Run: filepath.Base(dir), Time: start, Version: cli.Version(), Unchecked: r.describeUnverifiable()}
	for i, s := range r.segments {
		v.Recorded += s.end.update - s.begin.update // the run's updates; v.Updates counts those that are rerun
		if s.parent != nil {
			changes := cmp.Or(strings.Join(s.parent.job.Changes(s.job), ", "), "the same options")
			v.Segments = append(v.Segments, fmt.Sprintf("segment %d resumes after update %d with %s", i+1, s.from.update, changes))
		}
	}
	// Incomplete lists the epochs for which some step events are not in the log.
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
		return err
	}
	total := 0
	for _, x := range spans {
		total += x.updates()
	}
	bar := e.Progress("verify", int64(total))
	for i, x := range spans {
		shown := 0
		err = r.checkSpan(ctx, &v, x, func(ctx context.Context) (*segment, error) {
			return r.rerun(ctx, x, o, filepath.Join(scratch, strconv.Itoa(i)), func(update int) {
				n := max(shown, min(update-x.from.update, x.updates()))
				bar.Add(int64(n - shown))
				shown = n
			})
		})
		if err == nil && !o.all { // no later span starts from its result
			err = os.RemoveAll(filepath.Join(scratch, strconv.Itoa(i)))
		}
		if err != nil {
			break
		}
	}
	if bar.Finish(); err != nil {
		return err
	}
	v.Seconds = time.Since(start).Seconds()
	v.Passed = !slices.ContainsFunc(v.Checks, func(c result.VerifyCheck) bool { return !c.Passed })
	if v.Passed && v.Updates == 0 {
		return cannotVerify(r, v.Unchecked)
	}
	return errors.Join(writeResult(v, dir), printResult(v, e))
}

// checkSpan calls rerun and adds its comparison with span x to v. A span whose starting state or
// data is unavailable is added to v.Unchecked instead.
func (r *run) checkSpan(ctx context.Context, v *result.VerifyResult, x *span, rerun func(context.Context) (*segment, error)) error {
	skip := func(why string) error {
		x.resultCheckpoint, v.Unchecked = "", append(v.Unchecked, r.spanName(x)+": "+why)
		return nil
	}
	// x continues from the checkpoint that the rerun of x.prev saved.
	if x.prev != nil && x.prev.resultCheckpoint == "" {
		return skip("the preceding updates were not replayed")
	}
	start := time.Now()
	rerunLog, err := rerun(ctx)
	if err != nil {
		return err
	}
	// The start events of x's segment, of its rerun and of the run's last segment. Each has the
	// hashes of the datasets and, in From, the state that was resumed.
	recorded, repeated, last := x.startEvent, rerunLog.startEvent, r.lastSegment().startEvent
	otherTrainData := recorded.TrainSHA256 != repeated.TrainSHA256 && recorded.TrainSHA256 != last.TrainSHA256
	otherExtraData := recorded.ExtraSHA256 != repeated.ExtraSHA256 && recorded.ExtraSHA256 != last.ExtraSHA256
	fromOtherRun := x.startCheckpoint == "" && x.prev == nil && recorded.From != nil
	switch {
	case otherTrainData || otherExtraData:
		return skip("they were trained on a different dataset than the end of the run")
	case fromOtherRun && (repeated.From == nil || *repeated.From != *recorded.From):
		return skip(fmt.Sprintf("%q is no longer the checkpoint that the run started from", r.job.Resume))
	}
	differences := compareRerun(x, rerunLog)
	switch {
	case len(differences) == 0:
	case r.hasRoundingChange(): // still a failure, or a forged event would excuse any weights
		differences = append(differences, "probable cause: "+roundingChange)
	case rerunLog.roundingChanged:
		return fmt.Errorf("%w: the replay lacked GPU memory for a convolution's workspace, which changes the rounding; "+
			"verify the run on a GPU with more free memory", job.ErrConfig)
	}
	check := newCheck(r.spanName(x), differences...)
	check.Seconds = time.Since(start).Seconds()
	v.Checks, v.Updates = append(v.Checks, check), v.Updates+x.updates()
	return nil
}

// workerFlags returns the flags of `mp train` that choose its workers.
func (o options) workerFlags() []string {
	var args []string
	if o.workers > 0 {
		args = append(args, "--workers", strconv.Itoa(o.workers))
	}
	if o.gpus != "" {
		args = append(args, "--gpus", o.gpus)
	}
	return args
}

// selectSpans returns the spans to rerun: the whole run with --all, or else about one epoch from
// its start and from each checkpoint. --stretches keeps a random subset. It fails if nothing can be
// verified.
func (o options) selectSpans(r *run) ([]*span, error) {
	if o.maxSpans < 0 || o.all && o.maxSpans > 0 {
		return nil, fmt.Errorf("%w: invalid --stretches %d: pass 1 or more, or use --all instead", job.ErrConfig, o.maxSpans)
	}
	spans := r.defaultSpans()
	if o.all {
		spans = r.allSpans()
	}
	if len(r.segments) == 0 || len(spans) == 0 && len(r.checkLogs()) == 0 {
		return nil, cannotVerify(r, append(r.missingEpochs(), r.describeUnverifiable()...))
	}
	for o.maxSpans > 0 && len(spans) > o.maxSpans { // the author of a run must not be able to predict them
		i, err := rand.Int(rand.Reader, big.NewInt(int64(len(spans))))
		if err != nil {
			return nil, fmt.Errorf("choose random parts: %w", err)
		}
		spans = slices.Delete(spans, int(i.Int64()), int(i.Int64())+1)
	}
	return spans, nil
}

func cannotVerify(r *run, why []string) error {
	return fmt.Errorf("%w: %s cannot be verified: %s", job.ErrConfig, r.dir, cmp.Or(strings.Join(why, "; "), "its logs record no update"))
}

// writeResult saves v as JSON in the run directory.
func writeResult(v result.VerifyResult, dir string) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, rundir.VerifyFile), append(text, '\n'), 0o644)
	}
	if err != nil {
		return fmt.Errorf("write the result: %w", err)
	}
	return nil
}

// printResult prints v, and returns an error if verification failed.
func printResult(v result.VerifyResult, e *cli.Env) error {
	result := errVerifyFailed
	if v.Passed {
		result = nil
	}
	if e.JSON {
		return errors.Join(e.PrintJSON(v), result)
	}
	for _, line := range v.Segments {
		fmt.Fprintln(e.Human(), line)
	}
	fmt.Fprint(e.Human(), table.Align("  ", v.Rows(), false, true))
	outcome := "verified"
	if !v.Passed {
		outcome = "FAILED verification"
	} else if len(v.Unchecked) > 0 {
		outcome = "verified as far as it can be checked"
	}
	for _, note := range v.Unchecked {
		fmt.Fprintln(e.Stderr, "not checked:", note)
	}
	fmt.Fprintf(e.Human(), "%s %s: replayed %d of %d updates in %.0f s\n", v.Run, outcome, v.Updates, v.Recorded, v.Seconds)
	return result
}
