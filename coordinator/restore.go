package coordinator

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/atomicfile"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// RestoreConfig configures Restore. Every coordinator of the new cluster must be restored from the
// same backup with the same Nodes before any of them starts, so that all have the same initial
// state.
type RestoreConfig struct {
	DataDir string   // see Config; it must be missing or empty
	RunsDir string   // see Config; a run that is newer than the backup is not changed
	Nodes   []string // IDs of all coordinators of the new cluster; defaults to those in the backup
}

// Restored summarizes a restored backup.
type Restored struct {
	Secret string   // the secret from which the cluster's certificates derive; empty if the backup omits it
	Jobs   int      // number of unfinished jobs
	Files  int      // number of run files written
	Nodes  []string // IDs of the coordinators to start

	Time         time.Time // when the backup was made
	Newer        []string  // run directories that are ahead of the backup; their jobs continue from them
	MissingPacks []string  // jobs whose dataset is not in the backup
}

// restoreIDOffset is added to a restored cluster's counters, such as the log index and the view
// number, to skip all numbers that the old cluster may have issued since the backup. Surviving
// workers would otherwise mistake a new view for an old one.
const restoreIDOffset = 1_000_000_000

// Restore initializes a coordinator from a backup. It writes the run files first and the data
// directory last, so an interrupted restore can be repeated. It fails if a job's run directory is
// in use or belongs to another run.
func Restore(c RestoreConfig, from io.ReadSeeker) (Restored, error) {
	empty, err := isMissingOrEmpty(c.DataDir)
	if err != nil {
		return Restored{}, err
	}
	if !empty {
		return Restored{}, fmt.Errorf("%w: %s already contains a raft log; move it away before restoring", ErrConfig, c.DataDir)
	}
	b, err := verifyBackup(from)
	if err != nil {
		return Restored{}, err
	}
	if len(c.Nodes) == 0 {
		c.Nodes = b.metadata.Nodes
	}
	s := membership.New()
	if err := json.Unmarshal(b.state, s); err != nil {
		return Restored{}, invalidBackupError("%s: %v", backupState, err)
	}
	if slices.Contains(s.Jobs, nil) || slices.Contains(s.Quarantines, nil) {
		return Restored{}, invalidBackupError("%s has a null job or quarantine", backupState)
	}
	if err := checkLevel("the backup", s.Level); err != nil {
		return Restored{}, err
	}
	s.ResetAfterRestore(restoreIDOffset, "a backup")
	out := Restored{Time: b.metadata.Time, Secret: b.secret, Nodes: c.Nodes, MissingPacks: b.metadata.MissingPacks}
	unfinished := slices.DeleteFunc(slices.Clone(s.Jobs), func(j *membership.Job) bool { return j.State.Ended() })
	out.Jobs = len(unfinished)
	for _, j := range unfinished { // check all directories before changing any
		if err := files.CheckElement(j.Directory); err != nil {
			return Restored{}, invalidBackupError("%s: %v", j.ID, err)
		}
		if err := checkpoint.CheckOwner(filepath.Join(c.RunsDir, j.Directory), ownerOf(s, j.Directory)); err != nil {
			return Restored{}, fmt.Errorf("%s needs its run directory: %w; move it away, or restore with another --runs", j.ID, err)
		}
	}
	if err := makeWritableDir(c.RunsDir, "runs directory", "--runs", 0o755); err != nil {
		return Restored{}, err
	}
	writable := map[string]bool{}
	for _, j := range unfinished {
		dir := filepath.Join(c.RunsDir, j.Directory)
		lock, err := checkpoint.Claim(dir, ownerOf(s, j.Directory), recordedProgress(j)) // lock it, unless it is ahead of the backup
		switch {
		case errors.Is(err, checkpoint.ErrNewerState):
			out.Newer = append(out.Newer, dir)
		case errors.Is(err, checkpoint.ErrInUse):
			return Restored{}, fmt.Errorf("%w; stop it before restoring", err)
		case err != nil:
			return Restored{}, err
		default:
			defer lock.Close()
		}
		writable[j.Directory] = err == nil
	}
	for directory, j := range listFinished(s) {
		writable[directory] = isRestorable(s, j, filepath.Join(c.RunsDir, directory))
	}
	if out.Files, err = b.extractRunFiles(files.New(c.RunsDir), writable, from); err != nil {
		return Restored{}, err
	}
	text, err := json.Marshal(s)
	if err != nil {
		return Restored{}, err
	}
	return out, createDataDir(c, text, s.Index, b.metadata.Term+1)
}

// verifiedBackup holds a backup's small entries and the checksums of all entries.
type verifiedBackup struct {
	metadata backupMetadata
	state    []byte
	secret   string
	sums     map[string]string
}

// Size limits for files that are read into memory.
const (
	maxStateBytes = 1 << 30
	maxSmallBytes = 1 << 20
)

// verifyBackup reads an entire backup, a tar archive that ends with a list of checksums
// (BackupSums). It verifies every checksum and that this version can read the format.
func verifyBackup(from io.ReadSeeker) (*verifiedBackup, error) {
	b := &verifiedBackup{sums: map[string]string{}}
	last := ""
	var listed []byte
	err := forEachEntry(from, func(name string, size int64, r io.Reader, sum hash.Hash) error {
		var into *[]byte
		var metadataText, secret []byte
		limit := int64(maxSmallBytes)
		switch name {
		case BackupMetadataFile:
			into = &metadataText
		case backupState:
			into = &b.state
			limit = maxStateBytes
		case BackupSecret:
			into = &secret
		case BackupSums:
			into = &listed
			limit = maxStateBytes
		}
		if into != nil {
			if size > limit {
				return invalidBackupError("%s has %d bytes", name, size)
			}
			var err error
			if *into, err = io.ReadAll(r); err != nil {
				return invalidBackupError("%s: %v", name, err)
			}
		} else if _, err := io.Copy(io.Discard, r); err != nil {
			return invalidBackupError("%s: %v", name, err)
		}
		if name == BackupMetadataFile {
			if err := json.Unmarshal(metadataText, &b.metadata); err != nil {
				return invalidBackupError("%s: %v", name, err)
			}
		}
		if name == BackupSecret {
			b.secret = string(secret)
		}
		last = name
		if name != BackupSums {
			b.sums[name] = hex.EncodeToString(sum.Sum(nil))
		}
		return nil
	})
	switch {
	case err != nil:
		return nil, err
	case last != BackupSums:
		return nil, invalidBackupError("it is truncated before %s", BackupSums)
	case b.state == nil || b.metadata.Format == 0:
		return nil, invalidBackupError("it is missing %s or %s", backupState, BackupMetadataFile)
	case b.metadata.Format < 1 || b.metadata.Format > backupFormat || b.metadata.Protocol != mppb.Protocol:
		return nil, fmt.Errorf("%w: the backup has format %d and protocol %d, but this mp reads %d and %d; restore it with the version that wrote it (%s)",
			ErrConfig, b.metadata.Format, b.metadata.Protocol, backupFormat, mppb.Protocol, b.metadata.Version)
	}

	lines := 0
	for line := range strings.Lines(string(listed)) {
		sum, name, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "  ")
		if b.sums[name] != sum {
			return nil, invalidBackupError("checksum mismatch: %s does not match %s", name, BackupSums)
		}
		lines++
	}
	if lines != len(b.sums) {
		return nil, invalidBackupError("%s lists %d files, the archive has %d", BackupSums, lines, len(b.sums))
	}
	return b, nil
}

// forEachEntry rewinds a tar archive and calls visit for every file. sum hashes the bytes that
// visit reads from r.
func forEachEntry(from io.ReadSeeker, visit func(name string, size int64, r io.Reader, sum hash.Hash) error) error {
	if _, err := from.Seek(0, io.SeekStart); err != nil {
		return err
	}
	for archive := tar.NewReader(from); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return invalidBackupError("%v", err)
		}
		if h.Typeflag != tar.TypeReg || !filepath.IsLocal(h.Name) || h.Size > files.MaxFileBytes {
			return invalidBackupError("unexpected archive entry %q", h.Name)
		}
		sum := sha256.New()
		if err := visit(h.Name, h.Size, io.TeeReader(archive, sum), sum); err != nil {
			return err
		}
	}
}

// extractRunFiles writes the backup's run files to s and returns their number. writable has an
// entry for each job's run directory; if it is false, only the job's packs are written.
func (b *verifiedBackup) extractRunFiles(s *files.Store, writable map[string]bool, from io.ReadSeeker) (n int, err error) {
	cleared := map[string]bool{} // directory/checkpoint
	err = forEachEntry(from, func(name string, size int64, r io.Reader, _ hash.Hash) error {
		inside, ok := strings.CutPrefix(name, backupRuns+"/")
		if !ok {
			return nil
		}
		directory, p, _ := strings.Cut(inside, "/")
		claimed, known := writable[directory]
		isRunFile := isBackedUp(p) || isJobRecord(p)
		if !known || !isRunFile || files.CheckPath(p) != nil {
			return invalidBackupError("%q is not a checkpoint, log or input file of a job", name)
		}
		if !claimed && !files.IsDataset(p) {
			return nil
		}
		existing, onDisk, err := s.Open(directory, p)
		exists := err == nil && existing.Close() == nil
		if exists && isAppendOnly(p) && onDisk >= size { // logs only grow
			return nil
		}
		if ckpt := files.CheckpointOf(p); ckpt != "" && !cleared[directory+"/"+ckpt] {
			if err := errors.Join(files.CheckElement(directory), s.RemoveCheckpoint(directory, ckpt)); err != nil {
				return fmt.Errorf("replace checkpoint %s of %s: %w", ckpt, directory, err)
			}
			cleared[directory+"/"+ckpt] = true
		}
		upload, err := s.StartUpload(directory, files.Descriptor{Path: p, Size: size, SHA256: b.sums[name]}, 0)
		if err != nil {
			return fmt.Errorf("restore %s: %w", name, err)
		}
		if _, err := io.Copy(writerFunc(upload.Write), r); err != nil {
			upload.Abort()
			return fmt.Errorf("restore %s: %w", name, err)
		}
		if err := upload.Commit(); err != nil {
			return fmt.Errorf("restore %s: %w", name, err)
		}
		n++
		return nil
	})
	return n, err
}

type writerFunc func([]byte) error

func (f writerFunc) Write(p []byte) (int, error) { return len(p), f(p) }

// createDataDir atomically creates a data directory whose raft log starts with a snapshot of state.
func createDataDir(c RestoreConfig, state []byte, index, term uint64) (err error) {
	parent := filepath.Dir(c.DataDir)
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(parent, ".restoring-")
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			os.RemoveAll(dir)
			err = fmt.Errorf("create a raft log in %s: %w", c.DataDir, err)
		}
	}()

	var all raft.Configuration
	for _, id := range c.Nodes { // the addresses are placeholders; --peers supplies them at startup
		all.Servers = append(all.Servers, raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id)})
	}
	snapshots, err := raft.NewFileSnapshotStore(dir, 1, io.Discard)
	if err != nil {
		return err
	}
	_, transport := raft.NewInmemTransport("")
	sink, err := snapshots.Create(raft.SnapshotVersionMax, index, term, all, index, transport)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sink, bytes.NewReader(state)); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}

	if err := writeFormat(dir); err != nil {
		return err
	}
	logs, err := openRaftStore(dir)
	if err != nil {
		return err
	}
	if err := errors.Join(logs.SetUint64([]byte(currentTermKey), term), logs.Close()); err != nil {
		return err
	}
	if err := os.Remove(c.DataDir); err != nil && !errors.Is(err, os.ErrNotExist) { // it is empty
		return err
	}
	return atomicfile.Rename(dir, c.DataDir)
}
