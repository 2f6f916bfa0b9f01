// Package verify is `mp verify`: parts of a run are computed again and compared with what the run says of itself.
//
// It owns which parts, and the comparison; the computing is `mp train`'s. Start reading at verify.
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

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/internal/table"
	"mp/job"
	"mp/report"
)

type options struct {
	data      string
	all       bool
	stretches int
	workers   int
	gpus      string
}

// errDiffers ends mp with exit code 1.
var errDiffers = errors.New("the run does not hold")

// NewCommand returns `mp verify`.
func NewCommand(e *cli.Env) *cobra.Command {
	var o options
	c := &cobra.Command{
		Use:   "verify RUN",
		Short: "Compute parts of a run again, and compare",
		Long: "verify trains parts of a run again and compares weights and metrics with what the run recorded: they must be the same to the last bit,\n" +
			"with any number of workers. A part begins where the run began, or at a checkpoint, and ends at the next recorded state, usually an epoch\n" +
			"later. Checkpoints are compared with the record, and the best network is validated once more. The verdict goes to RUN/" + checkpoint.VerdictFile + ", and `mp report` shows it.\n" +
			"A run that was resumed with other options is replayed segment by segment, each with its own. What cannot be checked is listed.\n" +
			"A processor that is newer than the run's is held to the same instructions. Where this machine cannot give the same bits, verify says so.\n" +
			"Exit code 0 means that the run holds, 1 that it does not.",
		Example: "  mp verify runs/20260102-030405-scenenet\n  mp verify runs/20260102-030405-scenenet --data miniplaces --all --workers 4",
		Args:    cli.ExactArgs("RUN"),
		RunE: func(c *cobra.Command, args []string) error {
			return verify(c.Context(), e, filepath.Clean(args[0]), o)
		},
	}
	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&o.data, "data", "", "images that the run was trained on; empty: where its job says")
	f.BoolVar(&o.all, "all", false, "compute the whole run again")
	f.IntVar(&o.stretches, "stretches", 0, "number of parts, drawn at random; 0: all for which there are checkpoints")
	f.IntVar(&o.workers, "workers", 0, "workers on the CPU; 0: as many as is fastest here")
	f.StringVar(&o.gpus, "gpus", "", "GPUs with a worker each: all, or numbers such as 0,1; empty: as mp train chooses")
	return c
}

// verify compares a run with its replay.
func verify(ctx context.Context, e *cli.Env, dir string, o options) error {
	began := time.Now()
	r, err := read(dir)
	if err != nil {
		return err
	}
	stretches, err := o.choose(r)
	if err != nil {
		return err
	}
	if data := cmp.Or(o.data, r.job.Data); !exists(data) {
		return fmt.Errorf("%w: the run's images are not at %q: give their folder with --data", job.ErrConfig, data)
	}
	scratch, err := os.MkdirTemp("", "mp-verify-")
	if err != nil {
		return fmt.Errorf("make a folder to compute in: %w", err)
	}
	defer os.RemoveAll(scratch)

	v := report.Verdict{Run: filepath.Base(dir), Time: began, Version: cli.Version(), Unchecked: r.unreachable()}
	for i, s := range r.segments {
		v.Recorded += s.end.update - s.begin.update
		if s.parent != nil {
			changes := cmp.Or(strings.Join(s.parent.job.Changes(s.job), ", "), "the same options")
			v.Segments = append(v.Segments, fmt.Sprintf("segment %d resumes after update %d with %s", i+1, s.from.update, changes))
		}
	}
	if problems := r.checkLogs(); len(problems) > 0 {
		v.Checks = append(v.Checks, checkOf("job and logs", problems...))
	}
	r.checkCheckpoints(&v, stretches)
	if err := r.checkBest(ctx, &v, o, scratch); err != nil {
		return err
	}
	total := 0
	for _, x := range stretches {
		total += x.updates()
	}
	bar := e.Progress("verify", int64(total))
	for i, x := range stretches {
		shown := 0
		err = r.checkStretch(ctx, &v, x, func(ctx context.Context) (*segment, error) {
			return r.replay(ctx, x, o, filepath.Join(scratch, strconv.Itoa(i)), func(update int) {
				n := max(shown, min(update-x.from.update, x.updates()))
				bar.Add(int64(n - shown))
				shown = n
			})
		})
		if err == nil && !o.all { // no stretch starts from its result
			err = os.RemoveAll(filepath.Join(scratch, strconv.Itoa(i)))
		}
		if err != nil {
			break
		}
	}
	if bar.Finish(); err != nil {
		return err
	}
	v.Seconds = time.Since(began).Seconds()
	v.Holds = !slices.ContainsFunc(v.Checks, func(c report.VerdictCheck) bool { return !c.Holds })
	if v.Holds && v.Updates == 0 {
		return cannotVerify(r, v.Unchecked)
	}
	return errors.Join(keep(v, dir), tell(v, e))
}

// checkStretch adds the result of a stretch's replay to the verdict.
func (r *run) checkStretch(ctx context.Context, v *report.Verdict, x *stretch, replay func(context.Context) (*segment, error)) error {
	skip := func(why string) error {
		x.result, v.Unchecked = "", append(v.Unchecked, r.name(x)+": "+why)
		return nil
	}
	if x.after != nil && x.after.result == "" {
		return skip("the updates before them were not replayed")
	}
	began := time.Now()
	again, err := replay(ctx)
	if err != nil {
		return err
	}
	was, is := x.start, again.start
	switch {
	case was.TrainSHA256 != is.TrainSHA256 && was.TrainSHA256 != r.last().start.TrainSHA256:
		return skip("they were trained on other images than the end of the run")
	case x.source == "" && x.after == nil && was.From != nil && (is.From == nil || *is.From != *was.From):
		return skip(fmt.Sprintf("%q is no longer the checkpoint that the run was started from", r.job.Resume))
	}
	check := checkOf(r.name(x), compare(x, again)...)
	check.Seconds = time.Since(began).Seconds()
	v.Checks, v.Updates = append(v.Checks, check), v.Updates+x.updates()
	return nil
}

// layout returns the flags of `mp train` that choose its workers.
func (o options) layout() []string {
	var args []string
	if o.workers > 0 {
		args = append(args, "--workers", strconv.Itoa(o.workers))
	}
	if o.gpus != "" {
		args = append(args, "--gpus", o.gpus)
	}
	return args
}

// choose returns the stretches to replay.
func (o options) choose(r *run) ([]*stretch, error) {
	if o.stretches < 0 || o.all && o.stretches > 0 {
		return nil, fmt.Errorf("%w: --stretches %d: give 1 or more, or --all", job.ErrConfig, o.stretches)
	}
	parts := r.samples()
	if o.all {
		parts = r.whole()
	}
	if len(r.segments) == 0 || len(parts) == 0 && len(r.checkLogs()) == 0 {
		return nil, cannotVerify(r, r.unreachable())
	}
	for o.stretches > 0 && len(parts) > o.stretches { // the author of a run must not be able to predict them
		i, err := rand.Int(rand.Reader, big.NewInt(int64(len(parts))))
		if err != nil {
			return nil, fmt.Errorf("draw parts: %w", err)
		}
		parts = slices.Delete(parts, int(i.Int64()), int(i.Int64())+1)
	}
	return parts, nil
}

func cannotVerify(r *run, why []string) error {
	return fmt.Errorf("%w: %s cannot be verified: %s", job.ErrConfig, r.dir, cmp.Or(strings.Join(why, "; "), "its logs record no update"))
}

func keep(v report.Verdict, dir string) error {
	text, err := json.MarshalIndent(v, "", "  ")
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, checkpoint.VerdictFile), append(text, '\n'), 0o644)
	}
	if err != nil {
		return fmt.Errorf("keep the verdict: %w", err)
	}
	return nil
}

// tell prints the verdict, and returns an error unless the run holds.
func tell(v report.Verdict, e *cli.Env) error {
	result := errDiffers
	if v.Holds {
		result = nil
	}
	if e.JSON {
		return errors.Join(e.PrintJSON(v), result)
	}
	for _, line := range v.Segments {
		fmt.Fprintln(e.Human(), line)
	}
	fmt.Fprint(e.Human(), table.Align("  ", v.Rows(), false, true))
	word := "holds"
	if !v.Holds {
		word = "does not hold"
	} else if len(v.Unchecked) > 0 {
		word = "holds as far as it can be checked"
	}
	for _, note := range v.Unchecked {
		fmt.Fprintln(e.Stderr, "not checked:", note)
	}
	fmt.Fprintf(e.Human(), "%s %s: %d of %d updates were computed again in %.0f s\n", v.Run, word, v.Updates, v.Recorded, v.Seconds)
	return result
}
