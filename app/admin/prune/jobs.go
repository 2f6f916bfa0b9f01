package prune

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/shell"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/job"
)

// JobOptions select finished jobs of a cluster.
type JobOptions struct {
	Cluster   client.Target // the coordinators' addresses, the credentials and a timeout (Wait)
	IDs       []string
	OlderThan time.Duration // also select the jobs that ended at least this long ago; 0: none
	Delete    bool          // false: a dry run

	OnUserFiles func(directory string, files []string) // reports what stays of a run, before anything is deleted
	// OnUndelivered reports a job whose delivery outside the cluster is failing. It is kept unless IDs names it.
	OnUndelivered func(j Job, isKept bool)
}

// Job is a job that was removed, or would be.
type Job struct {
	ID        string    `json:"id"`
	State     string    `json:"state"`
	Directory string    `json:"directory"`
	Bytes     int64     `json:"bytes"` // of its recorded files, on each coordinator
	Ended     time.Time `json:"ended"`
	UserFiles []string  `json:"user_files,omitempty"` // entries of the run that are kept, on the coordinator that answered

	Deliveries []server.DeliveryInfo `json:"deliveries,omitempty"` // the failing ones, which a removal abandons
}

// Jobs removes the selected finished jobs and their run directories on every coordinator, and
// returns the jobs. Without o.Delete it only returns them.
func Jobs(ctx context.Context, o JobOptions) ([]Job, error) {
	selectsNothing := o.OlderThan == 0 && len(o.IDs) == 0
	if o.OlderThan < 0 || selectsNothing {
		return nil, fmt.Errorf("%w: specify the job IDs to remove, or --older-than with a duration such as 720h", job.ErrConfig)
	}
	leader, err := o.Cluster.Client(ctx)
	if err != nil {
		return nil, err
	}
	defer leader.Close()

	callLeader := func(call func(context.Context, mppb.ClusterClient) error) error {
		ctx, cancel := context.WithTimeout(ctx, o.Cluster.Wait)
		defer cancel()
		return client.CallLeader(ctx, leader, call)
	}

	checkCopy := func(j *mppb.Job) error {
		return callLeader(func(ctx context.Context, c mppb.ClusterClient) error { return updateDeliveries(ctx, c, j) })
	}

	var selected []Job
	all, err := o.Cluster.Jobs(ctx, leader)
	if err == nil {
		selected, err = o.selectJobs(all, checkCopy)
	}
	for i := 0; err == nil && i < len(selected); i++ {
		err = callLeader(selected[i].inspectFiles)
	}
	if err != nil {
		return nil, fmt.Errorf("remove jobs: %w", err)
	}

	for _, j := range selected {
		o.OnUserFiles(j.Directory, j.UserFiles)
	}
	if !o.Delete {
		return selected, nil
	}

	for i, j := range selected {
		if err := callLeader(j.remove); err != nil {
			return nil, fmt.Errorf("removed only %d of %d jobs: %w", i, len(selected), err)
		}
	}
	return selected, nil
}

// selectJobs selects the jobs to remove. It fails if a named one is unknown or active. checkCopy updates a job's deliveries.
func (o JobOptions) selectJobs(all []*mppb.Job, checkCopy func(*mppb.Job) error) ([]Job, error) {
	for _, id := range o.IDs {
		switch i := slices.IndexFunc(all, func(j *mppb.Job) bool { return j.Id == id }); {
		case i < 0:
			return nil, fmt.Errorf("%w: job %q not found: list jobs with `mp jobs`", job.ErrConfig, id)
		case client.IsActive(all[i].State):
			return nil, fmt.Errorf("%w: %s is still active: cancel it first with `%s`", job.ErrConfig, id, shell.Command("mp jobs cancel {}", id))
		}
	}

	selected := []Job{}
	for _, j := range all {
		r := Job{ID: j.Id, State: client.FormatState(j), Directory: j.Directory, Ended: time.Unix(0, j.Ended)}
		expired := o.OlderThan > 0 && !client.IsActive(j.State) && time.Since(r.Ended) > o.OlderThan
		isNamed := slices.Contains(o.IDs, j.Id)
		if !expired && !isNamed {
			continue
		}

		if err := checkCopy(j); err != nil {
			return nil, fmt.Errorf("check the copy of %s: %w", j.Id, err)
		}
		r.Deliveries = slices.DeleteFunc(server.ListDeliveries(j), func(d server.DeliveryInfo) bool {
			return d.Error == "" || d.Target == string(membership.TargetReplicas)
		})
		isUndelivered := len(r.Deliveries) > 0
		if isUndelivered {
			o.OnUndelivered(r, !isNamed)
		}
		if isNamed || !isUndelivered {
			selected = append(selected, r)
		}
	}
	return selected, nil
}

// updateDeliveries asks the leader to look for the job's copy in --checkpoints, and updates j.Deliveries.
func updateDeliveries(ctx context.Context, c mppb.ClusterClient, j *mppb.Job) error {
	checked, err := c.Steer(ctx, &mppb.SteerRequest{Id: j.Id, Verb: mppb.SteerRequest_CHECK_COPY})
	switch status.Code(err) {
	case codes.OK:
		j.Deliveries = checked.Deliveries
	case codes.PermissionDenied: // a viewer, who can only preview
		return nil
	}
	return err
}

// inspectFiles adds the size of the job's files to j.Bytes, and sets j.UserFiles.
func (j *Job) inspectFiles(ctx context.Context, c mppb.ClusterClient) error {
	files, err := c.ListFiles(ctx, &mppb.JobName{Id: j.ID})
	if status.Code(err) == codes.FailedPrecondition { // its run directory was deleted manually
		return nil
	}
	j.UserFiles = files.GetUserFiles()
	for _, f := range files.GetFiles() {
		j.Bytes += int64(f.Size)
	}
	return err
}

// remove asks the leader to remove the job and its run directory, through Steer, the RPC for
// actions on a job. A job that is already gone is not an error.
func (j Job) remove(ctx context.Context, c mppb.ClusterClient) error {
	_, err := c.Steer(ctx, &mppb.SteerRequest{Id: j.ID, Verb: mppb.SteerRequest_REMOVE})
	if status.Code(err) == codes.NotFound { // the reply to an earlier attempt was lost
		return nil
	}
	return err
}
