package coordinator

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"mp/coordinator/rpc"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/test/testutil"
)

const clusterSecret = "the secret of a cluster of tests"

// authority derives the CA from clusterSecret once, because key stretching takes seconds under the
// race detector.
var authority = sync.OnceValues(func() (*trust.Authority, error) { return trust.NewAuthority(clusterSecret, time.Now) })

// newSecureCluster is newCluster with certificates.
func newSecureCluster(t *testing.T, size int, change func(*Config)) *testCluster {
	t.Helper()
	a, err := authority()
	if err != nil {
		t.Fatal(err)
	}
	c := newCluster(t, size, func(cfg *Config) {
		if cfg.Trust, err = a.Identity(trust.Principal{Role: trust.Coordinator, Name: cfg.ID}); err != nil {
			t.Fatal(err)
		}
		cfg.Signer = trust.NewSigner(a, nil)
		if change != nil {
			change(cfg)
		}
	})
	c.trust = a
	return c
}

// Raft, sessions, file replication and a leader change all work over TLS.
func TestClusterOverTLS(t *testing.T) {
	t.Parallel()
	c := newSecureCluster(t, 3, nil)
	job := c.submit(testSpec)
	a, b := c.startTwoWorkers()
	path := filepath.Join(t.TempDir(), "f")
	if err := os.WriteFile(path, []byte("weights"), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	name := &mppb.FileName{Job: job.Id, Path: "checkpoints/update-00000001/model.safetensors"}
	if _, err := a.client.Upload(client.WithCredential(c.context(), a.hello.Pass), name, f); err != nil {
		t.Fatal(err) // the upload waits for a majority to fetch the file from the leader
	}
	before := c.leader()
	c.stopNode(before, ErrCrash)
	c.leader()
	first, _ := a.current()
	testutil.WaitUntil(t, "both workers have reconnected", func() bool {
		d := c.show(job.Id)
		return d.Job.Workers == 2 && a.inView(2) && b.inView(2)
	})
	if again, _ := a.current(); again != first {
		t.Errorf("after a leader change: got worker %d, want %d", again, first)
	}
}

func TestPermissionsCoverEveryRPC(t *testing.T) {
	t.Parallel()
	c := newSecureCluster(t, 1, nil)
	known := Permissions()
	coordinatorOnly := []string{
		mppb.Cluster_Backup_FullMethodName, mppb.Cluster_FollowLog_FullMethodName, mppb.Cluster_Revoke_FullMethodName,
		mppb.Coordinators_Compare_FullMethodName, mppb.Coordinators_Join_FullMethodName,
		mppb.Coordinators_Add_FullMethodName, mppb.Coordinators_Remove_FullMethodName,
	}
	for _, method := range coordinatorOnly {
		if roles := known[method]; len(roles) > 0 {
			t.Errorf("%s may be called as %v, want coordinators only", method, roles)
		}
	}
	for name, service := range c.nodes[0].newServer().GetServiceInfo() {
		for _, m := range service.Methods {
			method := "/" + name + "/" + m.Name
			if roles, listed := known[method]; !listed || len(roles) == 0 && !slices.Contains(coordinatorOnly, method) {
				t.Errorf("only coordinators may call %s: add it to Permissions (tls.go)", method)
			}
			delete(known, method)
		}
	}
	for method := range known {
		t.Errorf("Permissions lists the unknown RPC %s", method)
	}
}

func TestCertificateRoleLimitsRPCs(t *testing.T) {
	t.Parallel()
	c := newSecureCluster(t, 1, nil)
	c.leader()
	address := c.nodes[0].cfg.Listen
	stream := func(s interface {
		Recv() (*mppb.ToWorker, error)
	}, err error) error {
		if err == nil {
			_, err = s.Recv()
		}
		return err
	}
	calls := map[string]func(context.Context, mppb.ClusterClient, mppb.ControlClient) error{
		"Submit": func(ctx context.Context, cluster mppb.ClusterClient, _ mppb.ControlClient) error {
			_, err := cluster.Submit(ctx, &mppb.SubmitRequest{Spec: []byte("no JSON")})
			return err
		},
		"Steer": func(ctx context.Context, cluster mppb.ClusterClient, _ mppb.ControlClient) error {
			_, err := cluster.Steer(ctx, &mppb.SteerRequest{Id: "none", Verb: mppb.SteerRequest_CANCEL})
			return err
		},
		"Jobs": func(ctx context.Context, cluster mppb.ClusterClient, _ mppb.ControlClient) error {
			_, err := cluster.Jobs(ctx, &mppb.JobsRequest{})
			return err
		},
		"GetFile": func(ctx context.Context, cluster mppb.ClusterClient, _ mppb.ControlClient) error {
			s, err := cluster.GetFile(ctx, &mppb.FileName{Job: "none", Path: "x"})
			if err == nil {
				_, err = s.Recv()
			}
			return err
		},
		"Backup": func(ctx context.Context, cluster mppb.ClusterClient, _ mppb.ControlClient) error {
			s, err := cluster.Backup(ctx, &mppb.BackupRequest{})
			if err == nil {
				_, err = s.Recv()
			}
			return err
		},
		"Revoke": func(ctx context.Context, cluster mppb.ClusterClient, _ mppb.ControlClient) error {
			_, err := cluster.Revoke(ctx, &mppb.RevokeRequest{})
			return err
		},
		"Session": func(ctx context.Context, _ mppb.ClusterClient, control mppb.ControlClient) error {
			s, err := control.Session(ctx)
			if err == nil {
				s.Send(&mppb.FromWorker{}) // not a Hello
			}
			return stream(s, err)
		},
		"PutFile": func(ctx context.Context, _ mppb.ClusterClient, control mppb.ControlClient) error {
			s, err := control.PutFile(ctx)
			if err != nil {
				return err
			}
			_, err = s.CloseAndRecv()
			return err
		},
	}
	allowedRPCs := map[trust.Role]string{
		trust.Viewer: "Jobs GetFile", trust.Client: "Submit Steer Jobs GetFile PutFile", trust.Worker: "GetFile Session PutFile",
		trust.Coordinator: "Submit Steer Jobs GetFile Backup Revoke Session PutFile",
	}
	for role, allowed := range allowedRPCs {
		conn, err := client.Connect(client.ClientConfig{Dial: c.dial(role), FailAfter: time.Minute}, address)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		cluster, control := mppb.NewClusterClient(conn), mppb.NewControlClient(conn)
		for name, call := range calls {
			refused := status.Code(call(c.context(), cluster, control)) == codes.PermissionDenied
			if want := !strings.Contains(allowed, name); refused != want {
				t.Errorf("%s as a %s: refused %v, want %v", name, role, refused, want)
			}
		}
		ctx := metadata.AppendToOutgoingContext(c.context(), rpc.NodeKey, "a")
		_, err = cluster.Status(ctx, &mppb.StatusRequest{})
		if refused := status.Code(err) == codes.PermissionDenied; refused != (role != trust.Coordinator) {
			t.Errorf("a %s that calls as a coordinator: %v", role, err)
		}
	}
}

func TestRaftRequiresCoordinatorCertificate(t *testing.T) {
	t.Parallel()
	c := newSecureCluster(t, 1, nil)
	n := c.leader()
	for role, want := range map[trust.Role]string{trust.Coordinator: "", trust.Worker: "a coordinator certificate", trust.Client: "a coordinator certificate"} {
		conn, err := c.dial(role)(c.context(), n.cfg.Listen)
		if err != nil {
			t.Fatal(err)
		}
		err = n.mux.sendHandshake(conn, n.cfg.ID, testTimeout)
		rejectedAsWanted := err != nil && strings.Contains(err.Error(), want)
		if wantErr := want != ""; wantErr && !rejectedAsWanted {
			t.Errorf("a %s got %v, want %q", role, err, want)
		} else if !wantErr && err != nil {
			t.Errorf("a %s got %v, want no error", role, err)
		}
		conn.Close()
	}
}

func TestTLSMismatchIsReported(t *testing.T) {
	t.Parallel()
	c := newSecureCluster(t, 1, nil)
	n := c.leader()
	plain, err := client.NewClient(client.ClientConfig{Addresses: []string{n.cfg.Listen}})
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	jobs := func(client *client.Client) error {
		return client.Do(c.context(), func(ctx context.Context, conn grpc.ClientConnInterface) error {
			_, err := mppb.NewClusterClient(conn).Jobs(ctx, &mppb.JobsRequest{})
			return err
		})
	}
	if err := jobs(plain); !errors.Is(err, client.ErrNotCoordinator) || !strings.Contains(err.Error(), "requires TLS") {
		t.Errorf("a client without TLS got %v", err)
	}
	conn, err := trust.DialTCP(c.context(), n.cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := n.mux.sendHandshake(conn, n.cfg.ID, testTimeout); err == nil || !strings.Contains(err.Error(), "uses TLS") {
		t.Errorf("a coordinator without TLS got %v", err)
	}
	web, err := trust.DialTCP(c.context(), n.cfg.Listen)
	if err != nil {
		t.Fatal(err)
	}
	defer web.Close()
	io.WriteString(web, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	if line, err := bufio.NewReader(web).ReadString('\n'); err != nil || !strings.Contains(line, "400") {
		t.Errorf("a browser got %q, %v", line, err)
	}
	// The reverse: a TLS client and a plaintext coordinator.
	old := newCluster(t, 1, nil)
	o := old.leader()
	if _, err := c.dial(trust.Client)(c.context(), o.cfg.Listen); err == nil || !strings.Contains(err.Error(), "TLS is required") {
		t.Errorf("a client with TLS at a coordinator without got %v", err)
	}
}

// logBuffer is a log buffer that tests read under mu.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// A join token is exchanged for a certificate at the coordinator's port, and no secret is logged.
func TestJoinTokenIsExchangedForCertificate(t *testing.T) {
	t.Parallel()
	log := &logBuffer{}
	c := newSecureCluster(t, 1, func(cfg *Config) {
		cfg.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	})
	n := c.leader()
	token := c.trust.NewToken(trust.Worker, time.Hour, "")
	j := trust.Joiner{Token: token, Name: "w", Addresses: []string{n.cfg.Listen}, Dial: trust.DialTCP, Now: time.Now}
	i, err := j.Enroll(c.context())
	if err != nil {
		t.Fatal(err)
	}
	client, err := client.NewClient(client.ClientConfig{Addresses: []string{n.cfg.Listen}, Dial: i.WrapDialer(trust.DialTCP, trust.Coordinator)})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Download(c.context(), &mppb.FileName{Job: "none", Path: "x"}, filepath.Join(t.TempDir(), "x")); status.Code(err) != codes.NotFound {
		t.Errorf("the worker that joined got %v, want NOT_FOUND", err)
	}
	j.Token = c.trust.NewToken(trust.Worker, -time.Hour, "")
	if _, err := j.Enroll(c.context()); !errors.Is(err, trust.ErrRefused) {
		t.Errorf("an expired token got %v", err)
	}
	other, err := trust.NewAuthority(clusterSecret+"!", time.Now)
	if err != nil {
		t.Fatal(err)
	}
	j.Token = other.NewToken(trust.Worker, time.Hour, "")
	if _, err := j.Enroll(c.context()); !errors.Is(err, trust.ErrRefused) {
		t.Errorf("another cluster's token got %v", err)
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	logged := log.text.String()
	if !strings.Contains(logged, "issued a certificate") || !strings.Contains(logged, "rejected a join request") {
		t.Errorf("got log %s, want an issued certificate and a rejected join request", logged)
	}
	for _, s := range []string{clusterSecret, token.Text(), token.Text()[60:]} {
		if strings.Contains(logged, s) {
			t.Errorf("the log shows a secret: %s", logged)
		}
	}
}
