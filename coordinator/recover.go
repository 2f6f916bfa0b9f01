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

	"mp/coordinator/membership"
)

// Recover begins a cluster of one coordinator with what its log has, where a majority of the others is lost for good. What they alone knew is
// lost. The log as it was is kept beside the new one; kept is where.
func Recover(dataDir, id string) (kept string, err error) {
	if empty, err := absent(dataDir); err != nil || empty {
		return "", errors.Join(err, fmt.Errorf("%w: %s contains no raft log", ErrConfig, dataDir))
	}
	if err := CheckDataDir(dataDir); err != nil {
		return "", err
	}
	s, term, err := replay(dataDir, id)
	if err != nil {
		return "", err
	}
	s.BeginAgain(nextLife, "the state of coordinator "+id)
	text, err := json.Marshal(s)
	if err != nil {
		return "", err
	}
	kept = filepath.Clean(dataDir) + time.Now().UTC().Format("-before-20060102-150405")
	if err := os.Rename(dataDir, kept); err != nil {
		return "", err
	}
	if err := beginLog(RestoreConfig{DataDir: dataDir, Nodes: []string{id}}, text, s.Index, term+1); err != nil {
		return "", errors.Join(err, os.Rename(kept, dataDir))
	}
	return kept, nil
}

// replay returns the state that a log comes to, with entries that may have reached nobody else, and the latest term.
func replay(dataDir, id string) (_ *membership.State, term uint64, err error) {
	logs, err := openLogs(dataDir)
	if err != nil {
		return nil, 0, err
	}
	defer logs.Close()
	read := func(what string, err error) error { return fmt.Errorf("read the %s in %s: %w", what, dataDir, err) }
	if term, err = logs.GetUint64([]byte(currentTerm)); err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil, 0, read("raft log", err)
	}
	snapshots, err := raft.NewFileSnapshotStore(dataDir, 2, io.Discard)
	if err != nil {
		return nil, 0, read("snapshots", err)
	}
	all, err := snapshots.List() // the newest first
	if err != nil {
		return nil, 0, read("snapshots", err)
	}
	f := newFSM(func(applied) {})
	var members raft.Configuration
	taken := uint64(0)
	if len(all) > 0 {
		_, content, err := snapshots.Open(all[0].ID)
		if err == nil {
			err = f.Restore(content)
		}
		if err != nil {
			return nil, 0, read("snapshots", err)
		}
		members, taken = all[0].Configuration, all[0].Index
	}
	first, err := logs.FirstIndex()
	last, err2 := logs.LastIndex()
	if err := errors.Join(err, err2); err != nil {
		return nil, 0, read("raft log", err)
	}
	for i := max(first, taken+1); i <= last; i++ {
		var entry raft.Log
		if err := logs.GetLog(i, &entry); err != nil {
			return nil, 0, read("raft log", err)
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
	return nil, 0, fmt.Errorf("%w: %s belongs to a cluster of %s, which does not include %s", ErrConfig, dataDir, namesOf(members.Servers), id)
}
