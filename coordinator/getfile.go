package coordinator

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// snapshotPath is the format of a virtual path for the first N bytes of a log. Logs only grow, so
// its content never changes, and clients of earlier releases can fetch it like any file.
const snapshotPath = rundir.LogParts + "/first-%d/%s"

// isServedUnrecorded reports whether a file may be served from this node's disk before it is
// recorded, that is, before its size and checksum are in the replicated state.
func isServedUnrecorded(p string) bool {
	kind := rundir.KindOf(p)
	return kind != rundir.Other && kind != rundir.Input && !kind.IsCheckpoint()
}

// ListFiles lists the recorded files of a job, except for packs and incomplete checkpoints, and
// this node's unrecorded files of a complete run. A log that is unrecorded, or has
// grown since, is listed under its snapshotPath.
func (c *clusterService) ListFiles(ctx context.Context, name *mppb.JobName) (*mppb.FileList, error) {
	if err := c.redirectIfStale(ctx, name.Id); err != nil {
		return nil, err
	}
	if err := c.completeLogs(ctx, name.Id); err != nil {
		return nil, err
	}
	var all []membership.FileState
	directory := ""
	list := &mppb.FileList{}
	err := c.withJob(name.Id, func(s *membership.State, j *membership.Job) {
		directory = j.Directory
		all = slices.Clone(j.Files)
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

	local, err := c.files.List(directory)
	if err != nil {
		return nil, c.fileError("the run of "+name.Id, err)
	}
	for _, p := range local {
		i := slices.IndexFunc(all, func(f membership.FileState) bool { return f.Path == p })
		isChanging := rundir.KindOf(p) == rundir.TensorBoard && list.Job.Job.State == mppb.Job_RUNNING // no download would match
		if !isServedUnrecorded(p) || isChanging {
			continue
		}
		if i >= 0 { // use the recorded version, unless the file is a log that has grown since
			grown := isLog(p) && c.hasFileOfMinSize(directory, membership.FileState{Path: p, Size: all[i].Size + 1})
			if !grown || c.mirror.verifyLocal(directory, all[i]) != nil {
				continue
			}
		}
		file, state, err := c.openUnrecorded(ctx, directory, p)
		if err != nil {
			return nil, c.fileError(p, err)
		}
		file.Close()
		if err := c.preferLeader(ctx); err != nil {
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

	for _, f := range all {
		list.Files = append(list.Files, fromFile(name.Id, f))
	}
	list.UserFiles = c.files.UserFiles(directory)
	return list, nil
}

// redirectIfStale redirects a client to the leader unless this node knows the final files of a job. In a
// cluster that has had no leader for a while, it serves what it has.
func (c *Coordinator) redirectIfStale(ctx context.Context, job string) error {
	if c.IsLeader() || isPeerCall(ctx) {
		return nil
	}
	isKnown := false
	isFinal := false
	c.fsm.read(func(s *membership.State) {
		if j := s.Job(job); j != nil {
			isKnown = true
			isFinal = j.State.Ended() && !hasGrowingLogs(j)
		} else if s.ArchivedJob(job) != nil {
			isKnown = true
			isFinal = true
		}
	})
	if isFinal && c.Ready() == nil {
		return nil
	}

	leader, _ := c.Leader()
	isLeaderless := leader == "" && c.elapsed()-time.Duration(c.lastApplied.Load()) > c.timeouts.Gather
	if isKnown && isLeaderless {
		return nil
	}
	return c.notLeader()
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
	name := p
	limit := int64(files.MaxFileBytes)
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
