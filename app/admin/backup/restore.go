package backup

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mp/coordinator"
	"mp/coordinator/server"
	"mp/internal/fspath"
	"mp/internal/perm"
	"mp/internal/rundir"
)

// RestoreOptions name a backup and the directories of the coordinator to restore.
type RestoreOptions struct {
	File    string // "-" reads Stdin
	Stdin   io.Reader
	DataDir string
	RunsDir string
	Nodes   []string // IDs of the new coordinators; nil: those in the backup
	Token   string   // the user's secret or join token, if any
}

// Restored describes a restored coordinator.
type Restored struct {
	DataDir      string   `json:"data_dir"`
	Jobs         int      `json:"jobs"` // unfinished
	Files        int      `json:"files"`
	Secret       bool     `json:"secret"` // the backup contains the cluster secret
	Coordinators []string `json:"coordinators"`
	Newer        []string `json:"newer,omitempty"` // run directories that are ahead of the backup
	MissingPacks []string `json:"-"`               // jobs whose dataset is not in the backup

	BackupTime time.Time `json:"backup_time"` // later jobs and revocations are not in the backup

	SecretOutcome server.SecretOutcome `json:"-"` // meaningful with Secret
}

// Restore verifies a backup and recreates a coordinator's directories from it. It writes the
// backup's cluster secret, unless another may be newer.
func Restore(o RestoreOptions) (Restored, error) {
	isNewDir := !fspath.Exists(o.DataDir)
	f, err := o.openBackup()
	if err != nil {
		return Restored{}, fmt.Errorf("restore: %w", err)
	}
	defer f.Close()

	config := coordinator.RestoreConfig{DataDir: filepath.Join(o.DataDir, rundir.RaftFolder), RunsDir: o.RunsDir, Nodes: o.Nodes}
	out, err := coordinator.Restore(config, f)
	if err != nil {
		return Restored{}, fmt.Errorf("restore %s: %w", o.File, err)
	}

	if isNewDir { // as at a coordinator's first start
		perm.MakePrivate(o.DataDir)
	}
	_ = server.HideDataDirFromGit(o.DataDir) // the restored log is valid without it
	var outcome server.SecretOutcome
	if out.Secret != "" {
		dirs := server.SecretDirs{Data: o.DataDir, Runs: o.RunsDir}
		if outcome, err = dirs.RestoreSecret(out.Secret, o.Token); err != nil {
			return Restored{}, err
		}
	}

	slices.Sort(out.Nodes)
	return Restored{
		DataDir: o.DataDir, Jobs: out.Jobs, Files: out.Files, Secret: out.Secret != "",
		Coordinators: out.Nodes, Newer: out.Newer, MissingPacks: out.MissingPacks, BackupTime: out.Time,
		SecretOutcome: outcome,
	}, nil
}

// openBackup opens the backup, which is read twice. So standard input is first copied to a nameless file in DataDir.
func (o RestoreOptions) openBackup() (*os.File, error) {
	if o.File != "-" {
		return os.Open(o.File)
	}
	if err := os.MkdirAll(o.DataDir, perm.PrivateDir); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(o.DataDir, ".backup-")
	if err != nil {
		return nil, err
	}
	if err = os.Remove(f.Name()); err == nil {
		_, err = io.Copy(f, o.Stdin)
	}
	if err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// AwaitRestore blocks until the --data-dir dataDir has a raft log, which Restore creates atomically. It returns false if
// ctx is done first.
func AwaitRestore(ctx context.Context, dataDir string, log *slog.Logger) bool {
	for isFirst := true; ; isFirst = false {
		dir, err := server.FindDataDir(dataDir)
		if err != nil {
			return true // there are several, which the caller reports
		}
		if entries, _ := os.ReadDir(filepath.Join(dir, rundir.RaftFolder)); len(entries) > 0 {
			return true
		}
		if isFirst {
			log.Warn("waiting for a backup to be restored (--await-restore)", "directory", dataDir)
		}
		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
			return false
		}
	}
}
