package coordinator

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/protocol/client"
	"mp/internal/protocol/mppb"
	"mp/internal/rundir"
	"mp/internal/transfer"
)

// snapshotPath is the format of a virtual path for the first N bytes of a log. Logs only grow, so
// its content never changes, and clients of earlier releases can fetch it like any file.
const snapshotPath = rundir.LogParts + "/first-%d/%s"

// isServedUnrecorded reports whether a file may be served from this node's disk before it is
// recorded, that is, before its size and checksum are in the replicated state.
func isServedUnrecorded(p string) bool {
	isRunMetadata := p == rundir.RunFile || p == rundir.JobFile
	return isRunMetadata || isLog(p) || path.Dir(p) == rundir.SampleImagesFolder
}

// ListFiles lists the recorded files of a job, except for packs and incomplete checkpoints, and
// this node's unrecorded logs, sample images and run metadata. A log that is unrecorded, or has
// grown since, is listed under its snapshotPath.
func (c *clusterService) ListFiles(ctx context.Context, name *mppb.JobName) (*mppb.FileList, error) {
	var all []membership.FileState
	directory, list := "", &mppb.FileList{}
	err := c.withJob(name.Id, func(s *membership.State, j *membership.Job) {
		directory, all = j.Directory, slices.Clone(j.Files)
		list.Job = &mppb.JobDetail{Job: fromJob(s, j), Checkpoints: fromCheckpoints(j)}
	})
	if err != nil {
		return nil, err
	}
	if err := c.guardRun(directory, false); err != nil { // the directory may belong to another run by now
		return nil, c.fileError("the run of "+name.Id, err)
	}
	all = slices.DeleteFunc(all, func(f membership.FileState) bool {
		name := files.CheckpointOf(f.Path)
		incomplete := name != "" && !slices.ContainsFunc(list.Job.Checkpoints, func(c *mppb.Checkpoint) bool { return c.Name == name })
		return incomplete || files.IsDataset(f.Path)
	})
	local, _ := c.files.List(directory) // the recorded ones can still be fetched
	for _, p := range local {
		i := slices.IndexFunc(all, func(f membership.FileState) bool { return f.Path == p })
		if !isServedUnrecorded(p) {
			continue
		}
		if i >= 0 { // use the recorded version, unless the file is a log that has grown since
			grown := isLog(p) && c.hasFileOfMinSize(directory, membership.FileState{Path: p, Size: all[i].Size + 1})
			if !grown {
				continue
			}
		}
		file, state, err := c.openUnrecorded(ctx, directory, p)
		if err != nil {
			continue
		}
		file.Close()
		if err := c.preferLeader(ctx); err != nil {
			return nil, err
		}
		if isLog(p) {
			state.Path = fmt.Sprintf(snapshotPath, state.Size, p)
		}
		if all = append(all, state); i >= 0 {
			all = slices.Delete(all, i, i+1)
		}
	}
	for _, f := range all {
		list.Files = append(list.Files, fromFile(name.Id, f))
	}
	list.UserFiles = c.files.UserFiles(directory)
	return list, nil
}

// preferLeader redirects a client to the leader, if there is one. Unrecorded files differ between
// nodes, and the leader's are the newest. It returns nil on the leader itself, and for a peer's
// call.
func (c *Coordinator) preferLeader(ctx context.Context) error {
	if id, _ := c.Leader(); id == "" || id == c.cfg.ID || isPeerCall(ctx) {
		return nil
	}
	return c.notLeader()
}

// openUnrecorded opens and hashes an unrecorded file, or the prefix of a log that a snapshotPath
// names. The file must pass isServedUnrecorded or, for a peer, be a job record: the JSON file of an
// archived job, which is too old to be kept in the replicated state.
func (c *Coordinator) openUnrecorded(ctx context.Context, directory, p string) (*os.File, membership.FileState, error) {
	name, limit := p, int64(files.MaxFileBytes)
	fmt.Sscanf(p, snapshotPath, &limit, &name) // leaves both unchanged for other paths
	peerWantsJobRecord := isPeerCall(ctx) && strings.HasPrefix(name, "job-")
	if !isServedUnrecorded(name) && !peerWantsJobRecord {
		return nil, membership.FileState{}, fs.ErrNotExist
	}
	file, size, err := c.files.Open(directory, name)
	if err != nil {
		return nil, membership.FileState{}, err
	}
	size, sum, err := transfer.Sum(ctx, io.LimitReader(file, min(size, limit)))
	if err != nil {
		file.Close()
	}
	return file, membership.FileState{Path: p, Size: uint64(size), SHA256: sum}, err
}

// GetFile sends a file of a run, or a temporary file of an attack job. A node that lacks a recorded
// file first fetches it from a peer, unless the caller is itself a peer.
func (c *clusterService) GetFile(name *mppb.FileName, stream mppb.Cluster_GetFileServer) error {
	ctx := stream.Context()
	if files.IsDataset(name.Path) && !isPeerCall(ctx) { // read access to a run does not include its dataset
		return status.Errorf(codes.PermissionDenied, "%s is a dataset, which only workers download", name.Path)
	}
	if f, ok := mppb.ParseAttackFile(name.Path); ok {
		return c.getAttackFile(stream, name.Job, f)
	}
	var f fileLookup
	var err error
	c.fsm.read(func(s *membership.State) {
		// A peer wants a job record. Skip findFile, which would fetch a missing one from that peer.
		if j := s.ArchivedJob(name.Job); j != nil && name.Path == jobRecordPath(j.ID) && isPeerCall(ctx) {
			f.directory = j.Directory
		}
	})
	if f.directory == "" {
		if f, err = c.findFile(name.Job, name.Path); err != nil {
			return err
		}
	}
	if f.record.Path == "" { // the file is not recorded
		if err := c.preferLeader(ctx); err != nil {
			return err
		}
		file, state, err := c.openUnrecorded(ctx, f.directory, name.Path)
		if err != nil {
			return status.Errorf(codes.NotFound, "%s has no file %s", name.Job, name.Path)
		}
		defer file.Close()
		return c.sendChunks(stream, fromFile(name.Job, state), file, int64(min(name.Offset, state.Size)))
	}
	if !c.mirror.has(f.directory, f.record) && !(f.archived && c.hasFileOfMinSize(f.directory, f.record)) {
		if isPeerCall(ctx) {
			return status.Errorf(codes.NotFound, "%s is not on coordinator %s", name.Path, c.cfg.ID)
		}
		if err := c.mirror.ensureLocal(ctx, name.Job, f.directory, f.record); err != nil {
			return err
		}
	}
	file, size, err := c.files.Open(f.directory, name.Path)
	if errors.Is(err, fs.ErrNotExist) {
		c.mirror.forget(f.directory, name.Path) // deleted externally; file replication fetches it again
		return status.Errorf(codes.Unavailable, "%s is missing on coordinator %s", name.Path, c.cfg.ID)
	}
	if err != nil {
		return c.fileError(name.Path, err)
	}
	defer file.Close()
	grows := isLog(name.Path) || strings.HasPrefix(name.Path, rundir.TensorBoardFolder+"/")
	if uint64(size) < f.record.Size || uint64(size) > f.record.Size && !grows {
		c.mirror.forget(f.directory, name.Path)
		return status.Errorf(codes.Unavailable, "%s has changed on coordinator %s", name.Path, c.cfg.ID)
	}
	if name.Offset > f.record.Size {
		return c.fileError(name.Path, files.ErrOffset)
	}
	return c.sendChunks(stream, fromFile(name.Job, f.record), file, int64(name.Offset))
}

// sendChunks streams a file starting at offset. The first chunk carries the file's metadata.
func (c *Coordinator) sendChunks(stream grpc.ServerStreamingServer[mppb.FilePart], file *mppb.FileState, src io.ReaderAt, offset int64) error {
	// Allocate a buffer per chunk, because gRPC may still be sending the previous one.
	for size, first := int64(file.Size), true; first || offset < size; first = false {
		buffer := make([]byte, min(mppb.FileChunkBytes, size-offset))
		n, err := src.ReadAt(buffer, offset)
		if err != nil && (err != io.EOF || n < len(buffer)) {
			return c.fileError(file.Path, err)
		}
		chunk := &mppb.FilePart{Offset: uint64(offset), Data: buffer, Crc32C: client.Checksum(buffer)}
		if first {
			chunk.File = file
		}
		if err := stream.Send(chunk); err != nil {
			return err
		}
		offset += int64(n)
	}
	return nil
}
