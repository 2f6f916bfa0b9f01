package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/web"
)

// WebConfig configures the web page's server.
type WebConfig struct {
	Address      string   // HOST:PORT; HTTPNone or empty disables the page
	Token        string   // a secret accepted in addition to the cluster's; may be empty
	PortFallback bool     // use a free port if this one is taken
	Cert         string   // file of a certificate that browsers trust; may be empty
	Key          string   // file of its private key
	Hosts        []string // host names of reverse proxies, with any non-default ports
	Plain        bool     // serve plain HTTP even to other machines

	// Prepare fills these in.
	identity *trust.Identity // the page's certificate; nil means plain HTTP
	auth     webAuth         // checks visitors' tokens
}

// Prepare returns the configuration with authentication and TLS set up. The certificate comes from
// Cert or, for a page that other machines can reach, from a, the cluster's certificate authority,
// or else from own, the process's TLS identity. Both may be nil. more lists further addresses for
// the certificate.
func (c WebConfig) Prepare(a *trust.Authority, own *trust.Identity, more ...string) (WebConfig, error) {
	if !c.enabled() {
		return c, nil
	}
	remote := client.IsRemote(c.Address)
	noClusterTLS := a == nil && own == nil
	needsTLS := remote && !c.Plain
	if a != nil && trust.IsToken(c.Token) { // the coordinator's own join token can expire and be revoked like any other
		c.Token = ""
	}
	if noClusterTLS && c.Token != "" { // derive an authority from the token; a short one is only a password
		var err error
		if a, err = trust.NewAuthority(c.Token, time.Now); err != nil && needsTLS {
			return c, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
		}
	}
	if a == nil && c.Token == "" && remote {
		return c, fmt.Errorf(
			"%w: --http %s is reachable from other machines and the page shows images and can cancel jobs, so it needs authentication: pass --token or, for a "+
				"coordinator, --tls on; or listen on 127.0.0.1 and use ssh -L 7080:127.0.0.1:7080", job.ErrConfig, c.Address)
	}
	c.auth = webAuth{secret: c.Token, urlToken: trust.NewSecret(), authority: a}
	if trust.IsToken(c.Token) { // mp token accepts no such secret
		c.auth.authority = nil
	}
	if own != nil {
		c.auth.revoked = &own.Revoked
	}
	var err error
	switch {
	case c.Cert != "":
		if c.identity, err = trust.LoadWebIdentity(c.Cert, c.Key, time.Now); err != nil {
			err = fmt.Errorf("%w: --http-cert: %w", job.ErrConfig, err)
		}
	case !needsTLS:
		return c, nil
	case a != nil:
		var hosts []string
		if hosts, err = PageHosts(append([]string{c.Address}, more...)...); err == nil {
			c.identity, err = a.WebIdentity(hosts)
		}
	default:
		c.identity = own
	}
	return c, err
}

// Authenticate returns the visitor that a token identifies. Prepare must have been called.
func (c WebConfig) Authenticate(token string) (web.Visitor, error) { return c.auth.authenticate(token) }

// NewPage returns a page with c's access rules. Prepare must have been called.
func (c WebConfig) NewPage(page web.Config) (*web.Server, error) {
	if page.AcceptsRoleTokens = c.auth.authority != nil; page.AcceptsRoleTokens && c.auth.revoked == nil {
		c.auth.followFiles(page)
	}
	page.Visitor = c.Authenticate
	page.Hosts = c.Hosts
	page.LoginLimiter = trust.NewLimiter(guessBurst, guessPerSecond, time.Now)
	return web.New(page)
}

// PageHosts returns the names and addresses at which browsers may reach this machine: its own, and
// the hosts in more, each HOST:PORT or HOST.
func PageHosts(more ...string) ([]string, error) {
	hosts := []string{"localhost", "127.0.0.1", "::1", client.HostName()}
	for _, address := range more {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			host = address
		}
		isWildcard := host == "" || net.ParseIP(host).IsUnspecified()
		if isWildcard {
			continue
		}
		hosts = append(hosts, host)
	}
	all, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list this machine's addresses for the web page's certificate: %w", err)
	}
	for _, address := range all {
		if network, ok := address.(*net.IPNet); ok {
			hosts = append(hosts, network.IP.String())
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts), nil
}

func (c WebConfig) enabled() bool { return c.Address != "" && c.Address != HTTPNone }

// Validate checks the --http flags.
func (c WebConfig) Validate() error {
	if !c.enabled() {
		return nil
	}
	if _, _, err := net.SplitHostPort(c.Address); err != nil {
		return fmt.Errorf("%w: invalid --http %q: expected HOST:PORT or none", job.ErrConfig, c.Address)
	}
	for _, name := range c.Hosts {
		if u, err := url.Parse("http://" + name); err != nil || u.Host != name || u.Hostname() == "" {
			return fmt.Errorf(
				"%w: invalid --http-host %q: expected the host name that browsers use, such as hub.example or hub.example:8000",
				job.ErrConfig, name)
		}
	}
	if (c.Cert == "") != (c.Key == "") {
		return fmt.Errorf("%w: --http-cert and --http-key must be given together", job.ErrConfig)
	}
	return nil
}

// Link returns the page's URL for display. On a terminal it includes a token that is valid while
// this process runs. Other output omits the token, because other users might read it.
func (c WebConfig) Link(address string, terminal bool) string {
	if terminal && c.auth.urlToken != "" {
		address += "?token=" + c.auth.urlToken
	}
	return address + c.FingerprintLine()
}

// FingerprintLine returns a line with the certificate's fingerprint, so that a user can verify a certificate
// that browsers do not trust. It is empty without TLS.
func (c WebConfig) FingerprintLine() string {
	if c.identity == nil {
		return ""
	}
	return "\n" + strings.Repeat(" ", 20) + "certificate SHA-256 fingerprint: " + c.identity.Fingerprint()
}

// Listen opens the page's listener.
func (c WebConfig) Listen() (net.Listener, error) {
	l, err := net.Listen("tcp", c.Address)
	if errors.Is(err, syscall.EADDRINUSE) && c.PortFallback {
		host, _, _ := net.SplitHostPort(c.Address) // checked by Validate
		return net.Listen("tcp", net.JoinHostPort(host, "0"))
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("serve the web page: --http %s: address already in use; choose another port, 0 for any free port, or none",
			c.Address)
	}
	if err != nil {
		return nil, fmt.Errorf("serve the web page: %w", err)
	}
	return l, nil
}

// PageURL returns the URL at which a local browser reaches the listener.
func (c WebConfig) PageURL(l net.Listener) string {
	scheme := "http://"
	if c.identity != nil {
		scheme = "https://"
	}
	host, port, err := net.SplitHostPort(l.Addr().String())
	if err != nil {
		return scheme + l.Addr().String()
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		host = client.HostName()
	}
	return scheme + net.JoinHostPort(host, port) + "/"
}

// shutdownTimeout limits how long shutdown waits for browsers to receive the last events.
const shutdownTimeout = 2 * time.Second

// Serve serves the page on l until ctx is done, and then flushes the last events to browsers.
func (c WebConfig) Serve(ctx context.Context, l net.Listener, page *web.Server, log *slog.Logger) error {
	server := &http.Server{
		Handler: page, ConnContext: web.ConnContext, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute,
		MaxHeaderBytes: 1 << 16, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	failed := make(chan error, 1)
	go func() { failed <- serveHTTP(server, l, c.identity) }()
	select {
	case err := <-failed:
		return fmt.Errorf("serve the web page: %w", err)
	case <-ctx.Done():
	}
	page.Close()
	shutdownCtx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if server.Shutdown(shutdownCtx) != nil {
		server.Close() // a stalled browser must not block shutdown
	}
	<-failed
	return nil
}

// serveHTTP serves HTTPS, or plain HTTP if identity is nil.
func serveHTTP(s *http.Server, l net.Listener, identity *trust.Identity) error {
	if identity == nil {
		return s.Serve(l)
	}
	s.TLSConfig = identity.PublicServerConfig()
	return s.ServeTLS(l, "", "")
}

// webJobs gives the web page access to the cluster's jobs.
type webJobs struct {
	client  *client.Client     // for calls to the leader
	archive func() []*mppb.Job // lists the old jobs, which the Jobs RPC omits from its first page
}

func (w webJobs) List(ctx context.Context) ([]web.Job, error) {
	var all []web.Job
	err := client.CallLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
		current, err := client.ListCurrentJobs(ctx, c)
		all = nil
		for _, j := range append(w.archive(), current...) {
			all = append(all, webJob(j))
		}
		return err
	})
	return all, err
}

func (w webJobs) Show(ctx context.Context, id string) (web.Detail, error) {
	var reply *mppb.JobDetail
	err := client.CallLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		reply, err = c.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	if err != nil {
		return web.Detail{}, err
	}
	d := web.Detail{Job: webJob(reply.Job)}
	for _, m := range reply.Workers {
		i := newWorkerInfo(m)
		d.Workers = append(d.Workers, web.Member{
			Worker: i.Worker, Name: i.Name, Host: i.Host, Device: i.Device, State: i.State, Phase: i.Phase, Standby: i.Standby,
			Status: web.MemberStatus{
				Update: int(m.Update), ShardSeconds: m.ShardSeconds, ImagesPerSecond: m.ImagesPerSecond,
				MemoryBytes: int64(m.MemoryBytes), ArrivalSkew: m.ArrivalSkew, StepTime: i.StepTime,
			},
		})
	}
	all := NewJobDetail(reply)
	d.Ledger = all.Ledger
	d.Checkpoints = all.Checkpoints
	return d, nil
}

// jobActions maps the page's job actions to the protocol's.
func jobActions() map[web.JobAction]mppb.SteerRequest_Verb {
	return map[web.JobAction]mppb.SteerRequest_Verb{
		web.Pause:  mppb.SteerRequest_PAUSE,
		web.Resume: mppb.SteerRequest_RESUME,
		web.Drain:  mppb.SteerRequest_DRAIN,
		web.Cancel: mppb.SteerRequest_CANCEL,
	}
}

// ControlJob pauses, resumes, drains or cancels a job on behalf of the visitor named by, and
// returns the updated job.
func (w webJobs) ControlJob(ctx context.Context, id string, v web.JobAction, by string) (web.Job, error) {
	verb, ok := jobActions()[v]
	if !ok {
		return web.Job{}, fmt.Errorf("%w: unknown job action %q", web.ErrRefused, v)
	}
	ctx, cancel := context.WithTimeout(ctx, client.ShortTimeout)
	defer cancel()
	var j *mppb.Job
	err := client.CallLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		j, err = c.Steer(ctx, &mppb.SteerRequest{Id: id, Verb: verb, By: by})
		return err
	})
	if errors.Is(err, client.ErrRefused) {
		return web.Job{}, fmt.Errorf("%w: %s", web.ErrRefused, strings.TrimPrefix(err.Error(), client.ErrRefused.Error()+": "))
	}
	if err != nil {
		return web.Job{}, err
	}
	return webJob(j), nil
}

func webJob(j *mppb.Job) web.Job {
	return web.Job{
		ID: j.Id, State: client.FormatState(j), Reason: j.Reason, Directory: j.Directory, Update: j.Update, Updates: j.Updates,
		SHA256: j.GetOutcome().GetSha256(), Kind: j.Kind, Priority: j.Priority, Workers: j.WorkerNames, Waiting: j.Waiting,
		Undelivered: DescribeFailures(ListDeliveries(j)),
	}
}

// The value of --http that disables the page, and the flag's default.
const (
	HTTPNone    = "none"
	DefaultHTTP = "127.0.0.1:7080"
)
