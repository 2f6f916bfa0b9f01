package coordinator

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/plain"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// maxSpecBytes bounds what a job may bring into the replicated state.
const maxSpecBytes = 64 << 10

// Submit appends a job to the queue. Asked again with the same key, or the same directory and specification, it answers with
// the same job: whoever lost the answer may ask again.
func (c *cluster) Submit(ctx context.Context, req *mppb.SubmitRequest) (*mppb.Job, error) {
	r := c.leading.Load()
	if r == nil {
		return nil, c.notLeader()
	}
	req.Spec = plain.JSON(req.Spec)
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
	inputs, err := c.inputsOf(req)
	if err != nil {
		return nil, err
	}
	submit := &membership.Submit{Spec: req.Spec, Directory: req.Directory, Data: toDataset(req.Data), MinWorkers: req.MinWorkers, Key: req.Key, OpenShards: req.OpenShards, Open: req.Open, Inputs: inputs,
		Sharing:  membership.Sharing{MaxWorkers: req.MaxWorkers, Priority: req.Priority, MixedDevices: req.MixedDevices},
		Identity: membership.Identity{Fingerprint: req.Fingerprint, Explicit: req.Explicit}}
	if (submit.Sharing != membership.Sharing{} || submit.Data.ExtraSHA256 != "") && !c.awaitLevel(ctx, membership.ConcurrentLevel) {
		return nil, status.Error(codes.FailedPrecondition, "--max-workers, --priority, --mixed-devices and --extra-data need this version on every coordinator; "+
			"one runs an older version or has been down since the upgrade")
	}
	if c.cfg.Trust != nil {
		submit.By = client.Who(ctx)
	}
	var same *mppb.Job
	c.fsm.read(func(s *membership.State) {
		for _, j := range s.Jobs {
			switch {
			case j.State.Ended() || !sameJSON(j.Spec, req.Spec):
			case req.Directory != "" && j.Directory == req.Directory, req.Continue && waitsFor(j, submit):
				same = fromJob(s, j)
			}
		}
	})
	if same != nil {
		return same, nil
	}
	result, err := r.submit(ctx, submit)
	if err := c.grpcError(result, err); err != nil {
		return nil, err
	}
	return c.Job(result.Job)
}

// submit proposes a job with a new unique ID and, unless it names one, a new run directory.
func (r *leaderLoop) submit(ctx context.Context, s *membership.Submit) (membership.Result, error) {
	var uid [16]byte
	rand.Read(uid[:]) // which never fails
	s.RandomUID = hex.EncodeToString(uid[:])
	reserved := s.Directory == ""
	if reserved {
		s.Directory = r.c.reserveRun(s.Spec)
	}
	result, err := r.propose(ctx, membership.Command{Submit: s})
	if created := len(result.Events) > 0; reserved && !created { // rejected, or the key of an earlier job
		_ = os.Remove(filepath.Join(r.c.cfg.RunsDir, s.Directory)) // only if it is empty
	}
	return result, err
}

func sameJSON(a, b []byte) bool {
	var x, y bytes.Buffer
	return json.Compact(&x, a) == nil && json.Compact(&y, b) == nil && bytes.Equal(x.Bytes(), y.Bytes())
}

// Job is what this node knows of a job, a NotFound if nothing. A node that does not lead may be behind, and answers also when
// no other coordinator does.
func (c *Coordinator) Job(id string) (job *mppb.Job, err error) {
	err = c.lookUp(id, func(s *membership.State, j *membership.Job) { job = fromJob(s, j) })
	return job, err
}

// elsewhere is the error that sends a client to the leader: another node's state may be old, and would not say so.
func (c *Coordinator) elsewhere() error {
	if c.Leads() {
		return nil
	}
	return c.notLeader()
}

func (c *cluster) Jobs(_ context.Context, req *mppb.JobsRequest) (*mppb.JobsReply, error) {
	if err := c.elsewhere(); err != nil {
		return nil, err
	}
	if req.Page != 0 {
		return c.archivePage(req.Page), nil
	}
	reply := &mppb.JobsReply{Jobs: c.Coordinator.Jobs()}
	c.fsm.read(func(s *membership.State) {
		if len(s.Archive) > 0 {
			reply.NextPage = math.MaxUint64
		}
	})
	return reply, nil
}

// Jobs are those that this node knows and has not archived, in the order in which they came. A node that does not lead may be behind.
func (c *Coordinator) Jobs() []*mppb.Job {
	var all []*mppb.Job
	c.fsm.read(func(s *membership.State) {
		for _, j := range s.Jobs {
			all = append(all, fromJob(s, j))
		}
	})
	return all
}

func (c *cluster) Show(ctx context.Context, name *mppb.JobName) (*mppb.JobDetail, error) {
	if err := c.elsewhere(); err != nil {
		return nil, err
	}
	detail := &mppb.JobDetail{}
	describe := func(s *membership.State, j *membership.Job) {
		detail.Job, detail.Ledger, detail.Checkpoints = fromJob(s, j), fromLedger(j), fromCheckpoints(j)
		for _, e := range s.LastEvents(j.ID) {
			detail.Events = append(detail.Events, fromEvent(e))
		}
	}
	err := c.withSeen(ctx, func(s *membership.State, seen func(uint64) membership.Seen) {
		j := s.Job(name.Id)
		if j == nil {
			return
		}
		describe(s, j)
		for _, id := range detail.Job.WorkerIds {
			if w := s.Worker(id); w != nil {
				detail.Workers = append(detail.Workers, fromWorker(s, w, seen(id)))
			}
		}
		for _, w := range s.Workers {
			if known := seen(w.ID); known.StandbyOf == j.ID && detail.Job.View != 0 {
				detail.Workers = append(detail.Workers, fromWorker(s, w, known))
			}
		}
	})
	if err == nil && detail.Job == nil { // outside the leader loop, which must not wait for a disk
		err = c.lookUp(name.Id, describe)
	}
	return detail, err
}

// Workers are those who are in.
func (c *cluster) Workers(ctx context.Context, _ *mppb.WorkersRequest) (*mppb.WorkersReply, error) {
	if err := c.elsewhere(); err != nil {
		return nil, err
	}
	reply := &mppb.WorkersReply{FailAfterMs: milliseconds(c.times.FailAfter)}
	err := c.withSeen(ctx, func(s *membership.State, seen func(uint64) membership.Seen) {
		for _, w := range s.Workers {
			reply.Workers = append(reply.Workers, fromWorker(s, w, seen(w.ID)))
		}
	})
	return reply, err
}

// withSeen calls look with the state and with what the leader's loop knows of a worker.
func (c *Coordinator) withSeen(ctx context.Context, look func(*membership.State, func(uint64) membership.Seen)) error {
	r := c.leading.Load()
	if r == nil {
		return c.notLeader()
	}
	err := r.ask(ctx, func() {
		c.fsm.read(func(s *membership.State) {
			look(s, func(worker uint64) membership.Seen { return r.decider.Seen(s, worker) })
		})
	})
	if err != nil {
		return c.grpcError(membership.Result{}, err)
	}
	return nil
}

func (c *cluster) Steer(ctx context.Context, req *mppb.SteerRequest) (*mppb.Job, error) {
	r := c.leading.Load()
	if r == nil {
		return nil, c.notLeader()
	}
	verbs := map[mppb.SteerRequest_Verb]membership.Verb{
		mppb.SteerRequest_PAUSE: membership.Pause, mppb.SteerRequest_RESUME: membership.Resume,
		mppb.SteerRequest_DRAIN: membership.Drain, mppb.SteerRequest_CANCEL: membership.Cancel, mppb.SteerRequest_REMOVE: membership.Remove,
	}
	verb, ok := verbs[req.Verb]
	if !ok {
		return nil, status.Errorf(codes.InvalidArgument, "unknown job action %s", req.Verb)
	}
	was, _ := c.Job(req.Id) // that there is none, the command says
	result, err := r.request(ctx, membership.Command{Steer: &membership.Steer{Job: req.Id, Verb: verb, By: asker(ctx, req.By)}})
	if err := c.grpcError(result, err); err != nil {
		return nil, err
	}
	if verb == membership.Remove {
		return was, nil
	}
	return c.Job(req.Id)
}

// asker is who asks for something: whom a coordinator says that it asks for, or whoever makes the call.
func asker(ctx context.Context, by string) string {
	if role := client.CallerOf(ctx).Role; by != "" && (role == "" || role == trust.Coordinator) {
		return by
	}
	return client.Who(ctx)
}

func (c *cluster) Status(ctx context.Context, req *mppb.StatusRequest) (*mppb.ClusterStatus, error) {
	if !req.Own {
		if err := c.elsewhere(); err != nil {
			return nil, err
		}
	}
	id, _ := c.Leader()
	reply := &mppb.ClusterStatus{Leader: id, NatsUrl: c.NATSURL()}
	if role := client.CallerOf(ctx).Role; role == trust.Client || role == trust.Viewer {
		reply.NatsUrl = withoutPassword(reply.NatsUrl) // with it they could write
	}
	for _, p := range c.peers() {
		reply.Nodes = append(reply.Nodes, p.Address)
	}
	c.fsm.read(func(s *membership.State) { reply.RaftIndex = s.Index })
	return reply, nil
}

// withoutPassword is a URL, or a list of them with commas, without what stands before an @.
func withoutPassword(list string) string {
	var all []string
	for one := range strings.SplitSeq(list, ",") {
		u, err := url.Parse(strings.TrimSpace(one))
		if err != nil {
			continue // nothing of it is safe to tell
		}
		u.User = nil
		all = append(all, u.String())
	}
	return strings.Join(all, ",")
}

// eventsAtOnce bounds how long the state is locked for a reader.
const eventsAtOnce = 256

// Events is answered by any node, in raft's order; a client that lost its node goes on at another, from the next number on.
func (c *cluster) Events(req *mppb.EventsRequest, stream mppb.Cluster_EventsServer) error {
	next := max(req.From, 1)
	for {
		changed := c.fsm.wait()
		var batch []*mppb.Event
		more := false
		c.fsm.read(func(s *membership.State) {
			if len(s.Events) == 0 {
				return
			}
			next = max(next, s.Events[0].Sequence) // older ones are forgotten
			for i := next - s.Events[0].Sequence; i < uint64(len(s.Events)); i++ {
				if more = len(batch) == eventsAtOnce; more {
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
