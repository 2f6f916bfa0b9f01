package coordinator

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"mp/coordinator/files"
	"mp/coordinator/membership"
)

// Recover creates a single-node cluster from this node's log after a majority has been lost
// permanently. Entries that only the lost nodes had are gone. The old data directory is renamed,
// and its new path is returned.
func Recover(dataDir, id string) (oldDir string, err error) {
	if empty, err := files.IsMissingOrEmpty(dataDir); err != nil || empty {
		return "", errors.Join(err, fmt.Errorf("%w: %s contains no raft log", ErrConfig, dataDir))
	}
	if err := CheckDataDir(dataDir); err != nil {
		return "", err
	}
	s, term, err := replayLog(dataDir, id)
	if err != nil {
		return "", err
	}
	s.ResetAfterRestore(restoreIDOffset, "the state of coordinator "+id) // skip the IDs that the lost nodes may have issued
	text, err := json.Marshal(s)
	if err != nil {
		return "", err
	}
	oldDir = filepath.Clean(dataDir) + time.Now().UTC().Format("-before-20060102-150405")
	if err := os.Rename(dataDir, oldDir); err != nil {
		return "", err
	}
	if err := createDataDir(RestoreConfig{DataDir: dataDir, Nodes: []string{id}}, text, s.Index, term+1); err != nil {
		return "", errors.Join(err, os.Rename(oldDir, dataDir))
	}
	return oldDir, nil
}

// replayLog applies all entries in dataDir, including uncommitted ones, and returns the resulting
// state and the current term. It fails if the node id is not in the log's last raft configuration.
func replayLog(dataDir, id string) (_ *membership.State, term uint64, err error) {
	logs, err := openRaftStore(dataDir)
	if err != nil {
		return nil, 0, err
	}
	defer logs.Close()
	readError := func(what string, err error) error { return fmt.Errorf("read the %s in %s: %w", what, dataDir, err) }
	if term, err = logs.GetUint64([]byte(currentTermKey)); err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, 0, readError("raft log", err)
	}
	snapshots, err := raft.NewFileSnapshotStore(dataDir, 2, io.Discard)
	if err != nil {
		return nil, 0, readError("snapshots", err)
	}
	all, err := snapshots.List() // the newest first
	if err != nil {
		return nil, 0, readError("snapshots", err)
	}

	f := newFSM(func(appliedEntry) {}) // the replicated state machine, without side effects
	var members raft.Configuration
	snapshotIndex := uint64(0)
	if len(all) > 0 {
		_, content, err := snapshots.Open(all[0].ID)
		if err == nil {
			err = f.Restore(content)
		}
		if err != nil {
			return nil, 0, readError("snapshots", err)
		}
		members = all[0].Configuration
		snapshotIndex = all[0].Index
	}

	first, err := logs.FirstIndex()
	last, err2 := logs.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		return nil, 0, readError("raft log", err)
	}
	for i := max(first, snapshotIndex+1); i <= last; i++ {
		var entry raft.Log
		if err := logs.GetLog(i, &entry); err != nil {
			return nil, 0, readError("raft log", err)
		}
		switch entry.Type {
		case raft.LogCommand:
			f.Apply(&entry)
		case raft.LogConfiguration:
			members = raft.DecodeConfiguration(entry.Data)
		}
	}

	for _, m := range members.Servers {
		if string(m.ID) == id {
			return f.state, term, nil
		}
	}
	return nil, 0, fmt.Errorf("%w: %s belongs to a cluster of %s, which does not include %s",
		ErrConfig, dataDir, formatServerIDs(members.Servers), id)
}
