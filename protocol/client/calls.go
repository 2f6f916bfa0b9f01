package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/badinput"
	"mp/internal/jobstate"
	"mp/protocol/mppb"
)

// CallLeader calls f with a Cluster client for the leader. While the leader is unavailable, it follows
// redirects and retries until ctx is done. gRPC errors are converted by TranslateError.
func CallLeader(ctx context.Context, leader *Client, f func(context.Context, mppb.ClusterClient) error) error {
	err := leader.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return f(ctx, mppb.NewClusterClient(conn))
	})
	return TranslateError(err)
}

// ErrRefused is wrapped by errors for requests that the cluster rejected. Retrying does not help.
var ErrRefused = badinput.New("rejected by the cluster")

// TranslateError converts a gRPC status error to a plain error with the same message. Status codes that
// indicate a bad request wrap ErrRefused. Other errors are returned unchanged.
func TranslateError(err error) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	switch s.Code() {
	case codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition,
		codes.Unauthenticated, codes.PermissionDenied, codes.OutOfRange:
		return fmt.Errorf("%w: %s", ErrRefused, s.Message())
	}
	return errors.New(s.Message())
}

// ShowJob fetches a job's details from the leader. It uses a short timeout, because callers poll.
func ShowJob(ctx context.Context, leader *Client, id string) (*mppb.JobDetail, error) {
	ctx, cancel := context.WithTimeout(ctx, ShortTimeout)
	defer cancel()
	var d *mppb.JobDetail
	err := CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		d, err = c.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	return d, err
}

// IsActive reports whether s is a non-terminal job state.
func IsActive(s mppb.Job_State) bool {
	return !jobstate.HasEnded(s.Name())
}

// ShortTimeout is the timeout of short best-effort calls, such as polling a job or flushing the last
// metrics of a run.
const ShortTimeout = 5 * time.Second

// FormatState returns a job's state as users see it, one of jobstate.All.
func FormatState(j *mppb.Job) string {
	if j.Uncopied {
		return jobstate.Copying
	}
	return j.State.Name()
}

// FirstArchivePage follows the last page of the jobs that are not archived.
const FirstArchivePage = math.MaxUint64

// ListCurrentJobs returns the jobs that are not archived, oldest first.
func ListCurrentJobs(ctx context.Context, c mppb.ClusterClient) (jobs []*mppb.Job, err error) {
	for page := uint64(0); ; {
		reply, err := c.Jobs(ctx, &mppb.JobsRequest{Page: page})
		if err != nil {
			return nil, err
		}
		jobs = append(jobs, reply.Jobs...)
		page = reply.NextPage
		if page == 0 || page == FirstArchivePage {
			return jobs, nil
		}
	}
}
