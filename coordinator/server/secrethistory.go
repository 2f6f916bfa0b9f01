package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/protocol/client"
	"mp/protocol/trust"
	"mp/run/job"
)

// This file keeps a restore from undoing a change of the cluster secret. The data directory records the secret that was
// last used. A coordinator that starts with another marks that one as replaced in --runs, which outlives the data directory.

// secretUseFile, in a coordinator's --data-dir, holds a secretUse. Earlier releases wrote none.
const secretUseFile = ".secret-use.json"

// secretUse identifies the secret with which a coordinator last started, or that a restore has stored since.
type secretUse struct {
	ID         string `json:"id"` // see identifySecret
	IsRestored bool   `json:"restored,omitempty"`
}

// identifySecret returns the public ID of a secret, or "" if it cannot be that of a CA.
func identifySecret(secret string) string {
	a, err := trust.NewAuthority(secret, time.Now)
	if err != nil || trust.IsToken(secret) {
		return ""
	}
	return a.ID()
}

// readSecretUse returns the zero value if the file is missing or damaged.
func readSecretUse(dataDir string) (use secretUse) {
	text, err := bounded.ReadFile(filepath.Join(dataDir, secretUseFile), 1<<10)
	if err != nil || json.Unmarshal(text, &use) != nil {
		return secretUse{}
	}
	return use
}

func writeSecretUse(dataDir string, use secretUse) error {
	text, err := json.Marshal(use)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dataDir, secretUseFile), text, perm.File)
}

// SecretDirs are a coordinator's --data-dir and --runs.
type SecretDirs struct{ Data, Runs string }

// replacedMark returns the empty file that marks the secret with this ID as replaced.
func (d SecretDirs) replacedMark(id string) string {
	return filepath.Join(d.Runs, ".replaced-secret-"+filepath.Base(id))
}

// isReplaced reports whether a coordinator has changed from this secret to another.
func (d SecretDirs) isReplaced(secret string) bool {
	id := identifySecret(secret)
	return id != "" && fspath.Exists(d.replacedMark(id))
}

// recordUse records that a coordinator starts with the secret that has this ID.
func (d SecretDirs) recordUse(id string) error {
	last := readSecretUse(d.Data)
	if last == (secretUse{ID: id}) {
		return nil
	}

	if last.ID != "" && last.ID != id {
		if err := os.MkdirAll(d.Runs, perm.Dir); err != nil {
			return err
		}
		if err := atomicfile.Write(d.replacedMark(last.ID), nil, perm.File); err != nil {
			return err
		}
	}
	if err := os.Remove(d.replacedMark(id)); err != nil && !errors.Is(err, fs.ErrNotExist) { // the user has changed back to it
		return err
	}
	_ = writeSecretUse(d.Data, secretUse{ID: id}) // only the state's own folders need to be writable
	return nil
}

// yieldsTo reports whether an explicit secret overrides the stored one. It does if that comes from a backup and is
// still unused, unless the explicit one is known to be older.
func (d SecretDirs) yieldsTo(stored, explicit string) bool {
	isUnusedRestore := readSecretUse(d.Data) == secretUse{ID: identifySecret(stored), IsRestored: true}
	return isUnusedRestore && identifySecret(explicit) != "" && !d.isReplaced(explicit)
}

// SecretOutcome is what RestoreSecret did with the secret of a backup.
type SecretOutcome int

// The outcomes. Only after the first is the backup's secret in the data directory.
const (
	SecretRestored   SecretOutcome = iota
	SecretKept                     // the data directory has another
	SecretReplaced                 // --runs marks it as replaced
	SecretOverridden               // the user has set another
)

// RestoreSecret stores the secret of a backup, unless another may be newer. explicit is the user's token, or "".
func (d SecretDirs) RestoreSecret(secret, explicit string) (SecretOutcome, error) {
	path := filepath.Join(d.Data, SecretFile)
	if fspath.Exists(path) {
		if stored, _ := ReadSecret(path); stored != secret { // the coordinator reports an unreadable one
			return SecretKept, nil
		}
		return SecretRestored, nil
	}

	isOtherSecret := explicit != secret && identifySecret(explicit) != ""
	switch {
	case d.isReplaced(secret):
		return SecretReplaced, nil
	case isOtherSecret && !d.isReplaced(explicit):
		return SecretOverridden, nil
	}

	if err := writeSecretUse(d.Data, secretUse{ID: identifySecret(secret), IsRestored: true}); err != nil {
		return SecretRestored, fmt.Errorf("store the cluster secret: %w", err)
	}
	return SecretRestored, WriteSecret(path, secret)
}

// ExplainPendingSecret replaces the error of a call with the given token if that is a secret in dataDir which the
// coordinator has not loaded yet. It returns other errors unchanged.
func ExplainPendingSecret(err error, dataDir, token string) error {
	stored, _ := ReadSecretIfExists(dataDir) // an unreadable one was not used for the call
	isStoredSecret := stored != "" && stored == token
	last := readSecretUse(dataDir)
	isPending := last.ID != "" && last.ID != identifySecret(stored)
	if !errors.Is(err, client.ErrNotCoordinator) || !isStoredSecret || !isPending {
		return err
	}
	return fmt.Errorf("%w: the secret in %s was changed, but the coordinator still uses the previous one, whose tokens remain valid: "+
		"restart every coordinator, which ends all of those tokens", job.ErrConfig, dataDir)
}
