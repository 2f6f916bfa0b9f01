package runfiles

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/ctxtime"
	"mp/internal/rundir"
	"mp/protocol/mppb"
)

// This file checks, before a coordinator is removed, that the others have its files.

// verifyKey is the metadata key with which a peer makes HasFile hash the file, unless that was done within verifiedFor.
const verifyKey = "mp-verify"

// verifiedFor is long enough for a repeated removal to continue where the last one timed out.
const verifiedFor = time.Hour

// maxNamedFiles is the number of files at risk after which the check stops.
const maxNamedFiles = 5

// Departure describes the removal of a coordinator.
type Departure struct {
	Leaving   rpc.Peer
	IsRunning bool       // the leaving coordinator is reachable
	Staying   []rpc.Peer // the reachable others
	Quorum    int        // of the remaining voters
}

// handover is the check for one removal.
type handover struct {
	*Service
	Departure
}

// CheckHandover returns an ABORTED error that names files which the removal would put at risk. They are being replicated,
// so the caller may try again.
func (svc *Service) CheckHandover(ctx context.Context, d Departure) error {
	if deadline, ok := ctx.Deadline(); ok { // leave time for the reply
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*9/10)
		defer cancel()
	}
	h := handover{Service: svc, Departure: d}
	current, archived := svc.listJobs()
	var atRisk []string
	for _, j := range append(current, archived...) {
		for _, p := range h.findFilesAtRisk(ctx, j.id, maxNamedFiles-len(atRisk)) {
			atRisk = append(atRisk, p+" of "+j.id)
		}
		if len(atRisk) >= maxNamedFiles {
			atRisk = append(atRisk, "and possibly more")
			break
		}
	}
	switch names := strings.Join(atRisk, ", "); {
	case names == "":
		return nil
	case h.IsRunning:
		return status.Errorf(codes.Aborted, "coordinator %s has files that are not yet stored and checked on a majority of the others: %s", h.Leaving.ID, names)
	default:
		return status.Errorf(codes.Aborted, "coordinator %s is unreachable, and may have the only intact copy of: %s", h.Leaving.ID, names)
	}
}

// findFilesAtRisk returns the paths of about limit files of a job that still need the leaving coordinator.
func (h handover) findFilesAtRisk(ctx context.Context, job string, limit int) (paths []string) {
	var recorded []membership.FileState
	logsGrow := false
	err := h.WithJob(job, func(s *membership.State, j *membership.Job) {
		recorded = slices.DeleteFunc(slices.Clone(j.Files), func(f membership.FileState) bool { return !shouldReplicate(j, f) })
		isArchived := s.Job(job) == nil
		logsGrow = !isArchived && HasGrowingLogs(j)
		for i := 0; isArchived && i < len(recorded); i++ { // later replicas were not recorded
			recorded[i].Nodes = []string{h.Leaving.ID}
		}
	})
	if err != nil && status.Code(err) != codes.NotFound {
		return []string{jobRecordPath(job)}
	}
	for _, f := range recorded {
		if len(paths) < limit && h.isAtRisk(ctx, job, f) {
			paths = append(paths, f.Path)
		}
	}
	if len(paths) > 0 || !logsGrow || !h.IsRunning {
		return paths
	}
	return slices.DeleteFunc(rundir.LogFiles(), func(p string) bool { return h.isLogReplicated(ctx, &mppb.FileName{Job: job, Path: p}) })
}

func (h handover) isAtRisk(ctx context.Context, job string, f membership.FileState) bool {
	replicas := 0
	for _, p := range h.Staying {
		if intact, _ := h.verifyReplica(ctx, p, job, f); intact {
			replicas++
		}
		if replicas >= h.Quorum {
			return false
		}
	}
	if ctx.Err() != nil {
		return true
	}
	if !h.IsRunning {
		return replicas == 0 && slices.Contains(f.Nodes, h.Leaving.ID)
	}
	intact, err := h.verifyReplica(ctx, h.Leaving, job, f)
	mayBeIntact := err != nil && slices.Contains(f.Nodes, h.Leaving.ID)
	return intact || mayBeIntact
}

// verifyReplica reports whether a node, which may be this one, has an intact replica of f.
func (svc *Service) verifyReplica(ctx context.Context, p rpc.Peer, job string, f membership.FileState) (bool, error) {
	conn, err := svc.cfg.Conns.Connect(p)
	if err != nil {
		return false, err
	}
	ctx = metadata.AppendToOutgoingContext(ctx, verifyKey, "true")
	state, err := mppb.NewControlClient(conn).HasFile(ctx, &mppb.FileName{Job: job, Path: f.Path})
	return state.GetWhole() && state.Sha256 == f.SHA256, err
}

// verifyForPeer serves verifyReplica. It has a missing or damaged file replaced.
func (svc *Service) verifyForPeer(ctx context.Context, job string, f fileLookup) error {
	if f.record.Path == "" {
		return status.Errorf(codes.Unavailable, "coordinator %s has no record of the file", svc.cfg.ID)
	}
	if time.Since(svc.mirror.replicaOf(f.directory, f.record).hashed) > verifiedFor {
		svc.mirror.forget(f.directory, f.record.Path)
	}
	switch {
	case svc.mirror.verifyLocal(f.directory, f.record) == nil:
	case f.archived: // the mirror does not watch it
		_ = svc.mirror.ensureLocal(ctx, job, f.directory, f.record) // HasFile reports the outcome
	default:
		svc.mirror.requestRepair(f.directory, f.record)
	}
	return nil
}

// isLogReplicated reports whether a majority has the events of the leaving coordinator's unrecorded log.
func (h handover) isLogReplicated(ctx context.Context, log *mppb.FileName) bool {
	events, err := h.readEventSet(ctx, h.Leaving, log)
	if err != nil || len(events) == 0 {
		return err == nil
	}
	ctxtime.Sleep(ctx, 3*tailInterval) // for the newest events of a running job
	replicas := 0
	for _, p := range h.Staying {
		if theirs, _ := h.readEventSet(ctx, p, log); theirs.includes(events) {
			replicas++
		}
	}
	return replicas >= h.Quorum
}
