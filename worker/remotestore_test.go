package worker

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker/train"
)

// fakeFileServer is a coordinator that already has one complete checkpoint.
type fakeFileServer struct {
	mppb.UnimplementedControlServer
	complete string   // that checkpoint's directory
	uploaded []string // paths of the accepted uploads
}

func (s *fakeFileServer) HasFile(context.Context, *mppb.FileName) (*mppb.FileState, error) {
	return &mppb.FileState{}, nil
}

func (s *fakeFileServer) PutFile(stream mppb.Control_PutFileServer) error {
	part, err := stream.Recv()
	if err != nil {
		return err
	}
	if filepath.Dir(part.File.Path) == s.complete {
		return status.Error(codes.AlreadyExists, "the checkpoint is already complete")
	}
	s.uploaded = append(s.uploaded, part.File.Path)
	return stream.SendAndClose(&mppb.FileState{Job: part.File.Job, Path: part.File.Path, Whole: true})
}

// A new writer saves a state that its predecessor has already uploaded. Only the pointer is
// updated.
func TestPublishSkipsExistingCheckpoint(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	files := &fakeFileServer{complete: "checkpoints/update-00000008"}
	server := grpc.NewServer()
	mppb.RegisterControlServer(server, files)
	go server.Serve(l)
	defer server.Stop()
	client, err := client.NewClient(client.ClientConfig{Addresses: []string{l.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	d := remoteStore{client: client, scratch: t.TempDir(), downloads: newDownloads(t.TempDir()), credential: func(string) string { return "" }}
	view := &mppb.View{Job: "job-1"}
	for _, c := range []struct {
		name string
		want []string
	}{
		{"update-00000008", []string{"checkpoints/latest"}},
		{"update-00000009", []string{"checkpoints/update-00000009/model.safetensors", "checkpoints/update-00000009/manifest.json", "checkpoints/latest"}},
	} {
		files.uploaded = nil
		path := filepath.Join(d.writeDir(view), c.name+"-2") // as after a kill during an upload; mp verify would read the suffix as a replay
		for _, f := range []string{"model.safetensors", checkpoint.ManifestFile} {
			if err := os.MkdirAll(path, 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(path, f), []byte(f), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if err := d.publish(t.Context(), writtenCheckpoint{view: view, name: c.name, path: path}); err != nil || !slices.Equal(files.uploaded, c.want) {
			t.Errorf("%s: error %v, uploaded %v, want %v", c.name, err, files.uploaded, c.want)
		}
		if _, err := os.Stat(path); !os.IsNotExist(err) {
			t.Errorf("%s was not removed: %v", c.name, err)
		}
	}
}

func TestFailedUploadRemovesLocalCopy(t *testing.T) {
	d := remoteStore{scratch: t.TempDir(), downloads: newDownloads(t.TempDir()), credential: func(string) string { return "" }}
	path := filepath.Join(d.scratch, "update-00000008")
	if err := os.Mkdir(path, 0o755); err != nil { // without a manifest
		t.Fatal(err)
	}
	if err := d.publish(t.Context(), writtenCheckpoint{view: &mppb.View{Job: "job-1"}, name: "update-00000008", path: path}); err == nil {
		t.Error("the upload succeeded")
	}
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("the checkpoint was not removed: %v", err)
	}
}

// A job cannot make a worker read local files, unless the worker belongs to `mp train`.
func TestFetchInputRejectsLocalPaths(t *testing.T) {
	for _, c := range []struct {
		name  string
		local bool
		want  string
	}{{"/etc/shadow", false, ""}, {"../inputs/w.pth", false, ""}, {"/runs/one", true, "/runs/one"}} {
		got, err := remoteStore{localPaths: c.local}.fetchInput(t.Context(), &mppb.View{Job: "job-1"}, c.name)
		if got != c.want || (err == nil) != (c.want != "") || err != nil && !strings.Contains(err.Error(), "submit it again") {
			t.Errorf("%s, local %v: got %q, %v; want %q", c.name, c.local, got, err, c.want)
		}
	}
}

// In particular, the states before and after a validation have different names.
func TestCheckpointNamesAreUnique(t *testing.T) {
	for want, got := range map[string]string{
		"update-00000007":             checkpointName(job.Spec{}, train.Position{Step: 7}, false),
		"update-00000008-unvalidated": checkpointName(job.Spec{}, train.Position{Step: 8}, true),
		"update-00000008":             checkpointName(job.Spec{}, train.Position{Step: 8, Epoch: 1}, false),
		"update-00000008-3":           checkpointName(job.Spec{}, train.Position{Step: 8, Epoch: 1, Replay: 3}, false),
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
