package coordinator

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/plain"
	"mp/internal/userinfo"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// This file implements the job and status RPCs of clusterService, the gRPC service for clients.

// maxSpecBytes limits the size of a job specification in the replicated state.
const maxSpecBytes = 64 << 10

// Submit appends a job to the queue. A retry with the same idempotency key (req.Key), or the same
// directory and specification, returns the same job. So does req.Continue, if an identical job
// still waits for the upload of its input files.
func (c *clusterService) Submit(ctx context.Context, req *mppb.SubmitRequest) (*mppb.Job, error) {
	loop := c.leading.Load()
	if loop == nil {
		return nil, c.notLeader()
	}
	req.Spec = plain.SanitizeJSON(req.Spec)
	switch {
	case len(req.Spec) > maxSpecBytes:
		return nil, status.Errorf(codes.InvalidArgument, "the job specification has %d bytes; the limit is %d", len(req.Spec), maxSpecBytes)
	case !json.Valid(req.Spec):
		return nil, status.Error(codes.InvalidArgument, "the job specification is not valid JSON")
	}
	if req.Directory != "" {
		if err := files.CheckElement(req.Directory); err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "the run directory must be a single path component: %v", err)
		}
	}
	inputs, err := c.Files.ValidateInputs(req)
	if err != nil {
		return nil, err
	}

	submit := &membership.Submit{
		Spec: req.Spec, Directory: req.Directory, Data: toDataset(req.Data), MinWorkers: req.MinWorkers, Key: req.Key,
		AutoShards: req.OpenShards, AutoOptions: req.Open, Inputs: inputs, IsLocal: c.cfg.Embedded,
		Sharing:  membership.Sharing{MaxWorkers: req.MaxWorkers, Priority: req.Priority, MixedDevices: req.MixedDevices},
		Identity: membership.Identity{Fingerprint: req.Fingerprint, Explicit: req.Explicit},
	}
	if c.cfg.Trust != nil { // the cluster uses certificates, which name the caller
		submit.By = client.DescribeCaller(ctx)
	}

	var existing *mppb.Job
	c.fsm.read(func(s *membership.State) {
		for _, j := range s.Jobs {
			if j.State.Ended() {
				continue
			}
			sameDirectory := req.Directory != "" && j.Directory == req.Directory
			continuesUpload := req.Continue && isInterruptedSubmission(j, submit)
			if (sameDirectory || continuesUpload) && sameJSON(j.Spec, req.Spec) {
				existing = fromJob(s, j)
			}
		}
	})
	if existing != nil {
		return existing, nil
	}

	result, err := loop.submit(ctx, submit)
	if err := rpc.ProposalError(result, err, c.notLeader); err != nil {
		return nil, err
	}
	return c.Job(result.Job)
}

// submit proposes a job with a new unique ID and, unless it names one, a new run directory.
func (loop *leaderLoop) submit(ctx context.Context, s *membership.Submit) (membership.Result, error) {
	var uid [16]byte
	rand.Read(uid[:]) // never fails
	s.RandomUID = hex.EncodeToString(uid[:])
	reserved := s.Directory == ""
	if reserved {
		s.Directory = loop.c.Files.ReserveRun(s.Spec)
	}
	result, err := loop.propose(ctx, membership.Command{Submit: s})
	created := len(result.Events) > 0
	if reserved && !created { // rejected, or the idempotency key of an earlier job
		_ = os.Remove(filepath.Join(loop.c.cfg.RunsDir, s.Directory)) // only if it is empty
	}
	return result, err
}

// isInterruptedSubmission reports whether j still waits for the upload of its input files, and
// matches the new submission s. The caller compares the specifications.
func isInterruptedSubmission(j *membership.Job, s *membership.Submit) bool {
	if len(j.MissingInputs()) == 0 {
		return false
	}
	sameOpenOptions := j.AutoShards == s.AutoShards && slices.Equal(j.AutoOptions, s.AutoOptions)
	sameScheduling := j.MinWorkers == s.MinWorkers && j.Sharing == s.Sharing
	sameDirectory := s.Directory == "" || j.Directory == s.Directory
	sameInputs := j.Data == s.Data && slices.EqualFunc(j.Inputs, s.Inputs, func(a, b membership.FileState) bool {
		return a.Path == b.Path && a.Size == b.Size && a.SHA256 == b.SHA256
	})
	return sameOpenOptions && sameScheduling && sameDirectory && sameInputs
}

func sameJSON(a, b []byte) bool {
	var x, y bytes.Buffer
	return json.Compact(&x, a) == nil && json.Compact(&y, b) == nil && bytes.Equal(x.Bytes(), y.Bytes())
}

// Job returns a job from this node's state, or a NotFound error. It needs no quorum, so a
// follower's result may be stale.
func (c *Coordinator) Job(id string) (job *mppb.Job, err error) {
	err = c.Files.WithJob(id, func(s *membership.State, j *membership.Job) { job = fromJob(s, j) })
	return job, err
}

// requireLeader returns a redirect error unless this node is the leader. A follower cannot detect
// that its state is stale.
func (c *Coordinator) requireLeader() error {
	if c.IsLeader() {
		return nil
	}
	return c.notLeader()
}

// queuePages is added to the number of the first job on a later page of those that are not archived.
const queuePages = 1 << 62

// Jobs lists one page of the jobs that are not archived, oldest first, and after those one of the archive.
func (c *clusterService) Jobs(_ context.Context, req *mppb.JobsRequest) (*mppb.JobsReply, error) {
	if err := c.requireLeader(); err != nil {
		return nil, err
	}
	if req.Page != 0 && req.Page/queuePages != 1 {
		return c.archivePage(req.Page), nil
	}

	reply := &mppb.JobsReply{}
	c.fsm.read(func(s *membership.State) {
		if len(s.Archive) > 0 {
			reply.NextPage = client.FirstArchivePage
		}
		size := 0
		for _, j := range s.Jobs {
			if j.Number() < req.Page%queuePages {
				continue
			}
			if size > mppb.MaxMessageBytes/2 {
				reply.NextPage = queuePages + j.Number()
				return
			}
			job := c.describeJob(s, j)
			reply.Jobs = append(reply.Jobs, job)
			size += proto.Size(job)
		}
	})
	return reply, nil
}

// Jobs returns the jobs that have not been moved to the archive of old jobs, in submission order. A
// follower's result may be stale.
func (c *Coordinator) Jobs() []*mppb.Job {
	var all []*mppb.Job
	c.fsm.read(func(s *membership.State) {
		for _, j := range s.Jobs {
			all = append(all, fromJob(s, j))
		}
	})
	return all
}

// Show returns a job with its ledger, checkpoints, latest events and workers, including those on
// standby.
func (c *clusterService) Show(ctx context.Context, name *mppb.JobName) (*mppb.JobDetail, error) {
	if err := c.requireLeader(); err != nil {
		return nil, err
	}
	detail := &mppb.JobDetail{}
	describe := func(s *membership.State, j *membership.Job) {
		detail.Job = c.describeJob(s, j)
		detail.Ledger = fromLedger(j)
		detail.Checkpoints = fromCheckpoints(j)
		for _, e := range s.LastEvents(j.ID) {
			detail.Events = append(detail.Events, fromEvent(e))
		}
	}
	err := c.withLeaderState(ctx, func(s *membership.State, workerInfo func(uint64) membership.WorkerInfo) {
		j := s.Job(name.Id)
		if j == nil {
			return
		}
		describe(s, j)
		for _, id := range detail.Job.WorkerIds {
			if w := s.Worker(id); w != nil {
				detail.Workers = append(detail.Workers, fromWorker(s, w, workerInfo(id)))
			}
		}
		for _, w := range s.Workers {
			if info := workerInfo(w.ID); info.StandbyOf == j.ID && detail.Job.View != 0 {
				detail.Workers = append(detail.Workers, fromWorker(s, w, info))
			}
		}
	})
	if err == nil && detail.Job == nil { // outside the leader loop, which must not block on disk I/O
		err = c.Files.WithJob(name.Id, describe)
	}
	return detail, err
}

// Workers lists the workers that are members of the cluster.
func (c *clusterService) Workers(ctx context.Context, _ *mppb.WorkersRequest) (*mppb.WorkersReply, error) {
	if err := c.requireLeader(); err != nil {
		return nil, err
	}
	reply := &mppb.WorkersReply{FailAfterMs: milliseconds(c.timeouts.FailAfter)}
	err := c.withLeaderState(ctx, func(s *membership.State, workerInfo func(uint64) membership.WorkerInfo) {
		for _, w := range s.Workers {
			reply.Workers = append(reply.Workers, fromWorker(s, w, workerInfo(w.ID)))
		}
	})
	return reply, err
}

// withLeaderState calls fn in the leader loop with the state and a function that returns a worker's
// unreplicated status, which the loop's scheduler (decider) keeps. On other nodes it returns a
// redirect error.
func (c *Coordinator) withLeaderState(ctx context.Context, fn func(*membership.State, func(uint64) membership.WorkerInfo)) error {
	loop := c.leading.Load()
	if loop == nil {
		return c.notLeader()
	}
	err := loop.call(ctx, func() {
		c.fsm.read(func(s *membership.State) {
			fn(s, func(worker uint64) membership.WorkerInfo { return loop.decider.WorkerInfo(s, worker) })
		})
	})
	if err != nil {
		return rpc.ProposalError(membership.Result{}, err, c.notLeader)
	}
	return nil
}

// Steer pauses, resumes, drains, cancels or removes a job. It returns the updated job or, after a
// removal, its last state.
func (c *clusterService) Steer(ctx context.Context, req *mppb.SteerRequest) (*mppb.Job, error) {
	loop := c.leading.Load()
	if loop == nil {
		return nil, c.notLeader()
	}
	if req.Verb == mppb.SteerRequest_CHECK_COPY {
		return c.checkCopy(ctx, req.Id)
	}
	actions := map[mppb.SteerRequest_Verb]membership.JobAction{
		mppb.SteerRequest_PAUSE: membership.Pause, mppb.SteerRequest_RESUME: membership.Resume,
		mppb.SteerRequest_DRAIN: membership.Drain, mppb.SteerRequest_CANCEL: membership.Cancel, mppb.SteerRequest_REMOVE: membership.Remove,
	}
	action, ok := actions[req.Verb]
	if !ok {
		return nil, status.Errorf(codes.InvalidArgument, "unknown job action %s", req.Verb)
	}
	before, _ := c.Job(req.Id) // the command itself reports an unknown job
	if action == membership.Remove {
		if err := c.awaitRemovable(ctx, req.Id); err != nil {
			return nil, err
		}
	}
	result, err := loop.proposeInLoop(ctx, membership.Command{ControlJob: &membership.ControlJob{Job: req.Id, Action: action, By: requester(ctx, req.By)}})
	if err := rpc.ProposalError(result, err, c.notLeader); err != nil {
		return nil, err
	}
	if action == membership.Remove {
		return before, nil
	}
	return c.Job(req.Id)
}

// requester returns the name to record for a request: by if it is set and the caller is a
// coordinator or has no role, otherwise the caller's own name.
func requester(ctx context.Context, by string) string {
	role := client.CallerFromContext(ctx).Role
	mayNameOthers := role == "" || role == trust.Coordinator
	if by != "" && mayNameOthers {
		return by
	}
	return client.DescribeCaller(ctx)
}

// Status returns the leader's ID, the coordinators' addresses, the NATS URL and the raft index. A
// follower serves it only if req.Own asks for that node's own status.
func (c *clusterService) Status(ctx context.Context, req *mppb.StatusRequest) (*mppb.ClusterStatus, error) {
	if !req.Own {
		if err := c.requireLeader(); err != nil {
			return nil, err
		}
	}
	id, _ := c.Leader()
	reply := &mppb.ClusterStatus{Leader: id, NatsUrl: c.NATSURL()}
	if role := client.CallerFromContext(ctx).Role; role == trust.Client || role == trust.Viewer {
		reply.NatsUrl = userinfo.RemoveFromList(reply.NatsUrl) // the password would allow publishing
	}
	for _, p := range c.peers() {
		reply.Nodes = append(reply.Nodes, p.Address)
	}
	c.fsm.read(func(s *membership.State) { reply.RaftIndex = s.Index })
	return reply, nil
}

// maxEventBatch limits how long a reader holds the state lock.
const maxEventBatch = 256

// Events streams the cluster's events in raft order. Any node serves it, so a client can resume at
// another node from the next sequence number.
func (c *clusterService) Events(req *mppb.EventsRequest, stream mppb.Cluster_EventsServer) error {
	next := max(req.From, 1)
	for {
		changed := c.fsm.nextChange()
		var batch []*mppb.Event
		more := false
		c.fsm.read(func(s *membership.State) {
			if len(s.Events) == 0 {
				return
			}
			next = max(next, s.Events[0].Sequence) // older events have been discarded
			for i := next - s.Events[0].Sequence; i < uint64(len(s.Events)); i++ {
				more = len(batch) == maxEventBatch
				if more {
					return
				}
				next++
				if e := s.Events[i]; req.Job == "" || req.Job == e.Job {
					batch = append(batch, fromEvent(e))
				}
			}
		})
		for _, e := range batch {
			if err := stream.Send(e); err != nil {
				return err
			}
		}
		switch {
		case more:
			continue
		case !req.Follow:
			return nil
		}
		select {
		case <-changed:
		case <-stream.Context().Done():
			return stream.Context().Err()
		case <-c.stopping:
			return c.notLeader()
		}
	}
}
