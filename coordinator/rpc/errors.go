package rpc

import (
	"context"
	"errors"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/protocol/client"
)

// ProposalError maps the result of a proposal to a gRPC status. err is the failure to commit the
// command, and result.Err its rejection by the state machine. notLeader returns the redirect.
func ProposalError(result membership.Result, err error, notLeader func() error) error {
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return status.FromContextError(err).Err()
	case err != nil: // leadership was lost or the log is not writable; another node may be the leader by now
		return notLeader()
	case result.Err == nil:
		return nil
	}
	code := codes.Internal
	for _, m := range []struct {
		err  error
		code codes.Code
	}{
		{membership.ErrJob, codes.InvalidArgument}, {membership.ErrCommand, codes.InvalidArgument}, {membership.ErrUnknown, codes.NotFound},
		{membership.ErrState, codes.FailedPrecondition}, {membership.ErrStale, codes.Aborted}, {membership.ErrRefused, codes.FailedPrecondition},
	} {
		if errors.Is(result.Err, m.err) {
			code = m.code
		}
	}
	return status.Error(code, result.Err.Error())
}

// DialErrorText returns why a coordinator is unreachable, without gRPC's wrapping text.
func DialErrorText(err error) string {
	text := client.TranslateError(err).Error()
	if _, reason, ok := strings.Cut(text, "Error while dialing: "); ok {
		text = strings.TrimSuffix(reason, `"`)
	}
	return text
}
