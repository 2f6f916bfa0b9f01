package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"mp/coordinator"
	"mp/internal/shell"
	"mp/protocol/client"
	"mp/protocol/trust"
	"mp/run/job"
)

// The cluster's certificate authority (CA) is derived from the cluster secret, which only
// coordinators have. A join token is an expiring secret that a process exchanges for a certificate
// with a role: coordinator, worker, client or viewer.

// Lifetimes of the join tokens that a coordinator prints at startup.
const (
	PrintedTokenTTL     = 24 * time.Hour
	coordinatorTokenTTL = time.Hour
)

// CA is the source of a coordinator's certificates.
type CA struct {
	Authority    *trust.Authority // nil if certificates come from files or TLS is off
	storedSecret bool             // the secret is stored in the data directory rather than passed with --token
	dataDir      string
}

// CAConfig configures SetUpCA.
type CAConfig struct {
	Coordinator *coordinator.Config // SetUpCA sets its Token, LocalUser, Trust and Signer
	DataDir     string              // the coordinator's --data-dir, which holds the secret
	NATSListen  string              // address of the embedded NATS server; may be empty
	Trust       client.Credentials  // the --token and --tls flags
}

// useTLS reports whether the coordinator's addresses and flags call for TLS.
func (cfg *CAConfig) useTLS() (bool, error) {
	all := []string{cfg.Coordinator.Listen}
	for _, a := range []string{cfg.Coordinator.Advertise, cfg.NATSListen} {
		if a != "" {
			all = append(all, a)
		}
	}
	for _, p := range cfg.Coordinator.Peers {
		all = append(all, p.Address)
	}
	return cfg.Trust.UseTLS(all...)
}

// SetUpCA decides whether a coordinator uses TLS, and configures its authentication accordingly.
// With TLS, the identity comes from certificate files or else from the cluster secret, which it may
// have to fetch or generate. Only in the latter case is the returned CA non-zero.
func SetUpCA(ctx context.Context, cfg *CAConfig, log *slog.Logger) (CA, error) {
	var none CA
	var others []string
	for _, p := range cfg.Coordinator.Peers {
		if p.ID != cfg.Coordinator.ID {
			others = append(others, p.Address)
		}
	}
	secure, err := cfg.useTLS()
	if err != nil {
		return none, err
	}
	cfg.Coordinator.Token = cfg.Trust.Token
	if !secure {
		cfg.Coordinator.LocalUser = !client.IsRemote(cfg.Coordinator.Listen)
		return none, nil
	}
	cfg.Coordinator.Token = "" // certificates identify callers
	if cfg.Trust.Files.IsSet() {
		if cfg.Coordinator.Trust, err = cfg.Trust.Files.Identity(time.Now); err != nil {
			return none, fmt.Errorf("%w: %w", job.ErrConfig, err)
		}
		return none, client.CheckRole(cfg.Coordinator.Trust.Principal().Role, "--tls-cert", []trust.Role{trust.Coordinator})
	}
	ca := CA{storedSecret: cfg.Trust.Token == "" || trust.IsToken(cfg.Trust.Token), dataDir: cfg.DataDir}
	secret := cfg.Trust.Token
	if ca.storedSecret {
		secret, err = loadOrCreateSecret(ctx, cfg, others, log)
	} else {
		err = cfg.checkExplicitSecret(log)
	}
	if err != nil {
		return none, err
	}
	if cfg.secretDirs().isReplaced(secret) {
		log.Warn("this cluster secret had been replaced, and its tokens are now valid again; if that is not intended, run mp token change-secret")
	}
	if ca.Authority, err = trust.NewAuthority(secret, time.Now); err != nil {
		return none, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
	}
	if cfg.Coordinator.Trust, err = ca.Authority.Identity(trust.Principal{Role: trust.Coordinator, Name: cfg.Coordinator.ID}); err != nil {
		return none, err
	}
	cfg.Coordinator.Signer = trust.NewSigner(ca.Authority, &cfg.Coordinator.Trust.Revoked)
	if err := cfg.secretDirs().recordUse(ca.Authority.ID()); err != nil {
		log.Warn("cannot record the change of the cluster secret in --runs; an older backup would restore the previous one", "error", err)
	}
	return ca, nil
}

func (cfg *CAConfig) secretDirs() SecretDirs {
	return SecretDirs{Data: cfg.DataDir, Runs: cfg.Coordinator.RunsDir}
}

// checkExplicitSecret returns an error if --token differs from a stored secret. It removes one that --token overrides.
func (cfg *CAConfig) checkExplicitSecret(log *slog.Logger) error {
	path := filepath.Join(cfg.DataDir, SecretFile)
	stored, err := ReadSecret(path)
	if err != nil || stored == cfg.Trust.Token {
		return nil
	}
	if !cfg.secretDirs().yieldsTo(stored, cfg.Trust.Token) {
		return fmt.Errorf(
			"%w: --token differs from the cluster secret stored in %s, and would lock out all existing members. Omit --token (the web page "+
				"accepts tokens from `mp token`), or rotate the secret with `mp token change-secret`", job.ErrConfig, cfg.DataDir)
	}

	if err := os.Remove(path); err != nil {
		return fmt.Errorf("remove the secret of the restored backup: %w", err)
	}
	log.Warn("--token replaces the secret of the restored backup, whose tokens are no longer valid")
	return nil
}

// loadOrCreateSecret reads the cluster secret from the data directory. If there is none, it fetches
// it from a peer with a join token or, on the first coordinator in --peers, generates it.
func loadOrCreateSecret(ctx context.Context, cfg *CAConfig, others []string, log *slog.Logger) (string, error) {
	path := filepath.Join(cfg.DataDir, SecretFile)
	secret, err := ReadSecret(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return secret, err
	}
	switch {
	case trust.IsToken(cfg.Trust.Token):
		t, err := trust.ParseToken(cfg.Trust.Token)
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
			Token: t, Name: cfg.Coordinator.ID, Addresses: others, Dial: trust.DialTCP, Now: time.Now,
			OnError: func(err error) {
				log.Warn("waiting for the cluster secret from another coordinator", "reason", err)
			},
		}.FetchSecret(ctx)
		if err != nil {
			return "", fmt.Errorf("get the cluster secret: %w", err)
		}
	case len(others) > 0 && cfg.Coordinator.Peers[0].ID != cfg.Coordinator.ID:
		return "", fmt.Errorf(
			"%w: only the first coordinator, %s, generates the cluster secret; pass the --token that it prints at startup, or give all "+
				"coordinators the same secret with --token", job.ErrConfig, cfg.Coordinator.Peers[0].ID)
	default:
		secret = trust.NewSecret()
	}
	return secret, WriteSecret(path, secret)
}

// JoinInstructions returns the commands with which workers, clients and coordinators join. Tokens are
// secrets, so they are printed only on a terminal; other output shows the command that creates one.
// They are passed in the environment, because other users can read command lines.
func (ca CA) JoinInstructions(c coordinator.Config, address string, terminal bool) []string {
	token := func(role trust.Role, valid time.Duration) string {
		switch {
		case ca.storedSecret && terminal:
			return "MP_TOKEN=" + ca.Authority.NewToken(role, valid, "").Text() + " "
		case ca.storedSecret:
			return "MP_TOKEN=$(" + shell.Command("mp token --role {} --data-dir {}", role, ca.dataDir) + ") "
		case ca.Authority != nil:
			return "MP_TOKEN=TOKEN "
		}
		return ""
	}
	var files shell.Flags
	if ca.Authority == nil && c.Trust != nil {
		files.Add("tls-ca", "FILE")
		files.Add("tls-cert", "FILE")
		files.Add("tls-key", "FILE")
	}
	lines := []string{
		"workers: " + token(trust.Worker, PrintedTokenTTL) + shell.Command("mp worker --coordinator {} {...}", address, files),
		"jobs: " + token(trust.Client, PrintedTokenTTL) + shell.Command("mp submit --coordinator {} {...} DATA", address, files),
	}
	if c.Trust == nil {
		return []string{strings.Join(lines, "; ")}
	}
	if ca.storedSecret && len(c.Peers) > 1 {
		lines = append(lines, "other coordinators: "+token(trust.Coordinator, coordinatorTokenTTL)+"mp coordinator --id ID --listen HOST:PORT --peers ...")
	}
	switch {
	case ca.storedSecret && terminal:
		lines = append(lines, "Keep these tokens secret. They expire after a day (coordinator tokens: an hour). Create more with mp token; revoke them with mp "+
			"token revoke.")
	case ca.storedSecret:
		lines = append(lines, "Create tokens on this machine with mp token; revoke them with mp token revoke.")
	case ca.Authority != nil:
		lines = append(lines, "TOKEN is a token from mp token (recommended) or this coordinator's secret.")
	}
	return lines
}
