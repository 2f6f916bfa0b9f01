package jobs

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/admin/prune"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/table"
	"mp/protocol/mppb"
)

// newRemoveCommand returns `mp jobs remove`.
func newRemoveCommand(e *cli.Env) *cobra.Command {
	var cluster cli.ClusterFlags
	o := prune.JobOptions{OnUserFiles: e.ReportUserFiles}
	o.OnUndelivered = func(j prune.Job, isKept bool) { warnOfUndelivered(e, j, isKept) }
	c := &cobra.Command{
		Use:   "remove [ID...]",
		Short: "Delete finished jobs and their run directories",
		Long: "Delete finished jobs and their run directories, including checkpoints, on every coordinator. Nothing is deleted without --yes.\n\n" +
			"Copies in --checkpoints are kept, as are directories that another job shares. " +
			"--older-than skips the jobs that could not be copied to --checkpoints or --mlflow.",
		Example: "  mp jobs remove 1 2\n  mp jobs remove --older-than 720h --yes",
		Args:    cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, args []string) error {
			o.Cluster = cluster.Target
			var err error
			o.IDs, err = jobFinder{env: e, cluster: cluster, mustBeUnique: true}.findAll(c.Context(), args, func(*mppb.Job) bool { return true })
			if err != nil {
				return err
			}

			removed, err := prune.Jobs(c.Context(), o)
			if err != nil {
				return err
			}
			return printRemoved(e, removed, o)
		},
	}

	cluster.Add(c)
	c.Flags().DurationVar(&o.OlderThan, "older-than", 0, "remove all jobs that ended at least this long ago, such as 720h; 0 removes only the given IDs")
	cli.AddYesFlag(c.Flags(), &o.Delete)
	return c
}

func warnOfUndelivered(e *cli.Env, j prune.Job, isKept bool) {
	consequence := "removing " + j.ID + " loses data"
	if isKept {
		consequence = "keeping " + j.ID + " unless you name it"
	}
	for _, failure := range server.DescribeFailures(j.Deliveries) {
		fmt.Fprintf(e.Stderr, "warning: %s, because its run is %s\n", consequence, plain.Escape(failure))
	}
}

func printRemoved(e *cli.Env, removed []prune.Job, o prune.JobOptions) error {
	if e.JSON {
		return e.PrintJSON(map[string][]prune.Job{"removed": removed})
	}
	if len(removed) == 0 {
		fmt.Fprintf(e.Human(), "no removable job ended more than %s ago\n", o.OlderThan)
		return nil
	}
	rows := [][]string{{"job", "state", "run", "size", "ended", ""}}
	for _, j := range removed {
		rows = append(rows, []string{j.ID, j.State, j.Directory, quantity.FormatSize(j.Bytes), j.Ended.Format(cli.MinuteLayout), cli.RemovalNote(o.Delete)})
	}
	fmt.Fprint(e.Human(), table.Align("", rows, false, false, false, true))
	return nil
}
