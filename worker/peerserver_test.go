package worker

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/data/datatest"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// A call with the right token passes authorization, and reaches the unimplemented service.
func TestPeerServerRequiresToken(t *testing.T) {
	d, err := newPeerServer(ClusterConfig{Listen: "127.0.0.1:0", Scratch: t.TempDir(), Token: "secret", Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	d.serve(mppb.UnimplementedPeerServer{})
	conn, err := grpc.NewClient("passthrough:///"+d.address, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for token, want := range map[string]codes.Code{"": codes.Unauthenticated, "guess": codes.Unauthenticated, "secret": codes.Unimplemented} {
		ctx := t.Context()
		if token != "" {
			ctx = metadata.AppendToOutgoingContext(ctx, client.TokenKey, token)
		}
		state, err := mppb.NewPeerClient(conn).State(ctx, &mppb.StateRequest{})
		if err == nil {
			_, err = state.Recv()
		}
		if status.Code(err) != want {
			t.Errorf("State with token %q: got %v, want %s", token, err, want)
		}
	}
}

func TestRingRequiresToken(t *testing.T) {
	members := []*mppb.Member{{Name: "a"}, {Name: "b"}}
	enter := func(rank int, token string) ringFactory {
		d, err := newPeerServer(ClusterConfig{Listen: "127.0.0.1:0", Scratch: t.TempDir(), Token: token, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(d.close)
		d.serve(mppb.UnimplementedPeerServer{})
		members[rank].Address = d.address
		return ringFactory{d, func() time.Duration { return time.Minute }}
	}
	form := func(r ringFactory, rank int) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := r.formGroup(ctx, assignment{view: &mppb.View{Number: 1, Job: "j", Members: members}, rank: rank})
		return err
	}
	a := enter(0, "secret")
	for _, token := range []string{"", "guess"} {
		if err := form(enter(1, token), 1); err == nil || !strings.Contains(err.Error(), "missing or invalid token") {
			t.Errorf("a ring with token %q: got %v, want a token error", token, err)
		}
	}
	b, formed := enter(1, "secret"), make(chan error)
	go func() { formed <- form(a, 0) }()
	if err := errors.Join(form(b, 1), <-formed); err != nil {
		t.Errorf("a ring of two workers with the token: %v", err)
	}
}

// A worker without the token, such as a local user's, can join a ring with the peer key that the
// coordinator gave it.
func TestRingAcceptsPeerKey(t *testing.T) {
	members := []*mppb.Member{{Name: "a"}, {Name: "b"}}
	enter := func(rank int, token, key string) ringFactory {
		d, err := newPeerServer(ClusterConfig{Listen: "127.0.0.1:0", Scratch: t.TempDir(), Token: token, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(d.close)
		d.peerKey = func() string { return key }
		d.serve(mppb.UnimplementedPeerServer{})
		members[rank].Address = d.address
		return ringFactory{d, func() time.Duration { return time.Minute }}
	}
	form := func(r ringFactory, rank int) error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := r.formGroup(ctx, assignment{view: &mppb.View{Number: 1, Job: "j", Members: members}, rank: rank})
		return err
	}
	a := enter(0, "secret", "of the cluster")
	for _, key := range []string{"", "of another"} {
		if err := form(enter(1, "", key), 1); err == nil || !strings.Contains(err.Error(), "missing or invalid token") {
			t.Errorf("a ring with the key %q: got %v, want a token error", key, err)
		}
	}
	b, formed := enter(1, "", "of the cluster"), make(chan error)
	go func() { formed <- form(a, 0) }()
	if err := errors.Join(form(b, 1), <-formed); err != nil {
		t.Errorf("a ring of two workers of one cluster: %v", err)
	}
}

func TestTheScratchFolderIsPrivate(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	d, err := newPeerServer(ClusterConfig{Listen: "127.0.0.1:0", Scratch: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	d.close()
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the folder: %v, %v; want 0700", info, err)
	}
}

func TestStartKeepsUserFoldersInScratch(t *testing.T) {
	dir := t.TempDir()
	for _, folder := range []string{"fetched", "made", downloadsDir, uploadsDir} {
		datatest.WriteFile(t, dir, folder+"/file", nil)
	}
	s, err := newPeerServer(ClusterConfig{Listen: "127.0.0.1:0", Scratch: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	s.close()
	datatest.WantDirEntries(t, dir, "fetched", "made")
}
