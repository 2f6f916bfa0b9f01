package coordinator

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
	"mp/internal/badinput"
	"mp/protocol/mppb"
)

// buildBackup returns a backup with valid checksums. entries are pairs of a name and a content.
func buildBackup(entries ...[2]string) ([]byte, error) {
	var b bytes.Buffer
	w, sums := tar.NewWriter(&b), ""
	for _, e := range entries {
		sums += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(e[1])), e[0])
	}
	for _, e := range append(entries, [2]string{runfiles.BackupSums, sums}) {
		if err := w.WriteHeader(&tar.Header{Name: e[0], Size: int64(len(e[1]))}); err != nil {
			return nil, err
		}
		if _, err := w.Write([]byte(e[1])); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return b.Bytes(), err
}

// A backup with any state and file name is restored or rejected as bad input, and writes only to the two directories.
func FuzzRestore(f *testing.F) {
	metadata := fmt.Sprintf(`{"format":4,"protocol":%d,"term":2,"nodes":["a"]}`, mppb.Protocol)
	const state = `{"index":9,"jobCount":1,"jobs":[{"id":"job-1","state":"running","directory":"run","spec":{},"update":4}],"events":[{"time":1}]}`
	f.Add(metadata, state, "runs/run/checkpoints/update-00000004/model.safetensors")
	f.Add(metadata, state, "runs/run/../../x")
	f.Add(metadata, state, "runs/run/checkpoints/.hidden/model.safetensors")
	f.Add(metadata, `{"jobs":[null]}`, "secret")
	f.Add(metadata, `{"jobs":[],"quarantines":[null]}`, "runs/run/metrics.jsonl")
	f.Fuzz(func(t *testing.T, metadata, state, name string) {
		backup, err := buildBackup([2]string{runfiles.BackupMetadataFile, metadata}, [2]string{"state.json", state}, [2]string{name, "content"})
		if err != nil {
			return // not representable in tar
		}
		dir := t.TempDir()
		c := RestoreConfig{DataDir: filepath.Join(dir, "data"), RunsDir: filepath.Join(dir, "runs")}
		_, err = Restore(c, bytes.NewReader(backup))
		if err != nil && !errors.As(err, new(*badinput.Error)) {
			t.Errorf("got %v, want bad input", err)
		}
		if _, statErr := os.Stat(c.DataDir); errors.Is(statErr, os.ErrNotExist) != (err != nil) {
			t.Errorf("after the error %v, the data directory has the status %v", err, statErr)
		}
		entries, err := os.ReadDir(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range entries {
			if e.Name() != "data" && e.Name() != "runs" {
				t.Errorf("wrote %s", e.Name())
			}
		}
	})
}

// A node that restores a snapshot after every raft log entry, one per line, has the same state as
// one that only applies them.
func FuzzRaftLog(f *testing.F) {
	log := []string{
		`{"join":{"hello":{"protocol":1,"machine":"a","device":"cpu:0"}}}`,
		`{"submit":{"spec":{"epochs":1,"batch-size":2,"shards":1},"key":"k"}}`,
		`{"start":{"job":"job-1","data":{"trainSHA256":"a","valSHA256":"b","trainImages":4,"valImages":2}}}`,
		`{"setView":{"job":"job-1","members":[{"worker":1}]}}`,
		`{"progress":{"job":"job-1","view":1,"update":1}}`,
		`{"file":{"job":"job-1","node":"a","path":"metrics.jsonl","size":1}}`,
		`{"checkpoint":{"job":"job-1","name":"update-00000001","update":1,"files":["metrics.jsonl"]}}`,
		`{"leave":{"worker":1,"cause":"vanished"}}`,
		`{"steer":{"job":"job-1","verb":"cancel"}}`,
		`{"end":{"job":"job-1","state":"failed"}}`,
	}
	f.Add(strings.Join(log, "\n"))
	f.Add(fmt.Sprintf(`{"setLevel":{"level":%d}}`+"\n%s", membership.Level, strings.Join(log, "\n")))
	f.Fuzz(func(t *testing.T, log string) {
		continuous, restarted := newFSM(func(appliedEntry) {}), newFSM(func(appliedEntry) {})
		for i, line := range strings.SplitN(log, "\n", 100) {
			entry := &raft.Log{Index: uint64(i + 1), Data: []byte(line)}
			continuous.Apply(entry)
			restarted.Apply(entry)
			want, got := encodeState(t, continuous), encodeState(t, restarted)
			if !bytes.Equal(got, want) {
				t.Fatalf("entry %d: got %s, want %s", entry.Index, got, want)
			}
			if err := restarted.Restore(io.NopCloser(bytes.NewReader(got))); err != nil {
				t.Fatalf("entry %d: %v", entry.Index, err)
			}
		}
	})
}

func encodeState(t *testing.T, f *fsm) []byte {
	s, err := f.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	return s.(snapshot)
}
