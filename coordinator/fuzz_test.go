package coordinator

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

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
	for _, e := range append(entries, [2]string{BackupSums, sums}) {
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
	metadata := fmt.Sprintf(`{"format":%d,"protocol":%d,"term":2,"nodes":["a"]}`, backupFormat, mppb.Protocol)
	const state = `{"index":9,"jobCount":1,"jobs":[{"id":"job-1","state":"running","directory":"run","spec":{},"update":4}],"events":[{"time":1}]}`
	f.Add(metadata, state, "runs/run/checkpoints/update-00000004/model.safetensors")
	f.Add(metadata, state, "runs/run/../../x")
	f.Add(metadata, state, "runs/run/checkpoints/.hidden/model.safetensors")
	f.Add(metadata, `{"jobs":[null]}`, "secret")
	f.Add(metadata, `{"jobs":[],"quarantines":[null]}`, "runs/run/metrics.jsonl")
	f.Fuzz(func(t *testing.T, metadata, state, name string) {
		backup, err := buildBackup([2]string{BackupMetadataFile, metadata}, [2]string{backupState, state}, [2]string{name, "content"})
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
