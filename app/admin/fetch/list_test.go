package fetch

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"mp/protocol/client"
	"mp/protocol/mppb"
)

// fakeCoordinator lists one file, with or without a leader.
type fakeCoordinator struct {
	mppb.UnimplementedClusterServer
	isLeader bool
	file     string
}

func (c fakeCoordinator) Show(context.Context, *mppb.JobName) (*mppb.JobDetail, error) {
	if !c.isLeader {
		return nil, client.NotLeader(&mppb.Leader{})
	}
	return &mppb.JobDetail{}, nil
}

func (c fakeCoordinator) ListFiles(context.Context, *mppb.JobName) (*mppb.FileList, error) {
	return &mppb.FileList{Files: []*mppb.FileState{{Path: c.file}}}, nil
}

func (c fakeCoordinator) serve(t *testing.T) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer()
	mppb.RegisterClusterServer(server, c)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}

func TestLeaderListsTheFilesIfThereIsOne(t *testing.T) {
	cutOff := fakeCoordinator{file: "old"}.serve(t)
	leader := fakeCoordinator{file: "new", isLeader: true}.serve(t)
	for name, test := range map[string]struct {
		addresses   []string
		wait        time.Duration
		needsLeader bool
		want        string // empty: an error
		wantWarning bool
	}{
		"leader":          {addresses: []string{cutOff, leader}, wait: time.Minute, want: "new"},
		"no leader":       {addresses: []string{cutOff}, wait: time.Minute, want: "old", wantWarning: true},
		"leader required": {addresses: []string{cutOff}, wait: time.Second, needsLeader: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			target := client.Target{Coordinator: strings.Join(test.addresses, ","), Wait: test.wait}
			conn, err := target.ClientOf(nil)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			warned := false
			d := download{Options{Cluster: target, Job: "job-1"}, conn}
			if !test.needsLeader {
				d.OnNoLeader = func() { warned = true }
			}

			list, err := d.listFiles(t.Context())
			got := ""
			if err == nil {
				got = list.Files[0].Path
			}
			if got != test.want || warned != test.wantWarning {
				t.Errorf("got %q, warning %v, error %v; want %q, warning %v", got, warned, err, test.want, test.wantWarning)
			}
		})
	}
}
