package cmd

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/job"
)

// copiesHelp is the help of --checkpoints, wherever it is.
const copiesHelp = "also copy checkpoints to s3://BUCKET/PREFIX or a directory; S3 endpoint and credentials come from the AWS_* variables; default: no copies"

// broughtBack is what `mp checkpoint fetch --json` prints.
type broughtBack struct {
	Directory  string   `json:"directory"`
	Checkpoint string   `json:"checkpoint"`
	PassedOver []string `json:"passed_over"` // copies that are not whole, and why
}

// newCheckpointFetchCommand returns `mp checkpoint fetch`.
func newCheckpointFetchCommand(e *cli.Env) *cobra.Command {
	var runs string
	c := &cobra.Command{
		Use:   "fetch COPIES/RUN [DIR]",
		Short: "Restore a run from its checkpoint copies",
		Long: "Restore a run directory from the copies that --checkpoints made: the newest valid checkpoint, the best checkpoint and the job file. COPIES is the value of --checkpoints.\n" +
			"\nAll checksums are verified. DIR must not exist, and is created atomically.",
		Example: "  mp checkpoint fetch s3://bucket/prefix/20260102-030405-first\n  mp train --resume runs/20260102-030405-first",
		Args:    cobra.RangeArgs(1, 2),
	}
	c.Flags().StringVar(&runs, "runs", "runs", "parent of the run directory, if DIR is omitted")
	c.RunE = func(c *cobra.Command, args []string) error {
		dir := ""
		if len(args) > 1 {
			dir = args[1]
		}
		f, err := bringBack(c.Context(), e, args[0], dir, runs)
		if err != nil || !e.JSON {
			return err
		}
		return e.PrintJSON(f)
	}
	return c
}

// bringBack restores a run's directory from its copies: dir or, when that is empty, one with the run's name below runs.
func bringBack(ctx context.Context, e *cli.Env, where, dir, runs string) (broughtBack, error) {
	at := strings.LastIndex(strings.TrimRight(where, "/"), "/")
	store, run := where[:max(at, 0)], strings.TrimRight(where[at+1:], "/")
	if run == "" || strings.HasSuffix(store, "/") {
		return broughtBack{}, fmt.Errorf("%w: invalid location %q: expected s3://BUCKET/PREFIX/RUN or FOLDER/RUN", job.ErrConfig, where)
	}
	if store == "" {
		store = "."
	}
	s, err := server.OpenStore(e.Lookup, store)
	if err != nil {
		return broughtBack{}, err
	}
	if dir == "" {
		dir = filepath.Join(runs, run)
	}
	name, broken, err := checkpoint.NewCopies(s).Restore(ctx, run, dir)
	if err != nil {
		return broughtBack{}, err
	}
	f := broughtBack{Directory: dir, Checkpoint: name, PassedOver: []string{}}
	for _, b := range broken {
		f.PassedOver = append(f.PassedOver, b.Error())
		fmt.Fprintln(e.Stderr, "skipped invalid checkpoint:", b)
	}
	fmt.Fprintf(e.Human(), "restored %s from %s to %s\n", name, where, dir)
	return f, nil
}
