package localcluster

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"

	"mp/coordinator/server"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
)

// submit submits the job, or resumes it if the coordinator has it from an earlier invocation. It
// cancels other active jobs; Steer is the RPC for both actions. It sets t.jobID, and records the
// job as the owner of the run directory.
func (t *Trainer) submit(ctx context.Context) error {
	text, err := json.Marshal(t.Spec)
	if err != nil {
		return fmt.Errorf("write job as JSON: %w", err)
	}

	name := filepath.Base(t.Directory)
	var submitted *mppb.Job
	err = client.CallLeader(ctx, t.client, func(ctx context.Context, c mppb.ClusterClient) error {
		known, err := client.ListCurrentJobs(ctx, c)
		if err != nil {
			return err
		}
		for _, j := range slices.Backward(known) {
			// A different name means that the directory was renamed or copied after a crash. That
			// job would save to the old path.
			sameData := j.Data.GetTrainSha256() == t.Data.GetTrainSha256() && j.Data.GetValSha256() == t.Data.GetValSha256()
			same := j.Directory == name && sameData && j.MixedDevices == t.MixedDevices && sameJob(j.Spec, t.Spec)
			switch {
			case same && j.State == mppb.Job_DONE, same && client.IsActive(j.State):
				submitted = j
				if j.State == mppb.Job_PAUSED || j.State == mppb.Job_DRAINING {
					_, err = c.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_RESUME})
				}
				return err
			case client.IsActive(j.State): // changed options or name: a new job resumes from the last checkpoint
				if _, err := c.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_CANCEL}); err != nil {
					return err
				}
			}
		}
		submitted, err = c.Submit(ctx, &mppb.SubmitRequest{Spec: text, Directory: name, Data: t.Data, Fingerprint: t.Fingerprint, MixedDevices: t.MixedDevices})
		return err
	})

	t.jobID = submitted.GetId()
	if err != nil {
		return err
	}
	return t.runDir.setOwner(server.RunInfoOf(submitted))
}

// sameJob reports whether the JSON spec of a stored job equals s, ignoring the initial weights and
// which options are explicit.
func sameJob(stored []byte, s job.Spec) bool {
	var k job.Spec
	if json.Unmarshal(stored, &k) != nil {
		return false
	}
	if s.Init != "" && k.Init != s.Init { // the run starts over, from its own copy of the weights
		return false
	}

	k.Resume = ""
	s.Resume = ""
	k.ExplicitOptions = ""
	s.ExplicitOptions = ""
	// --init is not repeated on resume.
	k.Init = ""
	s.Init = ""
	k.InitPartial = false
	s.InitPartial = false

	if k.RecordedShardChanges().Extends(s.RecordedShardChanges()) { // a crash kept the last change out of job.yaml
		s.ShardChanges = k.ShardChanges
	}
	return k == s
}
