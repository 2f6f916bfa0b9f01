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

	"mp/job"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/web"
)

// Page says where the page is served.
type Page struct {
	Address string   // HOST:PORT; HTTPNone or empty: nowhere
	Token   string   // a secret that it takes, beside the cluster's; empty: none
	GiveWay bool     // take a free port where that one is taken
	Cert    string   // file of a certificate that browsers know; empty: there is none
	Key     string   // file of its key
	Hosts   []string // names of proxies before it, with their ports where those are not the usual ones
	Plain   bool     // HTTP also for other machines

	// Prepare fills these in.
	who  *trust.Identity // its certificate; nil: plain HTTP
	keys keys
}

// Prepare gives a page the tokens that it takes and, where other machines reach it, a certificate: from files, of the authority if
// there is one, else that of the process, which may be nil. More are addresses at which it is reached too.
func (o Page) Prepare(a *trust.Authority, own *trust.Identity, more ...string) (Page, error) {
	if !o.wanted() {
		return o, nil
	}
	remote := client.IsRemote(o.Address)
	if a == nil && own == nil && o.Token != "" && remote && !o.Plain { // a page without a cluster that speaks TLS: the token is its secret
		var err error
		if a, err = trust.NewAuthority(o.Token, time.Now); err != nil {
			return o, fmt.Errorf("%w: --token: %w", job.ErrConfig, err)
		}
	}
	if a == nil && o.Token == "" && remote {
		return o, fmt.Errorf("%w: --http %s is reachable from other machines and the page can cancel jobs, so it needs authentication: pass --token or, for a "+
			"coordinator, --tls on; or listen on 127.0.0.1 and use ssh -L 7080:127.0.0.1:7080", job.ErrConfig, o.Address)
	}
	o.keys = keys{secret: o.Token, link: trust.NewSecret(), authority: a}
	if own != nil {
		o.keys.revoked = &own.Revoked
	}
	var err error
	switch {
	case o.Cert != "":
		if o.who, err = trust.PageFiles(o.Cert, o.Key, time.Now); err != nil {
			err = fmt.Errorf("%w: --http-cert: %w", job.ErrConfig, err)
		}
	case !remote || o.Plain:
	case a != nil:
		var hosts []string
		if hosts, err = PageHosts(append([]string{o.Address}, more...)...); err == nil {
			o.who, err = a.Page(hosts)
		}
	default:
		o.who = own
	}
	return o, err
}

// Visitor says who shows a token to a page that is prepared.
func (o Page) Visitor(token string) (web.Visitor, error) { return o.keys.visitor(token) }

// PageHosts are the names and addresses by which browsers may reach this machine: its own, and those in a list of HOST:PORT or HOST.
func PageHosts(more ...string) ([]string, error) {
	hosts := []string{"localhost", "127.0.0.1", "::1", client.HostName()}
	for _, address := range more {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			host = address
		}
		if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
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

func (o Page) wanted() bool { return o.Address != "" && o.Address != HTTPNone }

// Validate says what is wrong with the flags.
func (o Page) Validate() error {
	if !o.wanted() {
		return nil
	}
	if _, _, err := net.SplitHostPort(o.Address); err != nil {
		return fmt.Errorf("%w: invalid --http %q: expected HOST:PORT or none", job.ErrConfig, o.Address)
	}
	for _, name := range o.Hosts {
		if u, err := url.Parse("http://" + name); err != nil || u.Host != name || u.Hostname() == "" {
			return fmt.Errorf("%w: invalid --http-host %q: expected the host name that browsers use, such as hub.example or hub.example:8000", job.ErrConfig, name)
		}
	}
	if (o.Cert == "") != (o.Key == "") {
		return fmt.Errorf("%w: --http-cert and --http-key must be given together", job.ErrConfig)
	}
	return nil
}

// Link is the page's address for a person. On a terminal it has a token that opens the page for as long as this process runs;
// a file could be read by others.
func (o Page) Link(address string, terminal bool) string {
	if terminal && o.keys.link != "" {
		address += "?token=" + o.keys.link
	}
	return address + o.Known()
}

// Known is how a person knows the page's certificate, which no browser does.
func (o Page) Known() string {
	if o.who == nil {
		return ""
	}
	return "\n" + strings.Repeat(" ", 20) + "certificate SHA-256 fingerprint: " + o.who.Fingerprint()
}

// Listen opens the port.
func (o Page) Listen() (net.Listener, error) {
	l, err := net.Listen("tcp", o.Address)
	if errors.Is(err, syscall.EADDRINUSE) && o.GiveWay {
		host, _, _ := net.SplitHostPort(o.Address) // validate has seen it
		return net.Listen("tcp", net.JoinHostPort(host, "0"))
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("serve the web page: --http %s: address already in use; choose another port, 0 for any free port, or none", o.Address)
	}
	if err != nil {
		return nil, fmt.Errorf("serve the web page: %w", err)
	}
	return l, nil
}

// PageURL is the address under which a person on this machine opens what listens there.
func (o Page) PageURL(l net.Listener) string {
	scheme := "http://"
	if o.who != nil {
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

// endWithin bounds how long the end waits for browsers to take the last events.
const endWithin = 2 * time.Second

// Serve serves the page on a port until ctx ends; browsers get the last events then.
func (o Page) Serve(ctx context.Context, l net.Listener, page *web.Server, log *slog.Logger) error {
	server := &http.Server{Handler: page, ConnContext: web.ConnContext, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 1 << 16,
		ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
	failed := make(chan error, 1)
	go func() { failed <- serveHTTP(server, l, o.who) }()
	select {
	case err := <-failed:
		return fmt.Errorf("serve the web page: %w", err)
	case <-ctx.Done():
	}
	page.Close()
	last, cancel := context.WithTimeout(context.Background(), endWithin)
	defer cancel()
	if server.Shutdown(last) != nil {
		server.Close() // a browser that takes nothing does not hold up the end
	}
	<-failed
	return nil
}

// serveHTTP serves with a certificate, or plainly where there is none.
func serveHTTP(s *http.Server, l net.Listener, who *trust.Identity) error {
	if who == nil {
		return s.Serve(l)
	}
	s.TLSConfig = who.Public()
	return s.ServeTLS(l, "", "")
}

// pageJobs is the cluster as the page sees it.
type pageJobs struct {
	client  *client.Client
	archive func() []*mppb.Job
}

func (w pageJobs) List(ctx context.Context) ([]web.Job, error) {
	var all []web.Job
	err := client.AskLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
		reply, err := c.Jobs(ctx, &mppb.JobsRequest{})
		all = nil
		for _, j := range append(w.archive(), reply.GetJobs()...) {
			all = append(all, webJob(j))
		}
		return err
	})
	return all, err
}

func (w pageJobs) Show(ctx context.Context, id string) (web.Detail, error) {
	var reply *mppb.JobDetail
	err := client.AskLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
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
		d.Workers = append(d.Workers, web.Member{Worker: i.Worker, Name: i.Name, Host: i.Host, Device: i.Device, State: i.State, Phase: i.Phase, Standby: i.Standby})
	}
	all := NewJobDetail(reply)
	d.Ledger, d.Checkpoints = all.Ledger, all.Checkpoints
	return d, nil
}

// steerVerbs are the page's words for what can be done with a job.
func steerVerbs() map[web.Verb]mppb.SteerRequest_Verb {
	return map[web.Verb]mppb.SteerRequest_Verb{
		web.Pause: mppb.SteerRequest_PAUSE, web.Resume: mppb.SteerRequest_RESUME, web.Drain: mppb.SteerRequest_DRAIN, web.Cancel: mppb.SteerRequest_CANCEL,
	}
}

func (w pageJobs) Steer(ctx context.Context, id string, v web.Verb, by string) (web.Job, error) {
	verb, ok := steerVerbs()[v]
	if !ok {
		return web.Job{}, fmt.Errorf("%w: unknown job action %q", web.ErrRefused, v)
	}
	ctx, cancel := context.WithTimeout(ctx, client.SyncWithin)
	defer cancel()
	var j *mppb.Job
	err := client.AskLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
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
	return web.Job{ID: j.Id, State: strings.ToLower(j.State.String()), Reason: j.Reason, Directory: j.Directory, Update: j.Update, Updates: j.Updates,
		SHA256: j.GetOutcome().GetSha256(), Kind: j.Kind, Priority: j.Priority, Workers: j.WorkerNames, Waiting: j.Waiting}
}

// Words of --http beside HOST:PORT, and where the page is when nobody says otherwise.
const (
	HTTPNone    = "none"
	DefaultHTTP = "127.0.0.1:7080"
)
