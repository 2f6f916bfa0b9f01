package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/protocol/trust"
	"mp/run/job"
)

// maxTokenLifetime is the upper limit of --valid.
const maxTokenLifetime = 10 * 365 * 24 * time.Hour

// tokenResult is the JSON output of `mp token`.
type tokenResult struct {
	Token   string    `json:"token"`
	Role    string    `json:"role"`
	Expires time.Time `json:"expires"`
}

// NewTokenCommand returns `mp token`.
func NewTokenCommand(e *cli.Env) *cobra.Command {
	var role, dir, secret, name string
	var ca bool
	var hosts []string
	var lifetime time.Duration
	c := &cobra.Command{
		Use:   "token",
		Short: "Create a join token for workers or clients",
		Long: "Create a join token. Until it expires, anyone who has it can obtain self-renewing certificates for one role.\n\n" +
			"No coordinator is contacted. The command needs only the cluster secret, from a coordinator's --data-dir or from --token.",
		Example: "  mp token --role worker\n  mp token --role viewer --valid 720h --data-dir /var/lib/mp",
		Args:    cli.RejectUnknownCommand,
	}

	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&role, "role", string(trust.Worker), "worker, client, viewer or coordinator; clients submit and control jobs, viewers only watch them, coordinators receive the cluster secret")
	f.DurationVar(&lifetime, "valid", server.PrintedTokenTTL, "lifetime of the token; certificates issued with it keep renewing after it expires")
	f.StringVar(&name, "name", "", "name of the token's holder, for events and mp token revoke; default: unnamed")
	addDataDirFlag(c, &dir, secretDirHelp)
	cli.AddTokenFlags(&secret, f, "cluster secret; default: read from --data-dir")
	f.BoolVar(&ca, "ca", false, "print the CA certificate (PEM, also with --json) instead of a token; it is public, and lets browsers and curl --cacert trust the cluster's web pages")
	f.StringSliceVar(&hosts, "hosts", nil, "with --ca, the comma-separated host names and addresses that it is valid for; default: this machine's")

	c.RunE = func(*cobra.Command, []string) error {
		if !slices.Contains(trust.Roles(), trust.Role(role)) {
			return fmt.Errorf("%w: --role %q: must be worker, client, viewer or coordinator", job.ErrConfig, role)
		}
		if lifetime < time.Second || lifetime > maxTokenLifetime {
			return fmt.Errorf("%w: --valid %s: must be 1s to %s", job.ErrConfig, lifetime, maxTokenLifetime)
		}

		// a is the cluster's certificate authority, which derives from the secret and signs the
		// tokens.
		a, err := server.OpenAuthority(secret, dir)
		if err != nil {
			return err
		}
		if ca {
			return printCA(e, a, hosts)
		}

		t := a.NewToken(trust.Role(role), lifetime, name)
		if e.JSON {
			return e.PrintJSON(tokenResult{t.Text(), role, t.Expires.UTC()})
		}
		_, err = fmt.Fprintln(e.Stdout, t.Text())
		return err
	}
	c.AddCommand(newRevokeCommand(e), newChangeSecretCommand(e))
	return c
}

const secretDirHelp = "coordinator directory that contains the cluster secret"

// printCA prints the CA certificate for the cluster's web pages on the given hosts. The hosts
// default to this machine's names and addresses. It ignores --json, because programs read the PEM of released versions.
func printCA(e *cli.Env, a *trust.Authority, hosts []string) (err error) {
	if len(hosts) == 0 {
		if hosts, err = server.PageHosts(); err != nil {
			return err
		}
	}
	text, err := a.WebCA(hosts)
	if err != nil {
		return err
	}
	_, err = e.Stdout.Write(text)
	return err
}
