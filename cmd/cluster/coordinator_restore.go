package cluster

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mp/app/admin/backup"
	"mp/cmd/cli"
	"mp/coordinator"
	"mp/coordinator/server"
	"mp/internal/quantity"
)

// newRestoreCommand returns `mp coordinator restore`.
func newRestoreCommand(e *cli.Env) *cobra.Command {
	var o backup.RestoreOptions
	var peers string
	d := coordinator.DefaultConfig()
	c := &cobra.Command{
		Use:   "restore FILE",
		Short: "Restore a coordinator from a backup",
		Long: "Verify a backup and recreate the directories of a coordinator that has lost its --data-dir. Then start the coordinator as before. If FILE is -, the backup is read from standard input.\n\n" +
			"Jobs resume from the newest state in surviving workers, in --runs, in --checkpoints or in the backup, with bit-identical results. With several coordinators, " +
			"restore all of them from the same file before starting any, and do not start any coordinator of the old cluster. Jobs submitted after the backup are lost, " +
			"and so are later revocations of tokens if --runs was lost too.\n\n" +
			"The backup's secret is not restored if --runs records that it was changed, or if --data-dir, MP_TOKEN or MP_TOKEN_FILE has another.",
		Example: "  mp coordinator restore mp.backup --data-dir /var/lib/mp --runs runs\n  mp coordinator restore mp.backup --peers a=h1:7070,b=h2:7070,c=h3:7070",
		Args:    cli.ExactArgs("FILE"),
	}

	f := c.Flags()
	f.SortFlags = false
	addDataDirFlag(c, &o.DataDir, "the coordinator's --data-dir; it must not contain a raft log")
	f.StringVar(&o.RunsDir, "runs", d.RunsDir, "the coordinator's --runs; runs that are newer than the backup are kept")
	f.StringVar(&peers, "peers", "", "new --peers of the coordinators; comma-separated ID=HOST:PORT; default: unchanged")

	c.RunE = func(c *cobra.Command, args []string) error {
		list, err := parsePeers(peers)
		if err != nil {
			return err
		}
		o.File = args[0]
		o.Stdin = c.InOrStdin()
		o.Token = e.LookupToken()
		for _, p := range list {
			o.Nodes = append(o.Nodes, p.ID)
		}

		warnOfFoldersInDataset(e, o.DataDir, o.RunsDir)
		result, err := backup.Restore(o)
		if err != nil {
			return err
		}
		return printRestored(e, result, o.RunsDir)
	}
	return c
}

func printRestored(e *cli.Env, r backup.Restored, runsDir string) error {
	warnAboutMissingPacks(e, r.MissingPacks)
	fmt.Fprintf(e.Stderr, "warning: tokens that were revoked after %s UTC are valid again, until a coordinator is running whose --runs (here %s) "+
		"still has the cluster's .revoked-*.json; "+
		"to be sure, repeat mp token revoke after the start, or run mp token change-secret before it\n", r.BackupTime.UTC().Format(time.DateTime), runsDir)
	if r.Secret {
		fmt.Fprintln(e.Stderr, describeSecretOutcome(r, runsDir))
	}

	if e.JSON {
		return e.PrintJSON(r)
	}
	for _, dir := range r.Newer {
		fmt.Fprintf(e.Human(), "kept %s, which is newer than the backup: its job continues from there\n", dir)
	}
	if len(r.Newer) > 0 && len(r.Coordinators) > 1 {
		fmt.Fprintln(e.Stderr, "warning: only the first leader's newer runs are adopted; before the start, copy these to every coordinator whose --runs was lost")
	}

	next := fmt.Sprintf("restore each of %s from this file, then start them as before", strings.Join(r.Coordinators, ", "))
	if len(r.Coordinators) == 1 {
		next = "start the coordinator as before, with this --data-dir and --runs"
	}
	_, err := fmt.Fprintf(e.Stdout, "restored %s: %s, with %s in %s\nNext: %s\n",
		r.DataDir, quantity.Count(r.Jobs, "unfinished job"), quantity.Count(r.Files, "file"), runsDir, next)
	return err
}

// describeSecretOutcome returns the message about the secret in a backup.
func describeSecretOutcome(r backup.Restored, runsDir string) string {
	advice := "start the coordinator with the current secret in --token-file; otherwise it generates one, and all members need new tokens"
	if len(r.Coordinators) > 1 {
		advice = "start every coordinator with the current secret, or the same new one, in --token-file"
	}

	switch r.SecretOutcome {
	case server.SecretKept:
		return fmt.Sprintf("note: the secret in %s stays in effect; the backup has another", r.DataDir)
	case server.SecretReplaced:
		return fmt.Sprintf("warning: the backup's secret is not restored, because %s records that it was changed: %s", runsDir, advice)
	case server.SecretOverridden:
		return "warning: the backup's secret is not restored, because MP_TOKEN or MP_TOKEN_FILE has another: " + advice
	}
	return "warning: the backup has the secret of that time; if you have changed it since, start with the current one in --token-file or " +
		"run mp token change-secret first, or the old secret and all its tokens are valid again"
}
