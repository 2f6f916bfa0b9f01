package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"mp/coordinator"
	"mp/coordinator/membership"
	"mp/job"
	"mp/metrics"
	"mp/metrics/mlflow"
	"mp/metrics/nats"
	"mp/metrics/prometheus"
	"mp/protocol/client"
	"mp/protocol/localuser"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/web"
)

// Words of --nats beside a URL.
const (
	NATSEmbedded = "embedded"
	NATSNone     = "none"
)

// Config is a coordinator node with all that goes with it in one process: a NATS server, and the recorder that keeps
// what workers and the cluster tell in the directories of runs.
type Config struct {
	Coordinator coordinator.Config
	NATS        string // NATSEmbedded, NATSNone, or the URL of a server
	NATSFile    string // credentials for a URL; may be empty
	NATSDir     string // the embedded server's
	NATSListen  string // the embedded server's; empty: a free port where the coordinator listens
	Log         *slog.Logger

	Run       string            // the directory to which all jobs belong, whatever its name was when they were submitted; empty: each has its own
	Replicate bool              // copy the logs of runs from the other coordinators, and warn of missing metrics
	Story     func(*mppb.Event) // told of every event of the cluster since the start; nil: nobody is
	Console   metrics.Sink      // gets every job's events since the start, beside the job's files; nil: nobody does
	Web       Page              // where the web page is served
	Copies    Copying           // where checkpoints are copied to
	Track     Tracking          // where runs are brought to beside their files
}

// Tracking is an MLflow server.
type Tracking struct {
	URL        string // empty: none
	Experiment string
	Auth       mlflow.Auth
	Warn       func(text string) // also gets the warnings, for a terminal; may be nil
}

// Server is a running Config.
type Server struct {
	Coordinator *coordinator.Coordinator
	NATSURL     string // empty: no NATS
	NATS        NATSAccess
	trust       *trust.Identity // who this node is; nil: plain TCP
	Runs        *runSinks
	Numbers     *prometheus.Registry // of the node, and of the runs that it records
	recorder    *nats.Recorder       // nil: no NATS
	saved       checkpointNews       // of checkpoints
	web         *web.Server          // nil: no page
	Page        string               // its address
}

// part is something of a server that runs until it is told to end.
type part struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // once done is closed
}

// begin starts a part; broken is called when it ends with an error before it is told to.
func begin(what string, broken func(), f func(context.Context) error) *part {
	ctx, cancel := context.WithCancel(context.Background())
	p := &part{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		if p.err = f(ctx); p.err != nil {
			p.err = fmt.Errorf("%s: %w", what, p.err)
			broken()
		}
	}()
	return p
}

// end ends a part, if there is one, and waits for it.
func (p *part) end() error {
	if p == nil {
		return nil
	}
	p.cancel()
	<-p.done
	return p.err
}

// Run runs a coordinator node while body runs, and ends it after that. When the node breaks before, body's context
// ends. What was told until the end of body is recorded before Run returns.
func Run(ctx context.Context, c Config, body func(context.Context, *Server) error) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	broken := func() { cancel(errBroken) }
	var server, node, publishing, record, page *part
	var port net.Listener // the page's
	h := &Server{NATS: NATSAccess{File: c.NATSFile, Trust: c.Coordinator.Trust}, trust: c.Coordinator.Trust, saved: make(checkpointNews, 1)}
	// The reverse of the start: the coordinator may tell of its end, that is recorded and shown, and NATS goes last.
	defer func() {
		var told error
		if errors.Is(context.Cause(ctx), errBroken) && errors.Is(err, context.Canceled) {
			err = nil // body only ended because of it
		}
		if h.web != nil && !errors.Is(context.Cause(ctx), errBroken) {
			h.web.Remember(context.WithoutCancel(ctx))
		}
		err = errors.Join(err, node.end())
		told = publishing.end()
		h.Sync()
		err = errors.Join(err, told, record.end(), page.end(), server.end())
		if page == nil && port != nil {
			port.Close()
		}
	}()
	if err := c.Coordinator.Validate(); err != nil { // before NATS takes its words for its own
		return err
	}
	if c.Web.wanted() { // before anything runs: a port in use is said at once
		if port, err = c.Web.Listen(); err != nil {
			return err
		}
	}
	if server, err = h.startNATS(ctx, c, broken); err != nil {
		return err
	}
	h.Runs = newRunSinks(c)
	h.Runs.About = h.about(c.Coordinator.Token)
	h.Runs.claim = func(run string) error { return h.Coordinator.ClaimRun(run) }
	h.Numbers = prometheus.New(c.Coordinator.Version, prometheus.Source{Cluster: func() metrics.ClusterFacts { return h.Coordinator.Facts() }})
	h.Runs.numbers = h.Numbers.Sink
	publisher := &eventPublisher{server: h, story: c.Story, token: c.Coordinator.Token, log: c.Log}
	c.Coordinator.NATSURL, c.Coordinator.DialNATS, c.Coordinator.Logger = h.NATSURL, h.NATS.Dial, c.Log
	if h.NATSURL != "" && c.NATS != NATSEmbedded {
		c.Coordinator.NATSOf = func(cluster string) string { return nats.WithCluster(h.NATSURL, cluster) }
	}
	c.Coordinator.OnEvent = func(e *mppb.Event) {
		publisher.add(e)
		if e.Topic == membership.TopicCheckpoint {
			h.saved.tell()
		}
	}
	c.Coordinator.Suit = suit
	if h.Coordinator, err = coordinator.New(c.Coordinator); err != nil {
		return err
	}
	if port != nil {
		if page, err = h.startWeb(c, port, broken); err != nil {
			return err
		}
	}
	publishing = begin("story", broken, publisher.run)
	node = begin("coordinator", broken, h.Coordinator.Run)
	if h.NATSURL != "" {
		r := nats.DefaultRecorderConfig(h.NATSURL, "mp-"+c.Coordinator.ID)
		r.Credentials.File, r.Dial, r.Logger = c.NATSFile, h.NATS.Dial, c.Log
		if c.Coordinator.NATSOf != nil {
			r.Cluster = h.Coordinator.ClusterName
		}
		if r.URL, r.TLS, err = h.NATS.Server(h.NATSURL); err != nil {
			return err
		}
		if h.recorder, err = nats.NewRecorder(r); err != nil {
			return err
		}
		record = begin("recorder", broken, func(ctx context.Context) error { return h.recorder.Run(ctx, h.Runs.sink) })
	}
	if c.Replicate {
		defer begin("log replication", broken, h.replicate).end()
	}
	if c.Copies.to != nil {
		var missing error
		follow := begin("checkpoint copies", broken, func(ctx context.Context) error {
			missing = h.copyCheckpoints(ctx, c)
			return nil
		})
		defer func() { err = errors.Join(err, follow.end(), missing) }()
	}
	return body(ctx, h)
}

// errBroken is why a server's context ends when a part of it breaks.
var errBroken = errors.New("a coordinator component failed")

// startNATS starts or finds the NATS server, and returns what runs it, if anything here does.
func (h *Server) startNATS(ctx context.Context, c Config, broken func()) (*part, error) {
	switch c.NATS {
	case NATSNone, "":
		if c.NATSListen != "" {
			return nil, fmt.Errorf("%w: --nats-listen %s applies only to the embedded NATS server; remove it or --nats none", job.ErrConfig, c.NATSListen)
		}
		return nil, nil
	case NATSEmbedded:
	default:
		if c.NATSListen != "" {
			return nil, fmt.Errorf("%w: --nats-listen %s applies only to the embedded NATS server; remove it or --nats %s", job.ErrConfig, c.NATSListen, c.NATS)
		}
		if !strings.Contains(c.NATS, "://") {
			return nil, fmt.Errorf("%w: invalid --nats %q: expected embedded, none or a URL such as nats://host:4222", job.ErrConfig, c.NATS)
		}
		h.NATSURL = c.NATS
		return nil, nil
	}
	host, _, err := net.SplitHostPort(c.Coordinator.Listen)
	if err != nil {
		return nil, fmt.Errorf("%w: invalid --listen %q: expected HOST:PORT", job.ErrConfig, c.Coordinator.Listen)
	}
	s := nats.DefaultServerConfig(c.NATSDir)
	if s.Listen, s.Logger = c.NATSListen, c.Log; s.Listen == "" {
		s.Listen = net.JoinHostPort(host, "0") // the same port at every start, if it is free
	}
	s.Credentials.Token = c.Coordinator.Token
	if c.Coordinator.LocalUser && !client.IsRemote(s.Listen) {
		s.LocalUser = func(here, there net.Addr) bool {
			u, err := localuser.Of(here, there)
			return err == nil && u.Trusted()
		}
	}
	if h.trust != nil {
		s.TLS = h.trust.Server(trust.Roles()...)
		s.ReadOnly = func(c tls.ConnectionState) bool {
			p, err := trust.PeerOf(c)
			return err != nil || !slices.Contains(NATSPublishers(), p.Role)
		}
	}
	if name, _, err := net.SplitHostPort(c.Coordinator.Advertised()); err == nil {
		s.Advertise = name
	}
	server, err := nats.NewServer(s)
	if err != nil {
		return nil, err
	}
	p := begin("NATS", broken, server.Run)
	select {
	case <-server.Ready():
	case <-p.done:
		return p, context.Canceled // its own error is told at its end
	case <-ctx.Done():
		return p, ctx.Err()
	}
	h.NATS.Dial = server.Dial
	if rest, ok := strings.CutPrefix(server.URL(), "tls://"); ok {
		h.NATSURL = ownNATS + rest
		return p, nil
	}
	h.NATSURL, err = withToken(server.URL(), c.Coordinator.Token)
	return p, err
}

// startWeb serves the web page of this node's runs and the cluster's jobs on a port.
func (h *Server) startWeb(c Config, port net.Listener, broken func()) (*part, error) {
	leader, err := h.Client(c.Coordinator.Token)
	if err != nil {
		return nil, err
	}
	h.web, err = web.New(web.Config{Runs: c.Coordinator.RunsDir, Jobs: pageJobs{leader, h.Coordinator.Archive}, Visitor: c.Web.Visitor, Hosts: c.Web.Hosts,
		Guesses: trust.NewLimiter(guessBurst, guessPerSecond, time.Now), Version: c.Coordinator.Version, Logger: c.Log})
	if err != nil {
		return nil, errors.Join(err, leader.Close())
	}
	h.Page, h.Runs.live = c.Web.PageURL(port), h.web.Sink
	return begin("web page", broken, func(ctx context.Context) error {
		defer leader.Close()
		return c.Web.Serve(ctx, port, h.web, c.Log)
	}), nil
}

// withToken is the server's URL with the secret that it asks for: who is told of it has shown the secret already.
func withToken(server, token string) (string, error) {
	if token == "" {
		return server, nil
	}
	u, err := url.Parse(server)
	if err != nil {
		return "", fmt.Errorf("NATS server URL: %w", err)
	}
	u.User = url.User(token)
	return u.String(), nil
}

// WithoutUser is a URL without what stands before an @: it is for people and logs.
func WithoutUser(server string) string {
	u, err := url.Parse(server)
	if err != nil {
		return "" // of several, or no URL: nothing of it is safe to show
	}
	u.User = nil
	return u.String()
}

func (h *Server) Sync() {
	if h.recorder == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), client.SyncWithin)
	defer cancel()
	_ = h.recorder.Sync(ctx) // a run does not fail with its metrics; what is missing now is recorded at the next start
}

// Client asks this node, wherever it listens.
func (h *Server) Client(token string) (*client.Client, error) {
	return client.NewClient(client.ClientConfig{Addresses: []string{h.Coordinator.Address()}, Token: token, Dial: client.Dialer(h.trust, trust.Coordinator)})
}

// about finds what a job is, by its identity: in this node's own state, which is also there when the coordinator has ended, or
// else from the leader.
func (h *Server) about(token string) func(id string) (*mppb.Job, error) {
	return func(id string) (*mppb.Job, error) {
		if j, err := h.Coordinator.Job(id); err == nil {
			return j, nil
		}
		leader, err := h.Client(token)
		if err != nil {
			return nil, err
		}
		defer leader.Close()
		d, err := client.ShowJob(context.Background(), leader, id)
		return d.GetJob(), err
	}
}
