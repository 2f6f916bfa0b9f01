package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"mp/coordinator"
	"mp/internal/shell"
	"mp/job"
	"mp/protocol/client"
	"mp/protocol/trust"
)

// How long the tokens last that a coordinator prints when it starts.
const (
	PrintedFor     = 24 * time.Hour
	coordinatorFor = time.Hour
)

// CA is what a coordinator's certificates come from.
type CA struct {
	Authority *trust.Authority // nil: there is none here, because certificates come from elsewhere or nobody speaks TLS
	kept      bool             // its secret is in the data directory, and nobody was given it otherwise
	dataDir   string
}

// CAConfig is what a coordinator's certificates depend on.
type CAConfig struct {
	Coordinator *coordinator.Config // gets its Token, LocalUser, Trust and Signer
	DataDir     string
	NATSListen  string
	Trust       client.Credentials
}

// secure says whether a coordinator speaks TLS with others.
func (o *CAConfig) secure() (bool, error) {
	all := []string{o.Coordinator.Listen}
	for _, a := range []string{o.Coordinator.Advertise, o.NATSListen} {
		if a != "" {
			all = append(all, a)
		}
	}
	for _, p := range o.Coordinator.Peers {
		all = append(all, p.Address)
	}
	return o.Trust.Wanted(all...)
}

// SetUpCA decides whether a coordinator speaks TLS, and gives it what it needs for that.
func SetUpCA(ctx context.Context, o *CAConfig, log *slog.Logger) (CA, error) {
	var none CA
	var others []string
	for _, p := range o.Coordinator.Peers {
		if p.ID != o.Coordinator.ID {
			others = append(others, p.Address)
		}
	}
	secure, err := o.secure()
	if err != nil {
		return none, err
	}
	o.Coordinator.Token = o.Trust.Token
	if !secure {
		o.Coordinator.LocalUser = !client.IsRemote(o.Coordinator.Listen)
		return none, nil
	}
	o.Coordinator.Token = "" // certificates say who calls
	if o.Trust.Files.Given() {
		if o.Coordinator.Trust, err = o.Trust.Files.Identity(time.Now); err != nil {
			return none, fmt.Errorf("%w: %w", job.ErrConfig, err)
		}
		return none, client.CheckRole(o.Coordinator.Trust.Party().Role, "--tls-cert", []trust.Role{trust.Coordinator})
	}
	f := CA{kept: o.Trust.Token == "" || trust.IsToken(o.Trust.Token), dataDir: o.DataDir}
	secret := o.Trust.Token
	if known, err := ReadSecret(filepath.Join(o.DataDir, SecretFile)); !f.kept && err == nil && known != secret {
		return none, fmt.Errorf("%w: --token differs from the cluster secret stored in %s, and would lock out all existing members. Omit --token (the web page "+
			"accepts tokens from `mp token`), or rotate the secret with `mp token change-secret`", job.ErrConfig, o.DataDir)
	}
	if f.kept {
		if secret, err = keptSecret(ctx, o, others, log); err != nil {
			return none, err
		}
	}
	if f.Authority, err = trust.NewAuthority(secret, time.Now); err != nil {
		return none, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
	}
	if o.Coordinator.Trust, err = f.Authority.Identity(trust.Party{Role: trust.Coordinator, Name: o.Coordinator.ID}); err != nil {
		return none, err
	}
	o.Coordinator.Signer = trust.NewSigner(f.Authority, &o.Coordinator.Trust.Revoked)
	return f, nil
}

// keptSecret is the cluster's secret from the data directory, or else from another coordinator for a token, or else a new one:
// the first of a list of coordinators draws it.
func keptSecret(ctx context.Context, o *CAConfig, others []string, log *slog.Logger) (string, error) {
	path := filepath.Join(o.DataDir, SecretFile)
	secret, err := ReadSecret(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return secret, err
	}
	switch {
	case trust.IsToken(o.Trust.Token):
		t, err := trust.ParseToken(o.Trust.Token)
		if err != nil {
			return "", fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
		}
		if err := client.CheckRole(t.Role, "--token", []trust.Role{trust.Coordinator}); err != nil {
			return "", err
		}
		if len(others) == 0 {
			return "", fmt.Errorf("%w: a coordinator token is for joining other coordinators; list them with --peers", job.ErrConfig)
		}
		secret, err = trust.Joiner{
			Token: t, Name: o.Coordinator.ID, Addresses: others, Dial: trust.DialTCP, Now: time.Now,
			Trouble: func(err error) {
				log.Warn("waiting for the cluster secret from another coordinator", "reason", err)
			},
		}.Secret(ctx)
		if err != nil {
			return "", fmt.Errorf("get the cluster secret: %w", err)
		}
	case len(others) > 0 && o.Coordinator.Peers[0].ID != o.Coordinator.ID:
		return "", fmt.Errorf("%w: only the first coordinator, %s, generates the cluster secret; pass the --token that it prints at startup, or give all "+
			"coordinators the same secret with --token", job.ErrConfig, o.Coordinator.Peers[0].ID)
	default:
		secret = trust.NewSecret()
	}
	return secret, WriteSecret(path, secret)
}

// Invitation is how others join, for people. Tokens are secrets: they are shown on a terminal, and elsewhere, where others could read
// them, what makes one. They go into the environment, because command lines can be read by others too.
func (f CA) Invitation(c coordinator.Config, address string, terminal bool) []string {
	token := func(role trust.Role, valid time.Duration) string {
		switch {
		case f.kept && terminal:
			return "MP_TOKEN=" + f.Authority.Token(role, valid, "").Text() + " "
		case f.kept:
			return fmt.Sprintf("MP_TOKEN=$(mp token --role %s --data-dir %s) ", role, shell.Quote(f.dataDir))
		case f.Authority != nil:
			return "MP_TOKEN=TOKEN "
		}
		return ""
	}
	files := ""
	if f.Authority == nil && c.Trust != nil {
		files = " --tls-ca FILE --tls-cert FILE --tls-key FILE"
	}
	lines := []string{
		"workers: " + token(trust.Worker, PrintedFor) + "mp worker --coordinator " + address + files,
		"jobs: " + token(trust.Client, PrintedFor) + "mp submit --coordinator " + address + files + " DATA",
	}
	if c.Trust == nil {
		return []string{strings.Join(lines, "; ")}
	}
	if f.kept && len(c.Peers) > 1 {
		lines = append(lines, "other coordinators: "+token(trust.Coordinator, coordinatorFor)+"mp coordinator --id ID --listen HOST:PORT --peers ...")
	}
	switch {
	case f.kept && terminal:
		lines = append(lines, "Keep these tokens secret. They expire after a day (coordinator tokens: an hour). Create more with mp token; revoke them with mp "+
			"token revoke.")
	case f.kept:
		lines = append(lines, "Create tokens on this machine with mp token; revoke them with mp token revoke.")
	case f.Authority != nil:
		lines = append(lines, "TOKEN is a token from mp token (recommended) or this coordinator's secret.")
	}
	return lines
}
