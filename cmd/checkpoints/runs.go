package checkpoints

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"mp/app/admin/prune"
	"mp/app/launch"
	"mp/cmd/cli"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/rundir"
	"mp/internal/table"
	"mp/run"
	"mp/run/experiment"
	"mp/run/job"
	"mp/run/stored"
)

// NewRunsCommand returns `mp runs`.
func NewRunsCommand(e *cli.Env) *cobra.Command {
	o := prune.RunOptions{
		OnNotARun: func(path string) {
			reason := "no " + rundir.JobFile
			if fspath.Exists(filepath.Join(path, rundir.JobFile)) {
				reason = "no checkpoints or event log"
			}
			if !e.Quiet {
				fmt.Fprintf(e.Stderr, "skipped %s: not a run directory (%s)\n", plain.Escape(path), reason)
			}
		},
		OnUserFiles: e.ReportUserFiles,
		OnRemove:    launch.ReleasePacks,
		OnIncompatible: func(path string, err error) {
			fmt.Fprintf(e.Stderr, "skipped %s: %s\n", plain.Escape(path), plain.Escape(err.Error()))
		},
	}

	c := &cobra.Command{
		Use:     "runs",
		Short:   "List, slim or remove runs, or print a table of their results",
		Long:    "List the runs in --runs with their state, their clean and robust accuracy, their size and the options that differ, or remove them with --remove or --older-than. --slim removes what only resuming needs from finished runs. Nothing is deleted without --yes, and active runs are never deleted.",
		Example: "  mp runs\n  mp runs --older-than 30d\n  mp runs --slim first\n  mp runs --remove 20260102-030405-first --yes",
		Args: func(c *cobra.Command, args []string) error {
			if len(o.Names) > 0 && len(args) > 0 && rundir.Is(args[0]) {
				return fmt.Errorf("%d runs match after --remove: to remove all of them, separate them with commas", len(args)+1)
			}
			if len(o.Slim) > 0 && len(args) > 0 && rundir.Is(args[0]) {
				return fmt.Errorf("%d runs match after --slim: to slim all of them, separate them with commas", len(args)+1)
			}
			return cobra.NoArgs(c, args)
		},
		RunE: func(_ *cobra.Command, _ []string) error {
			if err := resolveRunNames(o.Dir, "remove", o.Names); err != nil {
				return err
			}
			if err := resolveRunNames(o.Dir, "slim", o.Slim); err != nil {
				return err
			}

			list, err := prune.Runs(o)
			if err != nil && len(list.Slimmed) == 0 {
				return err
			}
			if len(o.Slim) > 0 && len(list.Removed) == 0 && !e.JSON {
				printSlimming(e, list.Slimmed, o.Delete)
				return err
			}
			return errors.Join(err, printRuns(e, list, o.Delete))
		},
	}

	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&o.Dir, "runs", "runs", "parent directory of run directories")
	f.StringSliceVar(&o.Names, "remove", nil, "comma-separated runs to remove; default: none")
	f.DurationVar(&o.OlderThan, "older-than", 0, "remove runs not modified for this long, such as 30d; 0 removes none")
	f.StringSliceVar(&o.Slim, "slim", nil, "comma-separated runs whose optimizer state and earlier checkpoints to remove, or finished for all of yours that have finished; default: none")
	cli.AddYesFlag(f, &o.Delete)
	c.AddCommand(newTableCommand(e), newResultsCommand(e), newWithdrawCommand(e))
	return c
}

// resolveRunNames replaces each value of a flag that is the name of a run in dir by its path.
func resolveRunNames(dir, flag string, names []string) error {
	for i, name := range names {
		// Unlike elsewhere, a name does not select the newest of several: removal is final.
		switch named := run.Find(dir, name); {
		case len(named) > 1:
			return fmt.Errorf("%w: --%s %s: %d runs have this name; list those to %s: %s",
				job.ErrConfig, flag, name, len(named), flag, plain.JoinTruncated(named, 4))
		case len(named) == 1:
			names[i] = named[0]
		}
	}
	return nil
}

// printSlimming lists the runs that were slimmed or, unless deleted is set, would be, and what that loses.
func printSlimming(e *cli.Env, all []prune.Slimming, deleted bool) {
	if len(all) == 0 {
		fmt.Fprintln(e.Human(), "nothing to slim")
		return
	}
	rows := [][]string{{"run", "frees", "removes", ""}}
	for _, s := range all {
		removed := plain.JoinTruncated(append([]string{"optimizer state"}, s.Checkpoints...), 6)
		rows = append(rows, []string{s.Name, quantity.FormatSize(s.Bytes), removed, cli.RemovalNote(deleted)})
	}
	fmt.Fprint(e.Human(), table.Align("", rows, false, true))
	fmt.Fprintln(e.Human(), "\nLost: --resume, the weights of earlier checkpoints, and mp verify of later epochs without --all.")
	fmt.Fprintln(e.Human(), "      A grid's stage that has not started cannot resume such a run; with from-epoch, the grid trains the run again.")
	fmt.Fprintln(e.Human(), "Kept: the best and last weights with their EMA, the run's inputs, its logs and its results.")
}

// printRuns lists the runs, followed by those that were removed or, unless deleted is set, would
// be.
func printRuns(e *cli.Env, result prune.RunList, deleted bool) error {
	if e.JSON {
		return e.PrintJSON(result)
	}
	if len(result.Runs)+len(result.Removed) == 0 {
		fmt.Fprintf(e.Human(), "no runs in %s\n", result.Dir)
		return nil
	}

	var legend experiment.Legend
	rows := [][]string{{"run", "state", "best top-1", "clean / robust", "model", "epochs", "size", "last modified", "", "options that differ"}}
	for _, r := range result.Runs {
		r.Name = cmp.Or(r.Label, r.Name)
		rows = append(rows, formatRunRow(r, legend.FormatRobust(r.Robust), describeRunState(r)))
	}
	for _, r := range result.Removed {
		rows = append(rows, formatRunRow(r, legend.FormatRobust(r.Robust), cli.RemovalNote(deleted)))
	}
	fmt.Fprint(e.Human(), table.Align("", rows, false, false, true, true, false, true, true))

	if len(result.Slimmed) > 0 {
		fmt.Fprintln(e.Human())
		printSlimming(e, result.Slimmed, deleted)
	}
	for _, line := range legend.ListLines() {
		fmt.Fprintln(e.Human(), plain.Escape(line))
	}
	for _, r := range result.Runs {
		if r.UnreadableResults > 0 {
			fmt.Fprintf(e.Stderr, "warning: %s has unreadable results, so its robust accuracy may be too high; see `mp runs results`\n", plain.Escape(r.Name))
		}
	}
	return nil
}

func describeRunState(r prune.Run) string {
	if r.IsSlimmed && !r.InUse {
		return "slimmed"
	}
	return cli.InUseNote(r.InUse)
}

func formatRunRow(r prune.Run, robust, note string) []string {
	top1 := ""
	if r.BestTop1 > 0 {
		top1 = fmt.Sprintf("%.2f %%", r.BestTop1)
	}
	options := slices.DeleteFunc(slices.Clone(r.Options), func(o stored.Option) bool {
		return o == stored.NewOption("model", r.Model) || o == stored.NewOption("epochs", fmt.Sprint(r.Epochs))
	})
	return []string{
		r.Name, r.State, top1, robust, r.Model, fmt.Sprint(r.Epochs), quantity.FormatSize(r.Bytes), r.Modified.Format(cli.MinuteLayout), note,
		stored.JoinOptions(options),
	}
}
