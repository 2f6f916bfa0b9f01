package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/internal/badinput"
	"mp/protocol/mppb"
)

// AskLeader calls f until a leader answers or ctx ends.
func AskLeader(ctx context.Context, leader *Client, f func(context.Context, mppb.ClusterClient) error) error {
	err := leader.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		return f(ctx, mppb.NewClusterClient(conn))
	})
	return Translate(err)
}

// ErrRefused is in the chain of every error by which a cluster says that what was asked cannot be: asking again does not
// help.
var ErrRefused = badinput.New("rejected by the cluster")

// Translate turns what gRPC makes of a coordinator's answer back into a sentence.
func Translate(err error) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	switch s.Code() {
	case codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.FailedPrecondition, codes.Unauthenticated, codes.PermissionDenied, codes.OutOfRange:
		return fmt.Errorf("%w: %s", ErrRefused, s.Message())
	}
	return errors.New(s.Message())
}

// ShowJob asks the leader for a job and gives up soon: there is another time.
func ShowJob(ctx context.Context, leader *Client, id string) (*mppb.JobDetail, error) {
	ctx, cancel := context.WithTimeout(ctx, SyncWithin)
	defer cancel()
	var d *mppb.JobDetail
	err := AskLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		d, err = c.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	return d, err
}

// Active says whether a job is not at its end.
func Active(s mppb.Job_State) bool {
	return s != mppb.Job_DONE && s != mppb.Job_FAILED && s != mppb.Job_CANCELLED
}

// SyncWithin bounds how long the end of a run waits for its last metrics.
const SyncWithin = 5 * time.Second
