package sequences

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"mp/protocol/mppb"
	"mp/run/result"
)

// This file has the operations that change a job after its end.

// attack attacks a trained job on the cluster, and adds the new result to the model.
func (x *execution) attack(j modelJob) error {
	listed, err := x.listJobs()
	if err != nil || !isTrained(listed[j.id]) {
		return err
	}
	dir := x.attackedDir(j)
	if len(j.results) == 0 {
		if _, err := x.fetchStored(j, dir, diskFault{}); err != nil {
			return err
		}
	}

	eps := fmt.Sprintf("--eps=%d/255", len(j.results)+1) // a repetition would replace a result
	args := x.clientArgs("attack", dir, x.oracle.dataset(j.options.dataset), "--attack=fgsm", eps)
	if err := x.runWithRemedy(args...).expectSuccess(); err != nil {
		return err
	}

	stored := readResults(dir)
	if len(stored) != len(j.results)+1 {
		return fmt.Errorf("%s has the results %v, want one more than %v", dir, stored, j.results)
	}
	j.results = append(j.results, modelResult{id: stored[len(stored)-1].id, state: result.Current})
	x.jobs[j.submission.job] = j
	return nil
}

// attackedDir returns the user's copy of a job, which has the original files of its attacks.
func (x *execution) attackedDir(j modelJob) string { return x.path("attacked", j.id) }

type modelResult struct {
	id    string
	state result.State
}

// readResults returns a run's results, oldest first.
func readResults(dir string) (all []modelResult) {
	for _, r := range result.Read(dir, nil).List().Results {
		all = append(all, modelResult{id: r.ID, state: r.State})
	}
	return all
}

// withdraw withdraws a job's oldest current result.
func (x *execution) withdraw(j modelJob) error {
	i := slices.IndexFunc(j.results, func(r modelResult) bool { return r.state == result.Current })
	if i < 0 {
		return nil
	}
	j.results[i].state = result.Withdrawn
	return x.runWithRemedy(x.clientArgs("runs", "withdraw", j.id, j.results[i].id)...).expectSuccess()
}

// A filler is a job that exists only to move others to the archive. It needs GPUs, so the workers ignore it.
const (
	fillerPrefix = "filler-" // of its directory
	fillerSpec   = `{"shards": 4, "batch-size": 4, "epochs": 1}`
	fillerCount  = 100 // the ended jobs that a cluster does not archive
)

// archiveJobs ends so many jobs that all earlier ones are due for the archive.
func (c *cluster) archiveJobs() error {
	c.logf("# %d jobs are submitted and cancelled", fillerCount)
	for i := range fillerCount {
		name := fmt.Sprint(fillerPrefix, i)
		err := c.callLeader(func(ctx context.Context, conn grpc.ClientConnInterface) error {
			leader := mppb.NewClusterClient(conn)
			j, err := leader.Submit(ctx, &mppb.SubmitRequest{Spec: []byte(fillerSpec), Directory: name, Key: name, MixedDevices: true})
			if err == nil && j.State != mppb.Job_CANCELLED {
				_, err = leader.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_CANCEL})
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}
