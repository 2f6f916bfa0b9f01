package checkpoints

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"mp/app/admin/prune"
	"mp/cmd/cli"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/internal/table"
	"mp/run"
	"mp/run/job"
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
		OnIncompatible: func(path string, err error) {
			fmt.Fprintf(e.Stderr, "skipped %s: %s\n", plain.Escape(path), plain.Escape(err.Error()))
		},
	}
	c := &cobra.Command{
		Use:     "runs",
		Short:   "List or remove runs, or print a table of their results",
		Long:    "List the runs in --runs with their accuracy and size, or remove them with --remove or --older-than. Nothing is deleted without --yes, and active runs are never deleted.",
		Example: "  mp runs\n  mp runs --older-than 30d\n  mp runs --remove 20260102-030405-first --yes",
		Args: func(c *cobra.Command, args []string) error {
			if len(o.Names) > 0 && len(args) > 0 && rundir.Is(args[0]) {
				return fmt.Errorf("%d runs match after --remove: to remove all of them, separate them with commas", len(args)+1)
			}
			return cobra.NoArgs(c, args)
		},
		RunE: func(_ *cobra.Command, _ []string) error {
			for i, name := range o.Names {
				// Unlike elsewhere, a name does not select the newest of several: removal is final.
				switch named := run.Find(o.Dir, name); {
				case len(named) > 1:
					return fmt.Errorf("%w: --remove %s: %d runs have this name; list those to remove: %s",
						job.ErrConfig, name, len(named), plain.JoinTruncated(named, 4))
				case len(named) == 1:
					o.Names[i] = named[0]
				}
			}
			list, err := prune.Runs(o)
			if err != nil {
				return err
			}
			return printRuns(e, list, o.Delete)
		},
	}
	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&o.Dir, "runs", "runs", "parent directory of run directories")
	f.StringSliceVar(&o.Names, "remove", nil, "comma-separated runs to remove; default: none")
	f.DurationVar(&o.OlderThan, "older-than", 0, "remove runs not modified for this long, such as 30d; 0 removes none")
	cli.AddYesFlag(f, &o.Delete)
	c.AddCommand(newTableCommand(e), newResultsCommand(e), newWithdrawCommand(e))
	return c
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
	rows := [][]string{{"run", "model", "epochs", "best top-1", "size", "last modified", ""}}
	for _, r := range result.Runs {
		rows = append(rows, formatRunRow(r, cli.InUseNote(r.InUse)))
	}
	for _, r := range result.Removed {
		rows = append(rows, formatRunRow(r, cli.RemovalNote(deleted)))
	}
	fmt.Fprint(e.Human(), table.Align("", rows, false, false, true, true, true))
	return nil
}

func formatRunRow(r prune.Run, note string) []string {
	top1 := ""
	if r.BestTop1 > 0 {
		top1 = fmt.Sprintf("%.2f %%", r.BestTop1)
	}
	return []string{r.Name, r.Model, fmt.Sprint(r.Epochs), top1, cli.FormatSize(r.Bytes), r.Modified.Format(cli.MinuteLayout), note}
}
