package worker

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/web"
	"mp/test/testutil"
)

// accessCluster is a coordinator with TLS, its web page, a worker, and the page of mp ui on the same runs.
type accessCluster struct {
	t       *testing.T
	config  server.Config
	server  *server.Server
	worker  *Worker
	pages   map[string]*web.Server
	issuer  *trust.Authority // as in mp token
	skew    atomic.Int64     // of the clock with which tokens and certificates are issued, in hours
	visits  int
	holders map[string]map[trust.Role]*tokenHolder // by state
}

// tokenHolder has a token, and the certificate that it obtained while the token was valid.
type tokenHolder struct {
	token    trust.Token
	identity *trust.Identity
	tls      *tls.Config
	giveUp   context.CancelFunc // ends the retries of a join
}

func (c *accessCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func startAccessCluster(t *testing.T) *accessCluster {
	const secret = "the secret of the access table"
	c := &accessCluster{t: t, config: servertest.Config(t.TempDir()), pages: map[string]*web.Server{}}
	c.config.Coordinator.Version = "test"
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	node := &c.config.Coordinator
	node.FailAfter = 10 * time.Second
	ca, err := server.SetUpCA(t.Context(), &server.CAConfig{Coordinator: node, DataDir: t.TempDir(), Trust: client.Credentials{Token: secret, TLS: client.TLSOn}}, c.config.Log)
	c.check(err)
	c.issuer, err = trust.NewAuthority(secret, func() time.Time { return time.Now().Add(time.Duration(c.skew.Load()) * time.Hour) })
	c.check(err)
	node.Signer = trust.NewSigner(c.issuer, &node.Trust.Revoked)
	started := make(chan error, 2)
	running.Go(func() {
		started <- server.Run(t.Context(), c.config, func(ctx context.Context, s *server.Server) error {
			c.server = s
			started <- nil
			<-ctx.Done()
			return nil
		})
	})
	c.check(<-started)
	c.startWorker(ca.Authority)

	c.holders = map[string]map[trust.Role]*tokenHolder{}
	// Each state has one reason to fail: only the oldest tokens are revoked with all, and their certificates are current.
	c.enrollRoles("expired with its certificate", tokenTimes{created: -48, used: -48, expires: -47})
	c.enrollRoles("expired", tokenTimes{created: -2, used: -2, expires: -1})
	c.enrollRoles("revoked with all", tokenTimes{created: -72, expires: 1})
	c.revokeAllAt(time.Now().Add(-60 * time.Hour))
	c.enrollRoles("valid", tokenTimes{name: "alice", expires: 1})
	c.enrollRoles("revoked by name", tokenTimes{name: "bob", expires: 1})
	c.revoke(c.holders["revoked by name"][trust.Worker])
	c.enrollRoles("reissued", tokenTimes{name: "bob", expires: 1})

	// The coordinator was started with a join token, which is revoked by now.
	joinedWith := c.holders["revoked by name"][trust.Coordinator].token.Text()
	page, err := server.WebConfig{Address: "127.0.0.1:0", Token: joinedWith}.Prepare(ca.Authority, node.Trust)
	c.check(err)
	ui, err := server.WebConfig{Address: "127.0.0.1:0", Token: secret}.Prepare(nil, nil)
	c.check(err)
	for name, config := range map[string]server.WebConfig{"page": page, "ui": ui} {
		c.pages[name], err = config.NewPage(web.Config{Runs: node.RunsDir})
		c.check(err)
	}
	return c
}

func (c *accessCluster) startWorker(a *trust.Authority) {
	config := DefaultConfig()
	config.Listen, config.Coordinators, config.Version = "127.0.0.1:0", []string{c.server.Coordinator.Address()}, c.config.Coordinator.Version
	config.Host, config.Machine, config.Scratch = "here", "here", c.t.TempDir()
	var err error
	config.Trust, err = a.Identity(trust.Principal{Role: trust.Worker, Name: "member"})
	c.check(err)
	config.Device, err = ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	c.check(err)
	c.t.Cleanup(config.Device.Close)
	c.worker, err = New(c.t.Context(), config)
	c.check(err)
	c.t.Cleanup(c.worker.Close)
	c.worker.server.token = "stops the calls that pass the check of their role"
	var running sync.WaitGroup
	c.t.Cleanup(running.Wait)
	running.Go(func() {
		if _, err := c.worker.Run(c.t.Context()); c.t.Context().Err() == nil {
			c.t.Errorf("the worker exited: %v", err)
		}
	})
}

func (c *accessCluster) joiner(h *tokenHolder) trust.Joiner {
	return trust.Joiner{
		Token: h.token, Name: "holder", Addresses: []string{c.server.Coordinator.Address()}, Dial: trust.DialTCP, Now: time.Now,
		OnError: func(err error) {
			if _, isAlert := errors.AsType[*net.OpError](err); isAlert {
				h.giveUp()
			}
		},
	}
}

// tokenTimes describes a token, in hours from now.
type tokenTimes struct {
	name                   string
	created, used, expires int64
}

// enrollRoles creates a token of each role and joins with it.
func (c *accessCluster) enrollRoles(state string, k tokenTimes) {
	c.holders[state] = map[trust.Role]*tokenHolder{}
	for _, role := range trust.Roles() {
		c.skew.Store(k.created)
		h := &tokenHolder{token: c.issuer.NewToken(role, time.Duration(k.expires-k.created)*time.Hour, k.name), giveUp: func() {}}
		c.skew.Store(k.used)
		var err error
		h.identity, err = c.joiner(h).Enroll(c.t.Context())
		c.check(err)
		h.tls = h.identity.ClientConfig(trust.Coordinator, trust.Worker)
		c.holders[state][role] = h
	}
}

// revokeAllAt revokes all tokens up to a time in the past, as the copy among the runs does after a restore.
func (c *accessCluster) revokeAllAt(at time.Time) {
	c.check(c.issuer.RevocationFile(c.config.Coordinator.RunsDir).Write([]trust.Revocation{{At: at}}))
}

// revoke revokes the name of h, and waits until the worker has the new list.
func (c *accessCluster) revoke(h *tokenHolder) {
	leader, err := c.server.Client("")
	c.check(err)
	defer leader.Close()
	c.check(client.CallLeader(c.t.Context(), leader, func(ctx context.Context, cluster mppb.ClusterClient) error {
		_, err := cluster.Revoke(ctx, &mppb.RevokeRequest{Name: h.token.Holder})
		return err
	}))
	for _, h := range []*tokenHolder{h, c.holders["revoked with all"][trust.Worker]} {
		testutil.WaitUntil(c.t, "the worker has the revocation", func() bool { return c.worker.Trust.Revoked.Check(h.identity.Principal(), time.Now()) != nil })
	}
}

// try uses an entry point, and returns nil if h is admitted.
func (c *accessCluster) try(h *tokenHolder, port, operation string) (err error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	h.giveUp = cancel
	switch port {
	case "join":
		if operation == "secret" {
			_, err = c.joiner(h).FetchSecret(ctx)
		} else {
			_, err = c.joiner(h).Enroll(ctx)
		}
		return err
	case "renewal":
		return h.identity.Renew(ctx)
	case "raft":
		return c.tryRaft(h)
	case "coordinator": // Another version stops the calls that pass the check of their role.
		ctx = metadata.AppendToOutgoingContext(ctx, client.VersionKey, "mp other")
		err = h.call(ctx, c.server.Coordinator.Address(), operation)
		if operation == mppb.Control_Session_FullMethodName { // it stops at the missing Hello
			return unlessCode(codes.InvalidArgument, err)
		}
		return unlessCode(codes.FailedPrecondition, err)
	case "worker":
		return unlessCode(codes.Unauthenticated, h.call(ctx, c.worker.server.address, operation))
	case "NATS":
		return c.tryNATS(h, operation)
	}
	return c.tryRoute(h, c.pages[port], operation)
}

func unlessCode(code codes.Code, err error) error {
	if status.Code(err) == code {
		return nil
	}
	return err
}

func (h *tokenHolder) call(ctx context.Context, address, method string) error {
	dial := func(context.Context, string) (net.Conn, error) { return tls.Dial("tcp", address, h.tls) }
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	return conn.Invoke(ctx, method, &emptypb.Empty{}, &emptypb.Empty{})
}

func (c *accessCluster) tryRaft(h *tokenHolder) error {
	conn, err := tls.Dial("tcp", c.server.Coordinator.Address(), h.tls)
	if err != nil {
		return err
	}
	defer conn.Close()
	id, token, result := c.config.Coordinator.ID, sha256.Sum256([]byte("mp raft ")), []byte{0}
	fmt.Fprintf(conn, "mp-raft\n\x02%s%c%s\x00", token[:], len(id), id)
	if _, err := io.ReadFull(conn, result); err != nil || result[0] == 0 {
		return err
	}
	return fmt.Errorf("handshake result %d", result[0])
}

func (c *accessCluster) connectNATS(h *tokenHolder) (*nats.Conn, error) {
	return nats.Connect(strings.TrimPrefix(c.server.NATSURL, "mp+"), nats.Secure(h.tls), nats.NoReconnect(), nats.Timeout(time.Minute),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
}

func (c *accessCluster) tryNATS(h *tokenHolder, operation string) error {
	conn, err := c.connectNATS(h)
	if err != nil {
		return err
	}
	defer conn.Close()
	if operation == "publish" {
		err = conn.Publish("mp.none.1.step", nil)
	} else {
		_, err = conn.SubscribeSync("mp.>")
	}
	return errors.Join(err, conn.Flush(), conn.LastError())
}

// tryRoute calls a page's handler in process.
func (c *accessCluster) tryRoute(h *tokenHolder, page http.Handler, route string) error {
	method, path, hasMethod := strings.Cut(regexp.MustCompile(`\{\w+\}`).ReplaceAllString(route, "pause"), " ")
	if !hasMethod {
		method, path = http.MethodGet, method
	}
	token := url.QueryEscape(h.token.Text())
	if route == loginLink {
		path += token
	}
	ended, cancel := context.WithCancel(c.t.Context()) // so that streams return
	cancel()
	r, w := httptest.NewRequestWithContext(ended, method, path, strings.NewReader("token="+token)), httptest.NewRecorder()
	c.visits++
	r.RemoteAddr = fmt.Sprint("visitor-", c.visits) // failed logins are limited per visitor
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Authorization", "Bearer "+h.token.Text())
	page.ServeHTTP(w, r)
	lacksSession := route == loginLink && w.Header().Get("Set-Cookie") == ""
	if lacksSession || w.Code == http.StatusUnauthorized || w.Code == http.StatusForbidden {
		return fmt.Errorf("%d %s", w.Code, w.Body)
	}
	return nil
}

func (c *accessCluster) testOpenConnections(t *testing.T) {
	h := c.holders["reissued"][trust.Viewer]
	conn, err := c.connectNATS(h)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	streams := map[string]io.Reader{}
	for name, page := range c.pages {
		s := httptest.NewServer(page)
		defer s.Close()
		browser := s.Client()
		browser.Timeout = time.Minute
		browser.Jar, _ = cookiejar.New(nil) // never fails
		response, err := browser.Get(s.URL + "/api/stream?token=" + url.QueryEscape(h.token.Text()))
		if err != nil || response.StatusCode != http.StatusOK {
			t.Fatalf("%s: got %v, %v", name, response, err)
		}
		defer response.Body.Close()
		streams[name] = response.Body
	}
	c.revoke(h)
	testutil.WaitUntil(t, "NATS closes the connection", conn.IsClosed)
	for name, stream := range streams {
		if _, err := io.Copy(io.Discard, stream); err != nil {
			t.Errorf("%s: the stream did not end: %v", name, err)
		}
	}
}
