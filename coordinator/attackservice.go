package coordinator

import (
	"context"
	"encoding/json"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/plain"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// attackService implements the Attacks gRPC service, through which `mp attack` runs an attack job.
// Only the leader serves it: Coordinator.leading is its event loop (nil on other nodes), and the
// loop's decider schedules the parts.
type attackService struct {
	mppb.UnimplementedAttacksServer
	*Coordinator
}

// Attend submits an attack job, renews its lease or ends it. The job is cancelled if its client
// stops renewing the lease. The reply lists the parts to upload and the results to download. Attend
// also deletes the files of the parts whose results the client has downloaded.
func (c *attackService) Attend(ctx context.Context, req *mppb.AttendRequest) (*mppb.AttendReply, error) {
	loop := c.leading.Load()
	if loop == nil {
		return nil, c.notLeader()
	}
	if j, err := c.Job(req.Job); err == nil && req.JobUid != "" && req.JobUid != j.Uid {
		return nil, status.Errorf(codes.NotFound, "the attack job %s was lost with the coordinators' state; run the attack again", req.Job)
	}

	var command membership.Command
	switch end := membership.JobState(req.End.Name()); {
	case end.Ended():
		command.SetAttack = &membership.SetAttack{Job: req.Job, State: end, Reason: req.Reason, Done: req.Done}
	case req.Job == "":
		if !json.Valid(req.Spec) {
			return nil, status.Error(codes.InvalidArgument, "the job specification is not valid JSON")
		}
		command.Submit = &membership.Submit{Spec: plain.SanitizeJSON(req.Spec), Key: req.Key, Attack: &membership.Attack{Parts: req.Parts}}
		if c.cfg.Trust != nil { // the cluster uses certificates, which name the caller
			command.Submit.By = client.DescribeCaller(ctx)
		}
	}
	if command.Submit != nil || command.SetAttack != nil {
		var result membership.Result
		var err error
		if command.Submit != nil {
			result, err = loop.submit(ctx, command.Submit)
		} else {
			result, err = loop.propose(ctx, command)
		}
		if err := rpc.ProposalError(result, err, c.notLeader); err != nil {
			return nil, err
		}
		req.Job = result.Job
	}

	reply := &mppb.AttendReply{}
	var a membership.LeaseReply
	err := c.withLeaderState(ctx, func(s *membership.State, _ func(uint64) membership.WorkerInfo) {
		if j := s.Job(req.Job); j != nil && j.Attack != nil {
			reply.Job = fromJob(s, j)
			if !j.State.Ended() {
				a = loop.decider.RenewLease(loop.now(), j, req.Done, req.Have)
			}
		}
	})
	reply.Present = a.Present
	reply.Usable = a.Usable
	reply.Wanted = a.Wanted
	reply.Ready = a.Ready
	reply.Failures = a.Failures
	for _, part := range a.Downloaded {
		c.Files.RemoveAttackFiles(req.Job, mppb.AttackFile{Part: part}.Path())
		c.Files.RemoveAttackFiles(req.Job, mppb.AttackFile{Part: part, Result: true}.Path())
	}
	if err == nil && reply.Job == nil {
		err = status.Errorf(codes.NotFound, "the attack job %s was removed", req.Job)
	}
	return reply, err
}
