package checkpoints

import (
	"github.com/spf13/cobra"

	"mp/cmd/cli"
)

// newFetchCommand returns `mp checkpoint fetch`.
func newFetchCommand(e *cli.Env) *cobra.Command {
	var runs string
	c := &cobra.Command{
		Use:   "fetch COPIES/RUN [DIR]",
		Short: "Restore a run from its checkpoint copies",
		Long: "Restore a run directory from the copies that --checkpoints made: the newest valid checkpoint, the best checkpoint, the job file, inputs, logs, results, sample images and TensorBoard files. COPIES is the value of --checkpoints.\n" +
			"\nAll checksums are verified. DIR must not exist, and is created atomically.",
		Example: "  mp checkpoint fetch s3://bucket/prefix/20260102-030405-first\n  mp train --resume runs/20260102-030405-first",
		Args:    cobra.RangeArgs(1, 2),
	}

	c.Flags().StringVar(&runs, "runs", "runs", "parent of the run directory, if DIR is omitted")
	c.RunE = func(c *cobra.Command, args []string) error {
		dir := ""
		if len(args) > 1 {
			dir = args[1]
		} else {
			e.WarnOfFolderInDataset(runs, "--runs")
		}
		f, err := cli.RestoreRun(c.Context(), e, args[0], dir, runs)
		if err != nil || !e.JSON {
			return err
		}
		return e.PrintJSON(f)
	}
	return c
}
