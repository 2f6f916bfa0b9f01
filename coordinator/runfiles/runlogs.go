package runfiles

import (
	"context"
	"encoding/json"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/metrics"
)

// While a run's logs (events.jsonl and metrics.jsonl) grow, every node follows the logs of its peers and appends the
// events that it lacks. Soon after the job ends, the leader records its logs in the replicated state like any other
// file; see recordFinishedRuns.

// tailInterval is how often a log is checked for new lines.
const tailInterval = 100 * time.Millisecond

func isLog(p string) bool { return slices.Contains(rundir.LogFiles(), p) }

// HasGrowingLogs reports whether a job has started and its logs are not recorded yet, so that they
// are replicated line by line.
func HasGrowingLogs(j *membership.Job) bool {
	hasStarted := j.Started != 0 || j.State.Ended()
	return hasStarted && !slices.ContainsFunc(j.Files, func(f membership.FileState) bool { return f.Path == rundir.EventsFile })
}

// OpenLogs lists the jobs whose logs may still grow. It is empty while the raft log is reapplied at
// startup, when removed jobs reappear temporarily.
//
// Only the leader lists a job that never started, whose events are all in the replicated state. Otherwise the
// streams for a cancelled grid could keep the nodes too busy to elect a leader, without which they never end.
func (svc *Service) OpenLogs() (jobs []string) {
	if svc.isReplaying() {
		return nil
	}
	node := svc.node.Status()
	svc.node.ReadState(func(s *membership.State) {
		for _, j := range s.Jobs {
			isNeededHere := j.Started != 0 || node.IsLeader
			if isNeededHere && HasGrowingLogs(j) {
				jobs = append(jobs, j.ID)
			}
		}
	})
	return jobs
}

// FollowLog streams the events in this node's logs of a job, from the first one on, until the
// caller disconnects or stopping is closed. Sample images are sent inline, as workers send them.
func (svc *Service) FollowLog(name *mppb.JobName, stream mppb.Cluster_FollowLogServer, stopping <-chan struct{}) error {
	f, err := svc.findFile(name.Id, rundir.EventsFile) // only for the job's directory
	for tail := (metrics.Tail{Dir: filepath.Join(svc.cfg.RunsDir, f.directory)}); err == nil; {
		err = tail.Read(func(e metrics.Event) error {
			if e.SampleImage != nil {
				if png, _, err := svc.files.Open(f.directory, e.SampleImage.File); err == nil {
					e.SampleImage.PNG, _ = io.ReadAll(io.LimitReader(png, metrics.MaxSampleImageBytes)) // send the event even if its image is unreadable
					png.Close()
				}
			}
			text, err := json.Marshal(e)
			if err != nil || len(text) > mppb.MaxMessageBytes/2 { // skip it: a coordinator cannot have written such an event
				return nil
			}
			return stream.Send(&mppb.Chunk{Data: text})
		})
		select {
		case <-time.After(tailInterval):
		case <-stream.Context().Done():
			return stream.Context().Err()
		case <-stopping:
			return nil
		}
	}
	return err
}

// FollowPeers calls emit with the events in the peers' logs of a job until ctx is done. Calls are
// concurrent, and events often repeat.
func (svc *Service) FollowPeers(ctx context.Context, job string, emit func(metrics.Event)) {
	var all sync.WaitGroup
	defer all.Wait()
	var following sync.Map
	for ctx.Err() == nil {
		for _, p := range svc.otherPeers() {
			if _, busy := following.LoadOrStore(p, true); !busy {
				all.Go(func() {
					defer following.Delete(p)
					svc.followPeer(ctx, p, job, emit)
				})
			}
		}
		select {
		case <-time.After(5 * tailInterval):
		case <-ctx.Done():
		}
	}
}

// followPeer streams one peer's log to emit. It returns when the peer is down, lacks the job, or
// runs a version without FollowLog.
func (svc *Service) followPeer(ctx context.Context, p rpc.Peer, job string, emit func(metrics.Event)) {
	conn, err := svc.cfg.Conns.Connect(p)
	if err != nil {
		return
	}
	stream, err := mppb.NewClusterClient(conn).FollowLog(ctx, &mppb.JobName{Id: job})
	for err == nil {
		var chunk *mppb.Chunk
		var e metrics.Event
		if chunk, err = stream.Recv(); err == nil && json.Unmarshal(chunk.Data, &e) == nil {
			emit(e)
		}
	}
}
