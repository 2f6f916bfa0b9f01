package client

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"mp/protocol/mppb"
)

func TestSanitizeMessage(t *testing.T) {
	m := &mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: &mppb.Hello{
		Name: "gpu\nERROR all is lost", Host: "h\x1b[31m", Data: &mppb.Dataset{Directory: "d\r"}, Token: "t",
	}}}
	SanitizeMessage(m)
	want := &mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: &mppb.Hello{
		Name: "gpu ERROR all is lost", Host: "h [31m", Data: &mppb.Dataset{Directory: "d "}, Token: "t",
	}}}
	if !proto.Equal(m, want) {
		t.Errorf("got %v", m)
	}
	lists := &mppb.ClusterStatus{Nodes: []string{"a\n", "b"}}
	SanitizeMessage(lists)
	if lists.Nodes[0] != "a " || lists.Nodes[1] != "b" {
		t.Errorf("got %q", lists.Nodes)
	}
	SanitizeMessage(&mppb.FileList{Files: []*mppb.FileState{{Path: "a\tb"}, {}}})
	SanitizeMessage(42)
}
