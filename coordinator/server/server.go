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
	"mp/internal/localuser"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/mlflow"
	"mp/run/metrics/nats"
	"mp/run/metrics/prometheus"
	"mp/run/web"
)

// Values of --nats other than a URL.
const (
	NATSEmbedded = "embedded"
	NATSNone     = "none"
)

// Config configures a coordinator and the services in its process, such as the NATS message server,
// which carries the events of workers and the cluster, and the recorder, which writes those events
// to run directories.
type Config struct {
	Coordinator coordinator.Config
	NATS        string // NATSEmbedded, NATSNone, or the URL of a server
	NATSFile    string // credentials for a URL; may be empty
	NATSDir     string // data directory of the embedded server
	NATSListen  string // address of the embedded server; defaults to a free port on the coordinator's host
	Log         *slog.Logger

	Run       string            // if set, the run directory of all jobs, overriding the one that they were submitted with
	Replicate bool              // copy the logs of runs from the other coordinators, and warn of missing metrics
	OnEvent   func(*mppb.Event) // called for every cluster event since startup; may be nil
	Console   metrics.Sink      // also receives all jobs' events since startup; may be nil
	Web       WebConfig
	Copies    CopyConfig // copying of checkpoints to a second location
	Track     Tracking   // export to MLflow
}

// Tracking configures the export of runs to an MLflow server.
type Tracking struct {
	URL        string // empty disables the export
	Experiment string // see mlflow.Config
	Auth       mlflow.Auth
	Connection mlflow.Connection
	Warn       func(text string) // also gets the warning at shutdown, for a terminal; may be nil
}

// Server is a running coordinator with its services.
type Server struct {
	Coordinator *coordinator.Coordinator
	NATSURL     string               // empty: no NATS
	NATS        NATSAccess           // how to connect to NATSURL
	trust       *trust.Identity      // this node's identity; nil means plain TCP
	Runs        *runSinks            // writes jobs' events to their run directories
	Metrics     *prometheus.Registry // metrics of the node and of the runs that it records
	recorder    *nats.Recorder       // nil: no NATS
	deliveries  *deliveries
	copier      *copier     // nil: no copies
	web         *web.Server // nil: no page
	PageURL     string      // URL of the web page
}

// component is a service that runs in its own goroutine until it is stopped.
type component struct {
	cancel context.CancelFunc
	done   chan struct{}
	err    error // valid once done is closed
}

// startComponent runs f in a new goroutine. It calls onFailure if f returns an error.
func startComponent(name string, onFailure func(), f func(context.Context) error) *component {
	ctx, cancel := context.WithCancel(context.Background())
	p := &component{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		if p.err = f(ctx); p.err != nil {
			p.err = fmt.Errorf("%s: %w", name, p.err)
			onFailure()
		}
	}()
	return p
}

// stop cancels the component and waits for it. It does nothing for nil.
func (p *component) stop() error {
	if p == nil {
		return nil
	}
	p.cancel()
	<-p.done
	return p.err
}

// Run starts a coordinator, calls body, and stops the coordinator when body returns. If a component
// fails, body's context is canceled. All events up to body's return are recorded before Run
// returns.
func Run(ctx context.Context, c Config, body func(context.Context, *Server) error) (err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	onFailure := func() { cancel(errComponentFailed) }
	var server, node, publishing, recorder, page *component
	var listener net.Listener // for the web page
	srv := &Server{
		NATS: NATSAccess{File: c.NATSFile, Trust: c.Coordinator.Trust}, trust: c.Coordinator.Trust,
	}
	// Stop in the reverse order of startup, so that the coordinator's last events are still
	// recorded and shown. NATS stops last.
	defer func() {
		var publishErr error
		if errors.Is(context.Cause(ctx), errComponentFailed) && errors.Is(err, context.Canceled) {
			err = nil // report the component's error instead
		}
		if srv.web != nil && !errors.Is(context.Cause(ctx), errComponentFailed) {
			srv.web.RefreshJobs(context.WithoutCancel(ctx))
		}
		err = errors.Join(err, node.stop())
		publishErr = publishing.stop()
		err = errors.Join(err, publishErr, srv.flushLogs(), recorder.stop(), srv.deliveries.finish(), page.stop(), server.stop())
		if page == nil && listener != nil {
			listener.Close()
		}
	}()
	if err := c.Coordinator.Validate(); err != nil { // first, because NATS reuses these settings
		return err
	}
	coordinator.LoadRevocations(c.Coordinator)
	if c.Web.enabled() { // first, so that a port in use fails at once
		if listener, err = c.Web.Listen(); err != nil {
			return err
		}
	}
	if server, err = srv.startNATS(ctx, c, onFailure); err != nil {
		return err
	}
	srv.Runs = newRunSinks(c)
	srv.Runs.LookupJob = srv.jobLookup(c.Coordinator.Token)
	srv.Runs.claim = func(run string) error { return srv.Coordinator.Files.ClaimRun(run) }
	srv.Metrics = prometheus.New(c.Coordinator.Version, prometheus.Source{Cluster: srv.readStats})
	srv.Runs.prometheusSink = srv.Metrics.Sink
	// The publisher forwards the cluster's own events to their runs and to c.OnEvent.
	publisher := &eventPublisher{server: srv, onEvent: c.OnEvent, token: c.Coordinator.Token, log: c.Log}
	c.Coordinator.NATSURL = srv.NATSURL
	c.Coordinator.DialNATS = srv.NATS.Dial
	c.Coordinator.Logger = c.Log
	if srv.NATSURL != "" && c.NATS != NATSEmbedded {
		c.Coordinator.NATSURLFor = func(cluster string) string { return nats.WithCluster(srv.NATSURL, cluster) }
	}
	c.Coordinator.OnEvent = func(e *mppb.Event) {
		publisher.add(e)
		if e.Topic == membership.TopicCheckpoint {
			srv.deliveries.queues[membership.TargetCheckpoints].Wake()
		}
	}
	if c.Replicate {
		c.Coordinator.RepairRun = srv.repairRun
	}
	c.Coordinator.ResolveOptions = resolveDeviceOptions
	c.Coordinator.FlushLogs = srv.flushLogs
	if c.Copies.to != nil {
		srv.copier = newCopier(srv, c)
		c.Coordinator.OpenCopy = srv.copier.open
		c.Coordinator.ListCopy = srv.copier.list
		c.Coordinator.RetryCopy = srv.copier.retry
	}
	if !c.Coordinator.Embedded { // `mp train` reports its job's end by exiting, which waits for the same
		c.Coordinator.DeliverResults = srv.deliverResults
	}
	if srv.Coordinator, err = coordinator.New(c.Coordinator); err != nil {
		return err
	}
	srv.deliveries = newDeliveries(srv, c)
	if listener != nil {
		if page, err = srv.startWeb(c, listener, onFailure); err != nil {
			return err
		}
	}
	publishing = startComponent("event publisher", onFailure, publisher.run)
	node = startComponent("coordinator", onFailure, srv.Coordinator.Run)
	if srv.NATSURL != "" {
		r := nats.DefaultRecorderConfig(srv.NATSURL, "mp-"+c.Coordinator.ID)
		r.Credentials.File = c.NATSFile
		r.Dial = srv.NATS.Dial
		r.Logger = c.Log
		if c.Coordinator.NATSURLFor != nil {
			r.Cluster = srv.Coordinator.ClusterName
		}
		if r.URL, r.TLS, err = srv.NATS.ResolveURL(srv.NATSURL); err != nil {
			return err
		}
		if srv.recorder, err = nats.NewRecorder(r); err != nil {
			return err
		}
		recorder = startComponent("recorder", onFailure, func(ctx context.Context) error { return srv.recorder.Run(ctx, srv.Runs.sink) })
	}
	if c.Replicate {
		defer startComponent("log replication", onFailure, srv.replicateLogs).stop()
	}
	if srv.copier != nil && !c.Coordinator.Embedded {
		defer startComponent("reconciliation of copies", onFailure, srv.copier.reconcileCopies).stop()
	}
	srv.deliveries.start()
	defer func() { err = errors.Join(err, srv.deliveries.stop()) }()
	return body(ctx, srv)
}

// errComponentFailed is the cause with which the server's context is canceled when a component
// fails.
var errComponentFailed = errors.New("a coordinator component failed")

// startNATS sets srv.NATSURL and starts the embedded NATS server, if one is configured, and waits
// until it is ready. Without an embedded server, the component is nil.
func (srv *Server) startNATS(ctx context.Context, c Config, onFailure func()) (*component, error) {
	if c.NATS == NATSNone || c.NATS == "" {
		if c.NATSListen != "" {
			return nil, fmt.Errorf("%w: --nats-listen %s applies only to the embedded NATS server; remove it or --nats none",
				job.ErrConfig, c.NATSListen)
		}
		if c.NATS == NATSNone {
			c.Log.Warn("--nats none discards all metrics: runs get no curves or validation results, cannot be verified, and do not reach MLflow")
		}
		return nil, nil
	}
	if c.NATS != NATSEmbedded {
		if c.NATSListen != "" {
			return nil, fmt.Errorf("%w: --nats-listen %s applies only to the embedded NATS server; remove it or --nats %s",
				job.ErrConfig, c.NATSListen, c.NATS)
		}
		if !strings.Contains(c.NATS, "://") {
			return nil, fmt.Errorf("%w: invalid --nats %q: expected embedded, none or a URL such as nats://host:4222",
				job.ErrConfig, c.NATS)
		}
		srv.NATSURL = c.NATS
		return nil, nil
	}
	host, _, err := net.SplitHostPort(c.Coordinator.Listen)
	if err != nil {
		return nil, fmt.Errorf("%w: invalid --listen %q: expected HOST:PORT", job.ErrConfig, c.Coordinator.Listen)
	}
	s := nats.DefaultServerConfig(c.NATSDir)
	s.Listen = c.NATSListen
	s.Logger = c.Log
	if s.Listen == "" {
		s.Listen = net.JoinHostPort(host, "0") // the same port at every start, if it is free
	}
	s.Credentials.Token = c.Coordinator.Token
	if c.Coordinator.LocalUser && !client.IsRemote(s.Listen) {
		s.LocalUser = func(local, remote net.Addr) bool {
			u, err := localuser.PeerOwner(local, remote)
			return err == nil && u.IsTrusted()
		}
	}
	if srv.trust != nil {
		s.TLS = srv.trust.ServerConfig(trust.Roles()...)
		s.IsRevoked = func(c tls.ConnectionState) bool {
			p, err := trust.PeerPrincipal(c)
			return err != nil || srv.trust.Revoked.Check(p, time.Now()) != nil
		}
		s.ReadOnly = func(c tls.ConnectionState) bool {
			p, err := trust.PeerPrincipal(c)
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
	p := startComponent("NATS", onFailure, server.Run)
	select {
	case <-server.Ready():
	case <-p.done:
		return p, context.Canceled // stop returns the component's own error
	case <-ctx.Done():
		return p, ctx.Err()
	}
	srv.NATS.Dial = server.Dial
	if rest, ok := strings.CutPrefix(server.URL(), "tls://"); ok {
		srv.NATSURL = clusterTLSScheme + rest // tells clients to use the cluster's certificates
		return p, nil
	}
	srv.NATSURL, err = withToken(server.URL(), c.Coordinator.Token)
	return p, err
}

// startWeb serves the web page of this node's runs and the cluster's jobs on a port.
func (srv *Server) startWeb(c Config, listener net.Listener, onFailure func()) (*component, error) {
	leader, err := srv.Client(c.Coordinator.Token)
	if err != nil {
		return nil, err
	}
	srv.web, err = c.Web.NewPage(web.Config{
		Runs: c.Coordinator.RunsDir, Jobs: webJobs{leader, srv.Coordinator.Archive}, Version: c.Coordinator.Version, Logger: c.Log,
	})
	if err != nil {
		return nil, errors.Join(err, leader.Close())
	}
	srv.PageURL = c.Web.PageURL(listener)
	srv.Runs.webSink = srv.web.Sink
	return startComponent("web page", onFailure, func(ctx context.Context) error {
		defer leader.Close()
		return c.Web.Serve(ctx, listener, srv.web, c.Log)
	}), nil
}

// withToken adds the token to a server URL. Only callers that have already presented the token
// receive this URL.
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

// Sync waits briefly until the recorder has written all events published so far.
func (srv *Server) Sync() { _ = srv.flushLogs() }

// Client returns a client for this node's address.
func (srv *Server) Client(token string) (*client.Client, error) {
	return client.NewClient(client.ClientConfig{
		Addresses: []string{srv.Coordinator.Address()}, Token: token, Dial: client.Dialer(srv.trust, trust.Coordinator),
	})
}

// jobLookup returns a function that finds a job by ID. It tries this node's state, which outlives
// the coordinator, and then the leader.
func (srv *Server) jobLookup(token string) func(id string) (*mppb.Job, error) {
	return func(id string) (*mppb.Job, error) {
		if j, err := srv.Coordinator.Job(id); err == nil {
			return j, nil
		}
		leader, err := srv.Client(token)
		if err != nil {
			return nil, err
		}
		defer leader.Close()
		d, err := client.ShowJob(context.Background(), leader, id)
		return d.GetJob(), err
	}
}
