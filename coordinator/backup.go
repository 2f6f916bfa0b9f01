package coordinator

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/badinput"
	"mp/internal/protocol/mppb"
	"mp/internal/rundir"
	"mp/internal/transfer"
)

// Entries of a backup, which is a tar archive in this order. Run files have the same layout as in
// --runs. A run's inputs are the files that were submitted with its job, such as packs and initial
// weights.
const (
	BackupSecret       = "secret" // the cluster secret, if requested
	BackupMetadataFile = "backup.json"
	backupState        = "state.json"
	backupRuns         = "runs"
	BackupSums         = "SHA256SUMS" // checksums of all other entries; written last, it marks the backup as complete
)

// backupFormat is the version of the archive layout. Format 1 has no concurrent jobs. Format 2 has
// no unique IDs and no logs, and stores a pack for each job.
const backupFormat = 3

// backupMetadata is the content of backup.json.
type backupMetadata struct {
	Format       int       `json:"format"`
	Protocol     uint32    `json:"protocol"`
	Version      string    `json:"version"`
	Time         time.Time `json:"time"`
	Term         uint64    `json:"term"`
	Nodes        []string  `json:"nodes"`
	MissingPacks []string  `json:"missing_packs,omitempty"` // jobs whose dataset no coordinator had
}

// backupFile is a run file to back up. It is held open, so that it stays readable if it is deleted
// meanwhile.
type backupFile struct {
	name   string
	record membership.FileState // its size and checksum
	file   *os.File
}

// maxBackupAttempts limits the retries when files are replaced between the snapshot and opening
// them.
const maxBackupAttempts = 5

// backupContents is a state snapshot with the files that it refers to.
type backupContents struct {
	state        []byte
	files        []backupFile
	missingPacks []string // see backupMetadata
}

// Backup streams a consistent snapshot of the state, followed by the inputs, checkpoints and logs
// of the unfinished jobs.
func (c *clusterService) Backup(_ *mppb.BackupRequest, stream mppb.Cluster_BackupServer) error {
	loop := c.leading.Load() // the leader loop; nil on other nodes
	if loop == nil {
		return c.notLeader()
	}
	var all backupContents
	defer func() { closeAll(all.files) }()
	for attempt := 1; ; attempt++ {
		var err error
		if all, err = c.collectBackup(stream.Context()); err == nil {
			break
		}
		if attempt == maxBackupAttempts || stream.Context().Err() != nil {
			return err
		}
	}
	meta := backupMetadata{
		Format: backupFormat, Protocol: mppb.Protocol, Version: c.cfg.Version,
		Time: time.Now().UTC(), Term: loop.raft.CurrentTerm(), MissingPacks: all.missingPacks,
	}
	for _, p := range c.peers() {
		meta.Nodes = append(meta.Nodes, p.ID)
	}
	text, err := json.Marshal(meta)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	for _, small := range []struct {
		name    string
		content []byte
	}{{BackupMetadataFile, text}, {backupState, all.state}} {
		sum := sha256.Sum256(small.content)
		file := &mppb.FileState{Path: small.name, Size: uint64(len(small.content)), Sha256: hex.EncodeToString(sum[:])}
		if err := c.sendChunks(stream, file, bytes.NewReader(small.content), 0); err != nil {
			return err
		}
	}
	for _, f := range all.files {
		if err := c.sendChunks(stream, &mppb.FileState{Path: f.name, Size: f.record.Size, Sha256: f.record.SHA256}, f.file, 0); err != nil {
			return err
		}
	}
	return nil
}

func closeAll(files []backupFile) {
	for _, f := range files {
		f.file.Close()
	}
}

// collectBackup snapshots the replicated state (c.fsm) and opens the inputs, checkpoints, pointers
// and logs of its unfinished jobs. The caller closes them, unless there is an error.
func (c *Coordinator) collectBackup(ctx context.Context) (all backupContents, err error) {
	defer func() {
		if err != nil {
			closeAll(all.files)
			all.files = nil
		}
	}()
	snap, err := c.fsm.Snapshot()
	if err != nil {
		return all, status.Error(codes.Internal, err.Error())
	}
	s := membership.New()
	if err := json.Unmarshal(snap.(snapshot), s); err != nil {
		return all, status.Error(codes.Internal, err.Error())
	}
	s.Removals = nil      // they apply only to these coordinators' disks
	s.CredentialKey = nil // it would let anyone with the backup impersonate a worker
	if all.state, err = json.Marshal(s); err != nil {
		return all, status.Error(codes.Internal, err.Error())
	}
	packs := map[string]error{} // by path: the result of opening it for the first job that lists it
	for _, j := range s.Jobs {
		if j.State.Ended() {
			continue
		}
		needed := slices.DeleteFunc(slices.Clone(j.Files), func(f membership.FileState) bool { return uploadOrder(f.Path) == 0 })
		slices.SortStableFunc(needed, func(a, b membership.FileState) int { return CompareUploadOrder(a.Path, b.Path) })
		for _, f := range needed {
			err, tried := packs[f.Path]
			if !tried {
				err = c.addFileToBackup(ctx, &all, j, f)
			}
			if !files.IsDataset(f.Path) || ctx.Err() != nil {
				if err != nil {
					return all, err
				}
				continue
			}
			// A missing pack is not fatal: unlike other files, it can be uploaded again.
			if err != nil && !slices.Contains(all.missingPacks, j.ID) {
				all.missingPacks = append(all.missingPacks, j.ID)
			}
			packs[f.Path] = err
		}
		for _, name := range rundir.LogFiles() { // opened after the checkpoints, so that the logs cover them
			if file, record, err := c.openUnrecorded(ctx, j.Directory, name); err == nil {
				all.files = append(all.files, backupFile{path.Join(backupRuns, j.Directory, name), record, file})
			}
		}
	}
	return all, nil
}

// addFileToBackup opens a file that the state lists for a job, verifies it and adds it to a backup.
// The mirror, which replicates recorded files to this node, first fetches it from another
// coordinator if necessary.
func (c *Coordinator) addFileToBackup(ctx context.Context, all *backupContents, j *membership.Job, f membership.FileState) error {
	if err := c.mirror.ensureLocal(ctx, j.ID, j.Directory, f); err != nil {
		return err
	}
	file, _, err := c.files.Open(j.Directory, f.Path)
	if err != nil {
		c.mirror.forget(j.Directory, f.Path) // another coordinator may have it
		return c.fileError(f.Path, err)
	}
	if size, sum, err := transfer.Sum(ctx, file); err != nil || uint64(size) != f.Size || sum != f.SHA256 {
		file.Close()
		return status.Errorf(codes.Aborted, "%s of %s was replaced during the backup; try again", f.Path, j.ID)
	}
	all.files = append(all.files, backupFile{path.Join(backupRuns, j.Directory, f.Path), f, file})
	return nil
}

// MissingPacks lists the jobs whose dataset is not in a backup, given the content of its BackupMetadataFile.
func MissingPacks(text []byte) []string {
	var meta backupMetadata
	_ = json.Unmarshal(text, &meta) // Restore reports corrupt metadata
	return meta.MissingPacks
}

// CompareUploadOrder orders the paths of a run's files in the order in which they must be written.
func CompareUploadOrder(a, b string) int { return cmp.Compare(uploadOrder(a), uploadOrder(b)) }

// uploadOrder ranks the files needed to resume a run: 1 for inputs and checkpoint data, 2 for the
// manifest.json that completes a checkpoint, and 3 for pointers. It returns 0 for any other file.
func uploadOrder(p string) int {
	switch {
	case isPointer(p):
		return 3
	case files.IsInput(p):
		return 1
	case files.CheckpointOf(p) == "":
		return 0
	case files.IsManifest(p):
		return 2
	}
	return 1
}

// ErrBackup is wrapped by the error of Restore if the input is corrupt, truncated or not a backup.
var ErrBackup = badinput.New("invalid or incomplete backup")

func invalidBackupError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrBackup, fmt.Sprintf(format, args...))
}

// isMissingOrEmpty reports whether a directory does not exist or has no entries.
func isMissingOrEmpty(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return len(entries) == 0, err
}
