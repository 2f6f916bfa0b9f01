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
	"mp/internal/transfer"
	"mp/metrics"
	"mp/protocol/mppb"
)

// Names in a backup, which is a tar archive in this order. The files of runs lie as in --runs.
const (
	BackupSecret = "secret" // the cluster's, if it was asked for
	BackupAbout  = "backup.json"
	backupState  = "state.json"
	backupRuns   = "runs"
	BackupSums   = "SHA256SUMS" // of all the others; it comes last and makes the backup whole
)

// backupFormat is the version of all that. Format 1 has no concurrent jobs. Format 2 has no unique IDs and no logs, and a pack for each job.
const backupFormat = 3

// about is what a backup says of itself.
type about struct {
	Format       int       `json:"format"`
	Protocol     uint32    `json:"protocol"`
	Version      string    `json:"version"`
	Time         time.Time `json:"time"`
	Term         uint64    `json:"term"`
	Nodes        []string  `json:"nodes"`
	MissingPacks []string  `json:"missing_packs,omitempty"` // jobs whose dataset no coordinator had
}

// backed is a file of a run that goes into a backup. It is open: what removes it does not take it away.
type backed struct {
	name   string
	record membership.FileState
	file   *os.File
}

// snapshotTries bounds how often a state is taken whose files were replaced before they were open.
const snapshotTries = 5

// contents is what goes into a backup.
type contents struct {
	state        []byte
	files        []backed
	missingPacks []string // see about
}

// Backup sends the state as of one entry of the log and, of the jobs that have not ended, the inputs and checkpoints that it lists and the logs.
func (c *cluster) Backup(_ *mppb.BackupRequest, stream mppb.Cluster_BackupServer) error {
	r := c.leading.Load()
	if r == nil {
		return c.notLeader()
	}
	var all contents
	defer func() { closeAll(all.files) }()
	for try := 1; ; try++ {
		var err error
		if all, err = c.collectBackup(stream.Context()); err == nil {
			break
		}
		if try == snapshotTries || stream.Context().Err() != nil {
			return err
		}
	}
	a := about{Format: backupFormat, Protocol: mppb.Protocol, Version: c.cfg.Version, Time: time.Now().UTC(), Term: r.raft.CurrentTerm(), MissingPacks: all.missingPacks}
	for _, p := range c.peers() {
		a.Nodes = append(a.Nodes, p.ID)
	}
	text, err := json.Marshal(a)
	if err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	for _, small := range []struct {
		name    string
		content []byte
	}{{BackupAbout, text}, {backupState, all.state}} {
		sum := sha256.Sum256(small.content)
		file := &mppb.FileState{Path: small.name, Size: uint64(len(small.content)), Sha256: hex.EncodeToString(sum[:])}
		if err := c.sendParts(stream, file, bytes.NewReader(small.content), 0); err != nil {
			return err
		}
	}
	for _, f := range all.files {
		if err := c.sendParts(stream, &mppb.FileState{Path: f.name, Size: f.record.Size, Sha256: f.record.SHA256}, f.file, 0); err != nil {
			return err
		}
	}
	return nil
}

func closeAll(files []backed) {
	for _, f := range files {
		f.file.Close()
	}
}

// collectBackup copies the state and opens the files that it names.
func (c *Coordinator) collectBackup(ctx context.Context) (all contents, err error) {
	defer func() {
		if err != nil {
			closeAll(all.files)
			all.files = nil
		}
	}()
	taken, err := c.fsm.Snapshot()
	if err != nil {
		return all, status.Error(codes.Internal, err.Error())
	}
	s := membership.New()
	if err := json.Unmarshal(taken.(snapshot), s); err != nil {
		return all, status.Error(codes.Internal, err.Error())
	}
	s.Removals = nil // they are of these coordinators' disks
	s.PassKey = nil  // whoever has the backup could pass for any worker
	if all.state, err = json.Marshal(s); err != nil {
		return all, status.Error(codes.Internal, err.Error())
	}
	packs := map[string]error{} // by path: the result of opening it for the first job that lists it
	for _, j := range s.Jobs {
		if j.State.Ended() {
			continue
		}
		needed := slices.DeleteFunc(slices.Clone(j.Files), func(f membership.FileState) bool { return uploadOrder(f.Path) == 0 })
		slices.SortStableFunc(needed, func(a, b membership.FileState) int { return CompareArrival(a.Path, b.Path) })
		for _, f := range needed {
			err, known := packs[f.Path]
			if !known {
				err = c.addRecorded(ctx, &all, j, f)
			}
			switch {
			case !files.IsDataset(f.Path) || ctx.Err() != nil:
				if err != nil {
					return all, err
				}
			case err != nil && !slices.Contains(all.missingPacks, j.ID): // a pack can be uploaded again, unlike the rest
				all.missingPacks = append(all.missingPacks, j.ID)
				fallthrough
			default:
				packs[f.Path] = err
			}
		}
		for _, name := range metrics.LogFiles() { // after the checkpoints, so that they cover them
			if file, record, err := c.openLive(ctx, j.Directory, name); err == nil {
				all.files = append(all.files, backed{path.Join(backupRuns, j.Directory, name), record, file})
			}
		}
	}
	return all, nil
}

// addRecorded opens a recorded file of a job, verifies it and adds it to a backup.
func (c *Coordinator) addRecorded(ctx context.Context, all *contents, j *membership.Job, f membership.FileState) error {
	if err := c.mirror.ensure(ctx, j.ID, j.Directory, f); err != nil {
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
	all.files = append(all.files, backed{path.Join(backupRuns, j.Directory, f.Path), f, file})
	return nil
}

// MissingPacks lists the jobs whose dataset is not in a backup, given the content of its BackupAbout.
func MissingPacks(text []byte) []string {
	var a about
	_ = json.Unmarshal(text, &a) // Restore reports a damaged one
	return a.MissingPacks
}

// CompareArrival orders the paths of a run's files as they must be written.
func CompareArrival(a, b string) int { return cmp.Compare(uploadOrder(a), uploadOrder(b)) }

// uploadOrder sorts what a run goes on from as it must arrive: a manifest makes its checkpoint whole, and pointers come last. 0:
// something else.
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

// ErrBackup is matched by what Restore returns when a backup is damaged, cut short, or none.
var ErrBackup = badinput.New("invalid or incomplete backup")

func noBackup(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrBackup, fmt.Sprintf(format, args...))
}

// absent says whether a directory is not there, or empty.
func absent(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return len(entries) == 0, err
}
