package cluster

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/admin/backup"
	"mp/cmd/cli"
	"mp/internal/plain"
	"mp/internal/quantity"
)

// newBackupCommand returns `mp coordinator backup`.
func newBackupCommand(e *cli.Env) *cobra.Command {
	var cluster cli.ClusterFlags
	var o backup.Options
	c := &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up the state of a running cluster",
		Long: "Write a consistent snapshot of a running cluster to FILE: jobs, ledgers, events, quarantines, every job's run, and the datasets of unfinished jobs. FILE is " +
			"written atomically, with mode 0600.\n\n" +
			"The cluster secret is included only with --with-secret; without it, all other processes must rejoin the restored cluster.",
		Example:     "  mp coordinator backup mp.backup --coordinator 10.0.0.1:7070\n  mp coordinator backup mp.backup --with-secret --data-dir /var/lib/mp",
		Args:        cli.ExactArgs("FILE"),
		Annotations: map[string]string{cli.OutputArgument: "FILE"},
	}

	cluster.Add(c)
	f := c.Flags()
	addDataDirFlag(c, &o.DataDir, "local coordinator directory to read the cluster secret from, unless --token is set")
	f.BoolVar(&o.WithSecret, "with-secret", false, "include the cluster secret; anyone with the file can then join the cluster in any role")
	f.BoolVar(&o.Finished, "finished", true, "include the runs of finished jobs; those that --checkpoints lacks are always included")

	c.RunE = func(c *cobra.Command, args []string) error {
		o.Cluster = cluster.Target
		o.File = args[0]
		result, err := backup.Create(c.Context(), o)
		if err != nil {
			return err
		}
		return printBackup(e, result)
	}
	return c
}

func printBackup(e *cli.Env, b backup.Result) error {
	warnAboutMissingPacks(e, b.MissingPacks)
	for _, files := range b.Omitted {
		fmt.Fprintf(e.Stderr, "warning: the backup lacks %s, which no coordinator could read\n", plain.Escape(files))
	}
	if b.Uncopied > 0 {
		fmt.Fprintf(e.Stderr, "warning: the backup omits %s, of which only the coordinators may have a copy, because they have no --checkpoints\n",
			quantity.Count(b.Uncopied, "finished run"))
	}

	if e.JSON {
		return e.PrintJSON(b)
	}
	secretNote := "the cluster secret is not included"
	if b.Secret {
		secretNote = "the cluster secret is included"
	}
	_, err := fmt.Fprintf(e.Stdout, "%s: %s bytes, %d files; %s\n", b.File, quantity.Thousands(b.Bytes), b.Files, secretNote)
	return err
}

func warnAboutMissingPacks(e *cli.Env, jobs []string) {
	if len(jobs) > 0 {
		fmt.Fprintf(e.Stderr, "warning: the backup lacks the dataset of %s, which no coordinator had; after a restore, give it to a worker with --data\n", strings.Join(jobs, ", "))
	}
}
