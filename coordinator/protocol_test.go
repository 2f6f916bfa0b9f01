package coordinator

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/protocol/client"
	"mp/protocol/mppb"
)

// previousProtocol is the protocol version before the current one.
const previousProtocol = mppb.Protocol - 1

// Clients, workers and coordinators that use the previous protocol are rejected at once, with both
// versions in the error.
func TestPreviousProtocolIsRejected(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	node := c.leader()
	conn, err := client.Connect(client.ClientConfig{FailAfter: testTimeout}, node.cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(c.context(), client.ProtocolKey, fmt.Sprint(previousProtocol))
	both := fmt.Sprintf("the coordinator uses protocol %d and the client uses %d", mppb.Protocol, previousProtocol)
	refused := func(what string, err error) {
		t.Helper()
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), both) {
			t.Errorf("%s: got %v, want FAILED_PRECONDITION with %q", what, err, both)
		}
	}
	for _, s := range []*grpc.ServiceDesc{&mppb.Cluster_ServiceDesc, &mppb.Control_ServiceDesc} {
		for _, m := range s.Methods {
			refused(m.MethodName, conn.Invoke(ctx, "/"+s.ServiceName+"/"+m.MethodName, &mppb.StatusRequest{}, &mppb.ClusterStatus{}))
		}
		for _, m := range s.Streams {
			if m.StreamName == "Session" {
				continue
			}
			stream, err := conn.NewStream(ctx, &m, "/"+s.ServiceName+"/"+m.StreamName)
			if err != nil {
				t.Fatal(err)
			}
			stream.SendMsg(&mppb.StatusRequest{}) // RecvMsg reports any error
			stream.CloseSend()
			refused(m.StreamName, stream.RecvMsg(&mppb.ClusterStatus{}))
		}
	}

	session, err := mppb.NewControlClient(conn).Session(c.context())
	if err != nil {
		t.Fatal(err)
	}
	hello := &mppb.Hello{Protocol: previousProtocol, Host: "h", Machine: "m", Device: "cpu:0", Address: "h:1", Data: &testData}
	if err := session.Send(&mppb.FromWorker{Message: &mppb.FromWorker_Hello{Hello: hello}}); err != nil {
		t.Fatal(err)
	}
	m, err := session.Recv()
	want := fmt.Sprintf("uses protocol %d, the coordinator uses %d", previousProtocol, mppb.Protocol)
	if err != nil || !strings.Contains(m.GetRefusal().GetText(), want) ||
		!strings.Contains(m.GetRefusal().GetAdvice(), "the same version of mp on all machines") {
		t.Errorf("a worker: got %v, %v, want a refusal with %q", m, err, want)
	}

	raw, err := net.Dial("tcp", node.cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	token := hashToken("")
	io.WriteString(raw, raftMagic+string(byte(previousProtocol))+string(token[:])+"\x01a")
	response := make([]byte, 1)
	if _, err := io.ReadFull(raw, response); err != nil || handshakeResult(response[0]) != wrongProtocol {
		t.Errorf("another coordinator: got %v, %v, want handshake result %d", response, err, wrongProtocol)
	}
}

// The servers in this test mimic the responses of a coordinator with the previous protocol.
func TestCallersFailFastOnPreviousProtocol(t *testing.T) {
	t.Parallel()
	text := fmt.Sprintf(
		"protocol mismatch: the coordinator uses protocol %d and the client uses %d; run the same version of mp on both sides",
		previousProtocol, mppb.Protocol)
	old := grpc.NewServer(grpc.UnaryInterceptor(func(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
		return nil, status.Error(codes.FailedPrecondition, text)
	}))
	mppb.RegisterClusterServer(old, mppb.UnimplementedClusterServer{})
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go old.Serve(l)
	defer old.Stop()
	client, err := client.NewClient(client.ClientConfig{Addresses: []string{l.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	err = client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		_, err := mppb.NewClusterClient(conn).Jobs(ctx, &mppb.JobsRequest{})
		return err
	})
	if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), text) {
		t.Errorf("a client: got %v, want %q", err, text)
	}

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		io.ReadFull(conn, make([]byte, handshakeSize+1))
		conn.Write([]byte{byte(wrongProtocol)})
	}()
	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := sendHandshake(conn, "b", hashToken(""), 10*time.Second); err == nil || !strings.Contains(err.Error(), "version mismatch") {
		t.Errorf("another coordinator: got %v", err)
	}
}
