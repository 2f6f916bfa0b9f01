package jobs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// NewJobsCommand returns `mp jobs`, which lists jobs and has subcommands that act on them.
func NewJobsCommand(e *cli.Env) *cobra.Command {
	var f cli.ClusterFlags
	c := &cobra.Command{
		Use:     "jobs",
		Short:   "List and manage a cluster's jobs",
		Long:    "List and manage a cluster's jobs. ID is a job's number, or its --name or run directory. Commands that take several also accept the name of a grid.",
		Example: "  mp jobs --coordinator 10.0.0.1:7070\n  mp jobs show 1 --ledger\n  mp jobs fetch 1 --out runs/first",
		Args:    cli.RejectUnknownCommand,
		RunE: func(c *cobra.Command, _ []string) error {
			return listJobs(c.Context(), e, f)
		},
	}

	f.Add(c)
	c.AddCommand(newShowCommand(e))
	for _, v := range []struct {
		action mppb.SteerRequest_Verb
		short  string
		long   string
	}{
		{mppb.SteerRequest_PAUSE, "Pause a job, keeping its state on the workers", "Pause a job after the current step. Its workers keep its state in memory, so `mp jobs resume` continues immediately."},
		{mppb.SteerRequest_RESUME, "Resume a paused or drained job", ""},
		{mppb.SteerRequest_DRAIN, "Checkpoint a job and release its workers", "Finish the current step, save a checkpoint and release the workers to the next job in the queue. Continue with `mp jobs resume`."},
		{mppb.SteerRequest_CANCEL, "Cancel a job", "Cancel a job permanently. Its checkpoints are kept."},
	} {
		c.AddCommand(newJobActionCommand(e, v.action, v.short, v.long))
	}
	c.AddCommand(newFetchCommand(e), newRemoveCommand(e))
	return c
}

// listJobs prints the cluster's jobs, and which workers each has.
func listJobs(ctx context.Context, e *cli.Env, f cli.ClusterFlags) error {
	leader, err := f.Client(ctx)
	if err != nil {
		return fmt.Errorf("list jobs: %w", err)
	}
	defer leader.Close()
	all, err := f.Jobs(ctx, leader)
	if err != nil {
		return fmt.Errorf("list jobs: %w", err)
	}

	jobs := []server.JobInfo{}
	for _, j := range all {
		jobs = append(jobs, server.NewJobInfo(j))
	}

	var unfinished []*server.JobInfo
	for i := len(jobs) - 1; i >= 0 && len(unfinished) < maxLogsRead; i-- {
		if jobs[i].Outcome == nil && jobs[i].Started != nil {
			unfinished = append(unfinished, &jobs[i])
		}
	}
	addProgress(ctx, e, leader, unfinished)
	setAside := listSetAside(ctx, leader)

	if e.JSON {
		return e.PrintJSON(jobList{Jobs: jobs, SetAside: setAside})
	}
	if err := cli.WriteJobs(e.Stdout, jobs); err != nil {
		return err
	}
	if err := cli.WriteAllocation(e.Stdout, jobs); err != nil || len(setAside) == 0 {
		return err
	}
	fmt.Fprintln(e.Stdout)
	for _, w := range setAside {
		fmt.Fprintf(e.Stdout, "%s is set aside: %s\n", w.Name, w.SetAside)
	}
	return nil
}

// jobList is the JSON output of `mp jobs`.
type jobList struct {
	Jobs     []server.JobInfo    `json:"jobs"`
	SetAside []server.WorkerInfo `json:"workers_set_aside,omitempty"`
}

// listSetAside returns the workers that are left out of jobs because of a fault. Errors are ignored, since
// coordinators of early versions do not list workers.
func listSetAside(ctx context.Context, leader *client.Client) []server.WorkerInfo {
	ctx, cancel := context.WithTimeout(ctx, client.ShortTimeout)
	defer cancel()
	var reply *mppb.WorkersReply
	_ = client.CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) (err error) {
		reply, err = c.Workers(ctx, &mppb.WorkersRequest{})
		return err
	})
	return server.ListSetAside(reply.GetWorkers())
}

// newShowCommand returns `mp jobs show`.
func newShowCommand(e *cli.Env) *cobra.Command {
	var f cli.ClusterFlags
	var ledger bool
	c := &cobra.Command{
		Use:     "show ID",
		Short:   "Show a job's workers, checkpoints and events",
		Example: "  mp jobs show 1 --ledger --coordinator 10.0.0.1:7070",
		Args:    cli.ExactArgs("ID"),
	}

	f.Add(c)
	c.Flags().BoolVar(&ledger, "ledger", false, "verify that each epoch used every training image once; shows the number of used, missing and repeated images, and a hash of their IDs")

	c.RunE = func(c *cobra.Command, args []string) error {
		id, err := jobFinder{env: e, cluster: f}.find(c.Context(), args[0])
		if err != nil {
			return err
		}
		d, err := cli.ShowJob(c.Context(), f, id)
		if err != nil {
			return err
		}

		leader, err := f.Client(c.Context())
		if err != nil {
			return err
		}
		defer leader.Close()
		addProgress(c.Context(), e, leader, []*server.JobInfo{&d.Job})
		if e.JSON {
			return e.PrintJSON(d)
		}
		return cli.WriteJobDetail(e.Stdout, d, ledger)
	}
	return c
}

// newJobActionCommand returns the command that pauses, resumes, drains or cancels a job. It sends
// the action to the leader (ClusterFlags.Ask) with the Steer RPC, and prints the job's new state.
func newJobActionCommand(e *cli.Env, action mppb.SteerRequest_Verb, short, long string) *cobra.Command {
	var f cli.ClusterFlags
	name := strings.ToLower(action.String())
	c := &cobra.Command{
		Use:     name + " ID...",
		Short:   short,
		Long:    long,
		Example: "  mp jobs " + name + " 1 --coordinator 10.0.0.1:7070",
		Args:    func(c *cobra.Command, args []string) error { return cli.ExactArgs("ID")(c, args[:min(len(args), 1)]) },
	}

	f.Add(c)

	c.RunE = func(c *cobra.Command, args []string) error {
		finder := jobFinder{env: e, cluster: f, mustBeUnique: action == mppb.SteerRequest_CANCEL}
		ids, err := finder.findAll(c.Context(), args, func(j *mppb.Job) bool { return isApplicable(action, j) })
		if err != nil {
			return err
		}
		if action != mppb.SteerRequest_RESUME { // otherwise each stopped job would start the next
			slices.Reverse(ids)
		}
		jobs, failure := steerJobs(c.Context(), f, action, ids)
		switch isSingle := len(ids) == 1; {
		case e.JSON && isSingle && failure == nil:
			return e.PrintJSON(jobs[0])
		case e.JSON && !isSingle && len(jobs) > 0:
			return errors.Join(failure, e.PrintJSON(jobList{Jobs: jobs}))
		}
		for _, j := range jobs {
			fmt.Fprintln(e.Stdout, strings.TrimSuffix(fmt.Sprintf("%s is %s: %s", j.ID, j.State, j.Reason), ": "))
		}
		return failure
	}
	return c
}

// isApplicable reports whether an action on a grid concerns one of its jobs.
func isApplicable(action mppb.SteerRequest_Verb, j *mppb.Job) bool {
	isStopped := j.State == mppb.Job_PAUSED || j.State == mppb.Job_DRAINING
	switch action {
	case mppb.SteerRequest_RESUME:
		return isStopped
	case mppb.SteerRequest_PAUSE:
		return client.IsActive(j.State) && !isStopped
	}
	return client.IsActive(j.State)
}

// steerJobs applies an action to each job that the leader does not refuse it for, and returns those.
func steerJobs(ctx context.Context, f cli.ClusterFlags, action mppb.SteerRequest_Verb, ids []string) (jobs []server.JobInfo, failure error) {
	leader, err := f.Client(ctx)
	if err != nil {
		return nil, err
	}
	defer leader.Close()
	for _, id := range ids {
		callCtx, cancel := context.WithTimeout(ctx, f.Wait)
		var reply *mppb.Job
		err := client.CallLeader(callCtx, leader, func(ctx context.Context, c mppb.ClusterClient) (err error) {
			reply, err = c.Steer(ctx, &mppb.SteerRequest{Id: id, Verb: action})
			return err
		})
		cancel()
		if err == nil {
			jobs = append(jobs, server.NewJobInfo(reply))
			continue
		}
		failure = errors.Join(failure, fmt.Errorf("%s %s: %w", strings.ToLower(action.String()), id, err))
		if !errors.Is(err, client.ErrRefused) {
			break
		}
	}
	return jobs, failure
}
