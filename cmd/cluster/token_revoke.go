package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
)

// revokedToken is one element of the JSON output of `mp token revoke`.
type revokedToken struct {
	Name string    `json:"name"` // empty for all tokens
	Time time.Time `json:"time"`
}

// newRevokeCommand returns `mp token revoke`.
func newRevokeCommand(e *cli.Env) *cobra.Command {
	var cluster cli.ClusterFlags
	var dir string
	var all bool
	c := &cobra.Command{
		Use:   "revoke [NAME]",
		Short: "Revoke join tokens and disconnect their holders",
		Long: "Revoke the tokens created with --name NAME, or all existing tokens with --all. Their holders are disconnected within a second, and rejected by all coordinators and workers. " +
			"Tokens that are created afterwards work, also with the same name.\n" +
			"\nA named token stands for its name. NAME can also be the name of a worker or client, but the holder of an unnamed token can rejoin under another name; --all prevents that. " +
			"Any user who has already used a coordinator token has the cluster secret, which cannot be revoked: see `mp token change-secret`.",
		Example: "  mp token revoke bob\n  mp token revoke --all --coordinator 10.0.0.1:7070",
		Args:    cli.AtMostOneArg("NAME"),
	}

	cluster.Add(c)
	addDataDirFlag(c, &dir, secretDirHelp+"; used unless --token is set")
	c.Flags().BoolVar(&all, "all", false, "revoke all tokens created so far")

	c.RunE = func(c *cobra.Command, args []string) error {
		if all == (len(args) == 1) {
			return fmt.Errorf("%w: specify either NAME or --all", job.ErrConfig)
		}
		request := &mppb.RevokeRequest{All: all}
		if len(args) == 1 {
			var err error
			if request.Name, err = findHolder(args[0]); err != nil {
				return err
			}
		}
		if err := loadClusterSecret(&cluster, dir); err != nil {
			return err
		}

		var reply *mppb.RevokeReply
		// AskAs calls the leader with the given role. The reply lists the revocations.
		err := cluster.AskAs(c.Context(), trust.Coordinator, func(ctx context.Context, leader mppb.ClusterClient) (err error) {
			reply, err = leader.Revoke(ctx, request)
			return err
		})
		if err != nil {
			return server.ExplainPendingSecret(err, dir, cluster.Trust.Token)
		}
		if !all && reply.IsUnknown && !trust.IsToken(args[0]) { // a token's own name cannot be mistyped
			warnOfUnknownName(e, request.Name, reply.Similar)
		}

		list := make([]revokedToken, 0, len(reply.Revoked))
		for _, r := range reply.Revoked {
			list = append(list, revokedToken{r.Name, time.Unix(0, r.Time).UTC()})
		}
		if e.JSON {
			return e.PrintJSON(list)
		}
		for _, r := range list {
			name := r.Name
			if name == "" {
				name = "all earlier tokens"
			}
			fmt.Fprintf(e.Human(), "%s  %s\n", r.Time.Local().Format(time.DateTime), name)
		}
		return nil
	}
	return c
}

// warnOfUnknownName reports a revocation that may have missed. It is no error, because the token may not have been used yet.
func warnOfUnknownName(e *cli.Env, name, similar string) {
	advice := "check its spelling and case"
	if similar != "" {
		advice = fmt.Sprintf("if you meant %q, repeat the command with that name", similar)
	}
	fmt.Fprintf(e.Stderr, "warning: the name %q is revoked, but no worker or client has used it since the leader's process started; %s\n", name, advice)
}

// findHolder returns a name unchanged, or the name of a token. The token itself must not enter the list, which others can read.
func findHolder(nameOrToken string) (string, error) {
	if !trust.IsToken(nameOrToken) {
		return nameOrToken, nil
	}
	token, err := trust.ParseToken(nameOrToken)
	if err == nil && token.Holder == "" {
		err = fmt.Errorf("%w: this token has no name: pass the --name with which it was created, or --all", job.ErrConfig)
	}
	return token.Holder, err
}

// loadClusterSecret sets the credentials, cluster.Trust, to the cluster secret in the coordinator
// directory dir, and turns TLS on. It does nothing if the flags already provide credentials, or if
// dir has no secret. It is for commands that may require the coordinator role.
func loadClusterSecret(cluster *cli.ClusterFlags, dir string) error {
	if cluster.Trust.Token != "" || cluster.Trust.Files.IsSet() {
		return nil
	}
	secret, err := server.ReadSecretIfExists(dir)
	if err != nil {
		return err
	}
	cluster.Trust.Token = secret
	if secret != "" {
		cluster.Trust.TLS = "on"
	}
	return nil
}
