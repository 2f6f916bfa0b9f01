package backup

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"mp/coordinator"
	"mp/coordinator/server"
	"mp/internal/rundir"
)

// RestoreOptions name a backup and the directories of the coordinator to restore.
type RestoreOptions struct {
	File    string
	DataDir string
	RunsDir string
	Nodes   []string // IDs of the new coordinators; nil: those in the backup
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
}

// Restore verifies a backup and recreates a coordinator's directories from it. It writes the
// backup's cluster secret, unless DataDir already has one.
func Restore(o RestoreOptions) (Restored, error) {
	f, err := os.Open(o.File)
	if err != nil {
		return Restored{}, fmt.Errorf("restore: %w", err)
	}
	defer f.Close()
	config := coordinator.RestoreConfig{DataDir: filepath.Join(o.DataDir, rundir.RaftFolder), RunsDir: o.RunsDir, Nodes: o.Nodes}
	out, err := coordinator.Restore(config, f)
	if err != nil {
		return Restored{}, fmt.Errorf("restore %s: %w", o.File, err)
	}
	secretFile := filepath.Join(o.DataDir, server.SecretFile)
	if _, err := os.Stat(secretFile); err != nil && out.Secret != "" {
		if err := server.WriteSecret(secretFile, out.Secret); err != nil {
			return Restored{}, err
		}
	}
	slices.Sort(out.Nodes)
	return Restored{
		DataDir: o.DataDir, Jobs: out.Jobs, Files: out.Files, Secret: out.Secret != "",
		Coordinators: out.Nodes, Newer: out.Newer, MissingPacks: out.MissingPacks, BackupTime: out.Time,
	}, nil
}
