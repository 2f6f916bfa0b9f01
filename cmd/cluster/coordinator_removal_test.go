package cluster

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/cmd/cli"
	"mp/protocol/mppb"
)

// forgetfulLeader removes the member b, but loses the reply.
type forgetfulLeader struct {
	mppb.CoordinatorsClient
	isRemoved bool
}

func (l *forgetfulLeader) List(context.Context, *mppb.ListRequest, ...grpc.CallOption) (*mppb.CoordinatorList, error) {
	list := &mppb.CoordinatorList{Coordinators: []*mppb.Coordinator{{Id: "a"}}}
	if !l.isRemoved {
		list.Coordinators = append(list.Coordinators, &mppb.Coordinator{Id: "b"})
	}
	return list, nil
}

func (l *forgetfulLeader) Remove(_ context.Context, c *mppb.Coordinator, _ ...grpc.CallOption) (*mppb.CoordinatorList, error) {
	if c.Id != "b" || l.isRemoved {
		return nil, status.Error(codes.NotFound, "unknown coordinator")
	}
	l.isRemoved = true
	return nil, status.Error(codes.Unavailable, "leadership lost")
}

func TestRemovalSurvivesLostReply(t *testing.T) {
	for id, want := range map[string]codes.Code{"b": codes.OK, "mistyped": codes.NotFound} {
		leader := &forgetfulLeader{}
		remove := newRemovalRPC(&cli.Env{}, new(bool))
		if _, err := remove(t.Context(), leader, []string{id}); err == nil {
			t.Fatalf("the first attempt to remove %s succeeded", id)
		}
		if _, err := remove(t.Context(), leader, []string{id}); status.Code(err) != want {
			t.Errorf("second attempt to remove %s: got %v, want %s", id, err, want)
		}
	}
}
