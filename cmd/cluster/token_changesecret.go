package cluster

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/server"
)

// newChangeSecretCommand returns `mp token change-secret`.
func newChangeSecretCommand(e *cli.Env) *cobra.Command {
	var dir, secret string
	c := &cobra.Command{
		Use:   "change-secret",
		Short: "Rotate the cluster secret",
		Long: "Replace the cluster secret in --data-dir, from which all certificates and tokens are derived. The change takes effect when the coordinators " +
			"restart; after that, every worker and client needs a new token.\n\n" +
			"With several coordinators, give each the same new secret with --token-file.",
		Example: "  mp token change-secret --data-dir /var/lib/mp",
		Args:    cobra.NoArgs,
	}
	addDataDirFlag(c, &dir, secretDirHelp)
	cli.AddTokenFlags(&secret, c.Flags(), "new secret, at least 16 characters; default: generate one")
	c.RunE = func(*cobra.Command, []string) error {
		if err := server.RotateSecret(dir, secret); err != nil {
			return err
		}
		fmt.Fprintf(e.Human(), "replaced the secret in %s. Next: restart every coordinator and mp ui, then the workers, each with a new token from mp token\n", dir)
		return nil
	}
	return c
}
