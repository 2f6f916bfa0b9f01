package service

import (
	"context"
	"net"
	"slices"
	"testing"

	"google.golang.org/grpc"

	"mp/protocol/mppb"
	"mp/worker"
)

// advertisingServer is a coordinator that advertises a loopback and a remote address.
type advertisingServer struct {
	mppb.UnimplementedClusterServer
}

func (advertisingServer) Status(context.Context, *mppb.StatusRequest) (*mppb.ClusterStatus, error) {
	return &mppb.ClusterStatus{Nodes: []string{"localhost:7070", "192.0.2.1:7070"}}, nil
}

func TestLoopbackWorkerUsesAdvertisedAddress(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	mppb.RegisterClusterServer(s, advertisingServer{})
	go s.Serve(l)
	defer s.Stop()
	local := l.Addr().String()
	for token, want := range map[string][]string{"a secret": {"192.0.2.1:7070", local}, "": {local}} {
		got := routedCoordinators(t.Context(), worker.ClusterConfig{Coordinators: []string{local}, Token: token})
		if !slices.Equal(got, want) {
			t.Errorf("token %q: got %v, want %v", token, got, want)
		}
	}
}
