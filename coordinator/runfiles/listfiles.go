package runfiles

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// snapshotPath is the format of a virtual path for the first N bytes of a log. Logs only grow, so
// its content never changes, and clients can fetch it like any file.
const snapshotPath = rundir.LogParts + "/first-%d/%s"

// isServedUnrecorded reports whether a file may be served from this node's disk before it is
// recorded, that is, before its size and checksum are in the replicated state.
func isServedUnrecorded(p string) bool {
	kind := rundir.KindOf(p)
	return kind != rundir.Other && kind != rundir.Input && !kind.IsCheckpoint()
}

// ListFiles lists the recorded files of a job, except for packs and incomplete checkpoints, and
// this node's unrecorded files of a complete run. A log that is unrecorded, or has
// grown since, is listed under its snapshotPath. recorded has the job's files in the state, and is overwritten.
func (svc *Service) ListFiles(ctx context.Context, job *mppb.JobDetail, recorded []membership.FileState) (*mppb.FileList, error) {
	id := job.Job.Id
	directory := job.Job.Directory
	if err := svc.guardRun(directory, false); err != nil { // the directory may belong to another run by now
		return nil, svc.FileError("the run of "+id, err)
	}
	all := slices.DeleteFunc(recorded, func(f membership.FileState) bool {
		name := files.CheckpointOf(f.Path)
		incomplete := name != "" && !slices.ContainsFunc(job.Checkpoints, func(saved *mppb.Checkpoint) bool { return saved.Name == name })
		return incomplete || files.IsDataset(f.Path)
	})

	local, err := svc.files.List(directory)
	if err != nil {
		return nil, svc.FileError("the run of "+id, err)
	}
	for _, p := range local {
		i := slices.IndexFunc(all, func(f membership.FileState) bool { return f.Path == p })
		isChanging := rundir.KindOf(p) == rundir.TensorBoard && job.Job.State == mppb.Job_RUNNING // no download would match
		if !isServedUnrecorded(p) || isChanging {
			continue
		}
		if i >= 0 { // use the recorded version, unless the file is a log that has grown since
			grown := isLog(p) && svc.hasFileOfMinSize(directory, membership.FileState{Path: p, Size: all[i].Size + 1})
			if !grown || svc.mirror.verifyLocal(directory, all[i]) != nil {
				continue
			}
		}
		file, state, err := svc.openUnrecorded(ctx, directory, p)
		if err != nil {
			return nil, svc.FileError(p, err)
		}
		file.Close()
		if err := svc.preferLeader(ctx); err != nil {
			return nil, err
		}
		if isLog(p) {
			state.Path = fmt.Sprintf(snapshotPath, state.Size, p)
		}
		all = append(all, state)
		if i >= 0 {
			all = slices.Delete(all, i, i+1)
		}
	}

	list := &mppb.FileList{Job: job}
	for _, f := range all {
		list.Files = append(list.Files, describeFile(id, f))
	}
	list.UserFiles = svc.files.UserFiles(directory)
	return list, nil
}

// preferLeader redirects a client to the leader, if there is one. Unrecorded files differ between
// nodes, and the leader's are the newest. It returns nil on the leader itself, and for a peer's
// call.
func (svc *Service) preferLeader(ctx context.Context) error {
	if id := svc.node.Status().Leader.ID; id == "" || id == svc.cfg.ID || rpc.IsPeerCall(ctx) {
		return nil
	}
	return svc.notLeader()
}

// openUnrecorded opens and hashes an unrecorded file, or the prefix of a log that a snapshotPath
// names. The file must pass isServedUnrecorded or, for a peer, be a job record: the JSON file of an
// archived job, which is too old to be kept in the replicated state.
func (svc *Service) openUnrecorded(ctx context.Context, directory, p string) (*os.File, membership.FileState, error) {
	name := p
	limit := int64(files.MaxFileBytes)
	fmt.Sscanf(p, snapshotPath, &limit, &name) // leaves both unchanged for other paths
	peerWantsJobRecord := rpc.IsPeerCall(ctx) && strings.HasPrefix(name, "job-")
	if !isServedUnrecorded(name) && !peerWantsJobRecord {
		return nil, membership.FileState{}, fs.ErrNotExist
	}
	file, size, err := svc.files.Open(directory, name)
	if err != nil {
		return nil, membership.FileState{}, err
	}
	size, sum, err := transfer.Sum(ctx, io.LimitReader(file, min(size, limit)))
	if err != nil {
		file.Close()
	}
	return file, membership.FileState{Path: p, Size: uint64(size), SHA256: sum}, err
}
