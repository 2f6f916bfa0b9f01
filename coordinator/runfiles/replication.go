package runfiles

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/protocol/mppb"
)

// The leader tracks file replication concurrently with its event loop. It records in the replicated state which peers
// have which files. It also records the remaining files in the directory of a finished job, so that a run can be
// fetched from any node. The copying is done elsewhere. Each node's mirror fetches the recorded files that the node
// lacks, and remembers which ones it has. A run's logs (events.jsonl and metrics.jsonl) are recorded only after the
// job has ended. Until then, the nodes stream new lines to each other; see runlogs.go.

// TrackFileReplicas records replicas and the files of finished jobs until ctx is done. The leader runs it.
func (svc *Service) TrackFileReplicas(ctx context.Context) {
	scans := map[string]scanTimes{}   // by finished job
	retryAt := map[string]time.Time{} // earliest retry, by unreachable peer
	received := map[string]uint64{}   // bytes received so far, by transfer in progress
	tick := time.NewTicker(max(svc.cfg.Timeouts.Heartbeat, 20*time.Millisecond))
	defer tick.Stop()
	for {
		svc.recordOwnReplicas(ctx)
		svc.pollReplicas(ctx, retryAt, received)
		svc.recordFinishedRuns(ctx, scans)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// maxReplicaQueries limits the queries to one peer per round.
const maxReplicaQueries = 64

// listUnrecordedReplicas returns the files that a node should have but is not recorded to have, newest job first.
func (svc *Service) listUnrecordedReplicas(node string) (unrecorded []missingFile) {
	svc.node.ReadState(func(s *membership.State) {
		for _, j := range slices.Backward(s.Jobs) {
			for _, f := range j.Files {
				if wasOmitted(f) && !svc.mirror.replicaOf(j.Directory, f).intact { // it may never return, and must not use up the queries
					continue
				}
				if !slices.Contains(f.Nodes, node) && shouldReplicate(j, f) && len(unrecorded) < maxReplicaQueries {
					unrecorded = append(unrecorded, missingFile{job: j.ID, directory: j.Directory, file: f})
				}
			}
		}
	})
	return unrecorded
}

// recordOwnReplicas records the files that this node fetched too late for the previous leader to record them.
// A checkpoint may need them for its majority.
func (svc *Service) recordOwnReplicas(ctx context.Context) {
	for _, w := range svc.listUnrecordedReplicas(svc.cfg.ID) {
		if !svc.mirror.has(w.directory, w.file) {
			continue
		}
		lockCtx, cancel := context.WithTimeout(ctx, svc.cfg.Timeouts.Heartbeat) // a long fetch must not delay pollReplicas
		err := svc.mirror.withLock(lockCtx, w.file.Path, func() error {
			if now, err := svc.findFile(w.job, w.file.Path); err == nil && now.record.SHA256 == w.file.SHA256 {
				svc.recordReplica(ctx, w.job, svc.cfg.ID, w.file)
			}
			return nil
		})
		cancel()
		if err != nil {
			return
		}
	}
}

// pollReplicas asks each peer about its unrecorded replicas, and records the complete ones.
// After a failed query it skips the peer until the
// time that it sets in retryAt. For incomplete files it keeps the peer's byte count in received,
// and reports any increase as progress, so that an upload that waits for replicas does not time
// out.
func (svc *Service) pollReplicas(ctx context.Context, retryAt map[string]time.Time, received map[string]uint64) {
	for _, p := range svc.node.Peers() {
		if p.ID == svc.cfg.ID || time.Now().Before(retryAt[p.ID]) {
			continue
		}
		queries := svc.listUnrecordedReplicas(p.ID)
		if len(queries) == 0 {
			continue
		}
		conn, err := svc.cfg.Conns.Connect(p)
		if err != nil {
			continue
		}
		control := mppb.NewControlClient(conn)
		for _, w := range queries {
			start := time.Now()
			callCtx, cancel := context.WithTimeout(ctx, svc.cfg.Timeouts.FailAfter)
			state, err := control.HasFile(callCtx, &mppb.FileName{Job: w.job, Path: w.file.Path})
			cancel()
			if err != nil {
				// Back off by the time that the call took. A peer that fails at once may be
				// starting, and a checkpoint may be waiting for it; a peer that times out slows
				// every round.
				retryAt[p.ID] = time.Now().Add(time.Since(start) + svc.cfg.Timeouts.Heartbeat)
				break
			}
			key := p.ID + "/" + w.directory + "/" + w.file.Path
			if state.Whole && state.Sha256 == w.file.SHA256 {
				delete(received, key)
				svc.recordReplica(ctx, w.job, p.ID, w.file)
			} else if state.Have > received[key] {
				received[key] = state.Have
				svc.transfers.noteProgress(w.file.Size)
			}
		}
	}
}

// recordReplica records in the replicated state that a node has a file. A failure is only logged.
func (svc *Service) recordReplica(ctx context.Context, job, node string, f membership.FileState) {
	f.Nodes = nil
	result, err := svc.node.Propose(ctx, membership.Command{File: &membership.File{Job: job, Node: node, File: f}})
	if err != nil || result.Err != nil {
		svc.log.Debug("cannot record a file replica", "job", job, "path", f.Path, "error", err, "result", result.Err)
	}
}

// The writers of logs and TensorBoard files may finish shortly after their job, so its directory is
// scanned repeatedly for a minute.
const (
	scanDuration  = time.Minute
	scanInterval  = 2 * time.Second
	logSettleTime = 5 * time.Second // from the first scan until the logs are recorded, which ends the streaming of their lines
)

// scanTimes holds the times of the first and last scan of a job's directory.
type scanTimes struct{ first, last time.Time }

// recordFinishedRuns records new and changed files, other than checkpoints, in this node's
// directories of finished jobs. It scans each job once and, if the job ended recently or its logs
// are still unrecorded, again for up to scanDuration; scans keeps the times. It also deletes each
// scanned job's attack files, the temporary inputs and results of an attack job's parts.
func (svc *Service) recordFinishedRuns(ctx context.Context, scans map[string]scanTimes) {
	type ended struct {
		id, directory string
		files         map[string]membership.FileState
	}
	var jobs []ended
	now := time.Now()
	svc.node.ReadState(func(s *membership.State) {
		for _, j := range s.Jobs {
			times, scanned := scans[j.ID]
			endedRecently := now.Sub(time.Unix(0, j.Ended)) < scanDuration
			awaitsLogs := now.Sub(times.first) < scanDuration && HasGrowingLogs(j)
			mayChange := endedRecently || awaitsLogs
			rescanDue := mayChange && now.Sub(times.last) >= scanInterval
			scanDue := !scanned || rescanDue
			if !j.State.Ended() || !scanDue {
				continue
			}
			e := ended{j.ID, j.Directory, map[string]membership.FileState{}}
			for _, f := range j.Files {
				e.files[f.Path] = f
			}
			jobs = append(jobs, e)
		}
	})

	for _, j := range jobs {
		first := cmp.Or(scans[j.id].first, now)
		scans[j.id] = scanTimes{first, now}
		svc.RemoveAttackFiles(j.id)
		svc.removeAbandonedUploads(ctx, j.id, j.directory)
		if repair := svc.cfg.RepairRun; repair != nil && slices.Contains(svc.OpenLogs(), j.id) && repair(j.id) != nil {
			continue // a damaged file must not replace the other replicas
		}
		paths, err := svc.files.List(j.directory)
		if err != nil {
			svc.log.Debug("cannot list a run", "job", j.id, "error", err)
			continue
		}
		areLogsFinal := sync.OnceValue(func() bool {
			waited := now.Sub(first)
			if waited < logSettleTime {
				return false
			}
			return waited >= scanDuration/2 || svc.hasPeersEvents(ctx, j.id)
		})
		for _, p := range paths {
			if ctx.Err() != nil {
				return
			}
			old, recorded := j.files[p]
			// The state has no room for all sample images of a long job. ListFiles serves the others,
			// which each node received with the logs.
			overFileLimit := rundir.KindOf(p) == rundir.SampleImage && len(j.files) >= files.MaxFilesPerJob/2
			if !recorded && overFileLimit {
				continue
			}
			if !recorded && isAppendOnly(p) && !areLogsFinal() {
				continue
			}
			if files.IsInput(p) { // PutFile has recorded it
				continue
			}
			if recorded && !slices.Contains(old.Nodes, svc.cfg.ID) && !svc.mirror.has(j.directory, old) {
				continue // the recorded version is another node's, and this node will fetch it
			}
			size, sum, err := svc.files.Digest(j.directory, p)
			isUnchanged := recorded && sum == old.SHA256
			if err != nil || isUnchanged {
				continue
			}
			if recorded && !svc.mirror.isUpdate(ctx, j.id, j.directory, old) {
				continue
			}
			f := membership.FileState{Path: p, Size: uint64(size), SHA256: sum}
			j.files[p] = f
			// Under the mirror's lock, no fetch overwrites the file before this version is
			// recorded. markPresent tells the mirror that this node has it.
			svc.mirror.withLock(ctx, p, func() error {
				svc.mirror.markPresent(j.directory, f)
				svc.recordReplica(ctx, j.id, svc.cfg.ID, f)
				return nil
			})
		}
	}
}
