package server

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/perm"
	"mp/internal/shell"
	"mp/protocol/trust"
	"mp/run/job"
)

// SecretFile, in a coordinator's --data-dir, holds the cluster secret that it generated or
// received. The cluster's certificate authority (CA) is derived from that secret. A join token is
// an expiring secret that the CA issues, and that grants one role.
const SecretFile = "secret"

// ReadSecret reads a secret file. It rejects a file that all users can access.
func ReadSecret(path string) (string, error) {
	text, err := bounded.ReadFile(path, 1<<20)
	if err != nil {
		return "", fmt.Errorf("read the cluster secret: %w", err)
	}
	info, err := os.Stat(path)
	if err != nil {
		return "", fmt.Errorf("read the cluster secret: %w", err)
	}
	if perm.IsPublic(info.Mode()) {
		return "", fmt.Errorf("%w: the cluster secret is readable by other users; run: chmod 600 %s", job.ErrConfig, shell.Quote(path))
	}
	return string(text), nil
}

// WriteSecret atomically writes a secret file.
func WriteSecret(path, secret string) error {
	if err := perm.MkdirAll(filepath.Dir(path), perm.PrivateDir); err != nil {
		return fmt.Errorf("store the cluster secret: %w", err)
	}
	f, err := atomicfile.New(path, perm.PrivateFile)
	if err != nil {
		return fmt.Errorf("store the cluster secret: %w", err)
	}
	defer f.Cleanup()

	if replaced, err := os.Lstat(path); err == nil {
		perm.KeepOwner(f.File, replaced) // root may change the secret of a service account
	}
	if _, err = f.WriteString(secret); err == nil {
		err = f.Commit()
	}
	if err != nil {
		return fmt.Errorf("store the cluster secret: %w", err)
	}
	return nil
}

// ReadSecretIfExists returns the cluster secret in a coordinator's directory; empty if it has none.
func ReadSecretIfExists(dir string) (string, error) {
	secret, err := ReadSecret(filepath.Join(dir, SecretFile))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return secret, err
}

// RotateSecret replaces the cluster secret in a coordinator's directory. If secret is empty, it
// generates one.
func RotateSecret(dir, secret string) error {
	path := filepath.Join(dir, SecretFile)
	current, err := ReadSecret(path)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: no cluster secret in %s: if the coordinators are started with --token, change that value instead",
			job.ErrConfig, dir)
	}
	if secret == "" {
		secret = trust.NewSecret()
	}
	if secret == current {
		return fmt.Errorf("%w: %s already has the secret of --token: pass a new one, or unset MP_TOKEN and MP_TOKEN_FILE to generate one", job.ErrConfig, dir)
	}
	if trust.IsToken(secret) {
		return fmt.Errorf("%w: --token looks like a join token: a cluster secret must not start with the same prefix", job.ErrConfig)
	}
	if _, err := trust.NewAuthority(secret, time.Now); err != nil {
		return fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	return WriteSecret(path, secret)
}

// OpenAuthority returns the cluster's CA, derived from secret or, if that is empty, from the secret in a coordinator's directory.
func OpenAuthority(secret, dir string) (*trust.Authority, error) {
	if trust.IsToken(secret) {
		return nil, fmt.Errorf("%w: --token must be the cluster secret: a join token cannot create other tokens", job.ErrConfig)
	}
	if secret == "" {
		var err error
		if secret, err = ReadSecret(filepath.Join(dir, SecretFile)); errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf(
				"%w: no cluster secret in %s: set --data-dir to a local coordinator's directory, or pass the secret with --token",
				job.ErrConfig, strings.TrimSuffix(dir, "/"))
		} else if err != nil {
			return nil, err
		}
	}
	a, err := trust.NewAuthority(secret, time.Now)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", job.ErrConfig, err)
	}
	return a, nil
}
