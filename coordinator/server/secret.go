package server

import (
	"fmt"
	"os"
	"path/filepath"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/shell"
	"mp/job"
)

// SecretFile, in a coordinator's --data-dir, holds the secret that it drew or was told.
const SecretFile = "secret"

// ReadSecret reads the file of a secret.
func ReadSecret(path string) (string, error) {
	text, err := bounded.ReadFile(path, 1<<20)
	if err != nil {
		return "", fmt.Errorf("read the cluster secret: %w", err)
	}
	about, err := os.Stat(path)
	if err != nil {
		return "", fmt.Errorf("read the cluster secret: %w", err)
	}
	if about.Mode().Perm()&0o007 != 0 {
		return "", fmt.Errorf("%w: the cluster secret is readable by other users; run: chmod 600 %s", job.ErrConfig, shell.Quote(path))
	}
	return string(text), nil
}

// WriteSecret keeps a secret: all of it or nothing.
func WriteSecret(path, secret string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("store the cluster secret: %w", err)
	}
	if err := atomicfile.Write(path, []byte(secret), 0o600); err != nil {
		return fmt.Errorf("store the cluster secret: %w", err)
	}
	return nil
}
