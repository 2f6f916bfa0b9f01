package worker

import (
	"log/slog"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// Only workers may call a worker.
func TestThePeerServerChecksRoles(t *testing.T) {
	a, err := trust.NewAuthority("the secret of the tests", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	identity := func(role trust.Role) *trust.Identity {
		i, err := a.Identity(trust.Principal{Role: role, Name: "test"})
		if err != nil {
			t.Fatal(err)
		}
		return i
	}
	d, err := newPeerServer(ClusterConfig{Listen: "127.0.0.1:0", Scratch: t.TempDir(), Trust: identity(trust.Worker), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer d.close()
	d.serve(mppb.UnimplementedPeerServer{})
	for service, info := range d.server.GetServiceInfo() {
		for _, m := range info.Methods {
			if _, ok := Permissions()["/"+service+"/"+m.Name]; !ok {
				t.Errorf("no role may call %s/%s: add it to Permissions (peerserver.go)", service, m.Name)
			}
		}
	}
	const admitted = codes.Unimplemented // the call reaches the unimplemented service
	for _, c := range []struct {
		name    string
		options []grpc.DialOption
		state   codes.Code
	}{
		{"a worker", []grpc.DialOption{grpc.WithContextDialer(identity(trust.Worker).WrapDialer(trust.DialTCP, trust.Worker))}, admitted},
		{"a client", []grpc.DialOption{grpc.WithContextDialer(identity(trust.Client).WrapDialer(trust.DialTCP, trust.Worker))}, codes.Unavailable},
		{"a viewer", []grpc.DialOption{grpc.WithContextDialer(identity(trust.Viewer).WrapDialer(trust.DialTCP, trust.Worker))}, codes.Unavailable},
		{"no TLS", nil, codes.Unavailable},
	} {
		conn, err := grpc.NewClient("passthrough:///"+d.address, append(c.options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		state, err := mppb.NewPeerClient(conn).State(t.Context(), &mppb.StateRequest{})
		if err == nil {
			_, err = state.Recv()
		}
		if status.Code(err) != c.state {
			t.Errorf("State called by %s: got %v, want %s", c.name, err, c.state)
		}
	}
}
