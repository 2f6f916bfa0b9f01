package coordinator

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/atomicfile"
	"mp/internal/bounded"
	"mp/internal/glob"
	"mp/internal/perm"
)

// formatFile, in Config.DataDir, holds the directory's format version. Version 1 has no such file.
const (
	formatFile    = "format.json"
	formatVersion = 2
)

type dataFormat struct {
	Version int `json:"version"`
}

// writeFormat writes formatFile, unless it is up to date.
func writeFormat(dataDir string) error {
	path := filepath.Join(dataDir, formatFile)
	text := fmt.Appendf(nil, "{\"version\": %d}\n", formatVersion)
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) { // skip the write, so that a node can start on a full disk
		return nil
	}
	return atomicfile.Write(path, text, perm.PrivateFile)
}

// checkLevel returns an ErrConfig if a state's cluster level is that of a later version, because
// this version would drop unknown fields. what names the state in the message.
func checkLevel(what string, level uint32) error {
	if level <= membership.Level {
		return nil
	}
	return fmt.Errorf("%w: %s is from a newer version of mp (cluster level %d; this one supports up to %d): upgrade mp",
		ErrConfig, what, level, membership.Level)
}

// CheckDataDir returns an error that matches ErrConfig if a later version wrote to dataDir, a Config.DataDir. It changes nothing.
func CheckDataDir(dataDir string) error {
	path := filepath.Join(dataDir, formatFile)
	var format dataFormat
	text, err := bounded.ReadFile(path, files.MaxSmallBytes)
	// The file may be missing. Other read errors are reported when the directory is opened.
	switch {
	case err == nil && json.Unmarshal(text, &format) != nil:
		return fmt.Errorf("%w: %s is %w: remove that file if this version of mp or an earlier one wrote the directory",
			ErrConfig, path, ErrCorrupt)
	case format.Version > formatVersion:
		return fmt.Errorf("%w: %s has format version %d, from a newer version of mp; this one reads up to version %d: upgrade mp",
			ErrConfig, dataDir, format.Version, formatVersion)
	}
	return checkLevel(dataDir, max(levelOfSnapshots(dataDir), levelOfLog(dataDir)))
}

// HasRaftLog reports whether dataDir, a Config.DataDir, has any part of a raft log. A directory that cannot be examined
// counts, so that no new cluster replaces it.
func HasRaftLog(dataDir string) bool {
	return slices.ContainsFunc([]string{logFile, formatFile, "snapshots"}, func(name string) bool {
		_, err := os.Stat(filepath.Join(dataDir, name))
		return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
	})
}

// levelOfSnapshots returns the highest cluster level in any snapshot. It leaves reporting
// unreadable ones to raft.
func levelOfSnapshots(dataDir string) (level uint32) {
	paths, _ := glob.In(dataDir, "snapshots/*/state.bin") // raft's own store would create files
	for _, path := range paths {
		var state struct{ Level uint32 }
		if f, err := os.Open(path); err == nil {
			_ = json.NewDecoder(io.LimitReader(f, files.MaxStateBytes)).Decode(&state)
			f.Close()
		}
		level = max(level, state.Level)
	}
	return level
}

// levelOfLog returns the highest level that the raft log sets. It leaves reporting a corrupt or
// locked log to openRaftStore.
func levelOfLog(dataDir string) (level uint32) {
	path := filepath.Join(dataDir, logFile)
	_ = catchCorruption(path, func() error {
		if info, err := os.Stat(path); err != nil || info.Size() == 0 {
			return err
		}
		store, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{Timeout: time.Millisecond, ReadOnly: true}})
		if err != nil {
			return err
		}
		defer store.Close()
		first, err1 := store.FirstIndex()
		last, err2 := store.LastIndex()
		for i := first; i <= last && err1 == nil && err2 == nil; i++ {
			var entry raft.Log
			var command struct{ SetLevel membership.SetLevel }
			err1 = store.GetLog(i, &entry)
			setsLevel := bytes.Contains(entry.Data, []byte(`"setLevel"`))
			if setsLevel && json.Unmarshal(entry.Data, &command) == nil {
				level = max(level, command.SetLevel.Level)
			}
		}
		return errors.Join(err1, err2)
	})
	return level
}
