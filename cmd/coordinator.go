package cmd

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/coordinator"
	"mp/coordinator/server"
	"mp/job"
	"mp/metrics"
	"mp/protocol/client"
	"mp/protocol/health"
	"mp/protocol/mppb"
	"mp/worker/packs"
)

// coordinatorOptions is what `mp coordinator` is asked for.
type coordinatorOptions struct {
	config    coordinator.Config
	dataDir   string
	peers     string
	nats      string
	natsCreds string
	natsPort  string
	monitor   string
	copies    string
	images    string
	track     server.Tracking
	linger    time.Duration
	trust     client.Credentials
	web       webFlags
	page      server.Page // what web says
}

// newCoordinatorCommand returns `mp coordinator`.
func newCoordinatorCommand(e *cli.Env) *cobra.Command {
	o := coordinatorOptions{config: coordinator.DefaultConfig()}
	c := &cobra.Command{
		Use:   "coordinator",
		Short: "Run a coordinator: it assigns work and keeps jobs, logs and checkpoints",
		Long: "Run a cluster's coordinator, alone or as one of three or five. Workers join with `mp worker`, jobs are submitted with\n" +
			"`mp submit`. One of three coordinators may fail, or two of five; workers go on computing meanwhile. SIGTERM hands the\n" +
			"leadership to another coordinator.",
		Example: "  mp coordinator\n  mp coordinator --id a --listen 10.0.0.1:7070 --peers a=10.0.0.1:7070,b=10.0.0.2:7070,c=10.0.0.3:7070",
		Args:    cobra.NoArgs,
	}
	f, d := c.Flags(), o.config
	f.SortFlags = false
	f.StringVar(&o.config.ID, "id", "", "this coordinator's name; with --peers one of the names there; empty: "+d.ID+", or the name in --peers that has --listen's address")
	f.StringVar(&o.config.Listen, "listen", d.Listen, "HOST:PORT for workers, clients and other coordinators")
	f.StringVar(&o.config.Advertise, "advertise", "", "HOST:PORT at which others reach --listen, if it is a different one; empty: --listen")
	f.StringVar(&o.peers, "peers", "", "all coordinators, including this one: ID=HOST:PORT, separated by commas; empty: only this one")
	f.StringVar(&o.dataDir, "data-dir", d.DataDir, "folder for the raft log and NATS data, which must outlast restarts")
	f.StringVar(&o.config.RunsDir, "runs", d.RunsDir, "folder for the directories of runs")
	f.StringVar(&o.copies, "checkpoints", "", copiesHelp)
	f.StringVar(&o.images, "serve-data", "", "folder or archive of images, or folder of packs, for workers that have no --data; empty: none")
	f.StringVar(&o.nats, "nats", server.NATSEmbedded, "NATS server for metrics: embedded, none, or a URL")
	f.StringVar(&o.natsCreds, "nats-creds", "", "credentials file for a NATS server given by URL; empty: the URL contains the credentials, if any")
	f.StringVar(&o.natsPort, "nats-listen", "", "HOST:PORT of the embedded NATS server; empty: a free port, the same after a restart if possible")
	addMLflowFlags(f, &o.track)
	o.web.add(c)
	f.IntVar(&o.config.MinWorkers, "min-workers", d.MinWorkers, "smallest number of workers to run a job; with fewer it waits")
	f.IntVar(&o.config.ExpectedWorkers, "expect-workers", 0, "workers that the cluster is to have: a job that leaves its number of shards open gets one for so many; 0: for those that are there when it begins")
	f.DurationVar(&o.config.FailAfter, "fail-after", d.FailAfter, "how long a process may be silent before it counts as failed; all other time-outs follow from it, see mp doctor")
	f.BoolVar(&o.config.Dismiss, "dismiss", false, "stop the workers, with exit code 0, once every job has ended; otherwise they wait for the next one")
	f.DurationVar(&o.linger, "linger", 0, "when told to stop, go on until every worker has left, at most so long: for clusters whose processes are all told at once, as by scancel")
	f.StringVar(&o.monitor, "monitor", "", health.MonitorHelp)
	cli.AddTrustFlags(&o.trust, f, "the cluster's secret, the same on every coordinator; workers and clients use it or a join token; empty: none on this machine alone; "+
		"with other machines one is generated and kept in --data-dir")
	c.RunE = func(c *cobra.Command, _ []string) error {
		if err := o.complete(); err != nil {
			return err
		}
		return runCoordinator(c.Context(), e, o)
	}
	c.AddCommand(newMembersCommand(e), newBackupCommand(e), newRestoreCommand(e))
	return c
}

// complete reads --peers and finds out which of them this node is.
func (o *coordinatorOptions) complete() error {
	peers, err := parsePeers(o.peers)
	if err != nil {
		return err
	}
	o.config.Peers, o.config.DataDir = peers, filepath.Join(o.dataDir, checkpoint.RaftFolder)
	if o.config.ID != "" {
		return nil
	}
	if len(peers) == 0 {
		o.config.ID = coordinator.DefaultConfig().ID
		return nil
	}
	for _, p := range peers {
		if p.Address == o.config.Listen || p.Address == o.config.Advertise {
			o.config.ID = p.ID
			return nil
		}
	}
	return fmt.Errorf("%w: none of --peers has the address %s: give --id", job.ErrConfig, o.config.Listen)
}

// parsePeers reads ID=HOST:PORT with commas between.
func parsePeers(list string) ([]coordinator.Peer, error) {
	if list == "" {
		return nil, nil
	}
	var peers []coordinator.Peer
	for word := range strings.SplitSeq(list, ",") {
		id, address, ok := strings.Cut(strings.TrimSpace(word), "=")
		if _, _, err := net.SplitHostPort(address); !ok || id == "" || err != nil {
			return nil, fmt.Errorf("%w: --peers %q: want ID=HOST:PORT, several separated by commas", job.ErrConfig, word)
		}
		peers = append(peers, coordinator.Peer{ID: id, Address: address})
	}
	return peers, nil
}

// serving is what `mp coordinator --json` prints once it listens.
type serving struct {
	ID      string `json:"id"`
	Address string `json:"address"`
	NATS    string `json:"nats"` // without its secret; empty: none
	Web     string `json:"web"`  // the page; empty: none
}

// runCoordinator serves until ctx ends.
func runCoordinator(ctx context.Context, e *cli.Env, o coordinatorOptions) error {
	page, err := o.web.options(o.trust.Shared())
	if err != nil {
		return err
	}
	o.page, o.config.Version = page, cli.Version()
	log := e.Logger(slog.LevelWarn) // events are printed anyway
	return health.Serve(ctx, health.Config{Address: o.monitor, Plain: o.trust.TLS == client.TLSOff}, log, func(ctx context.Context, m *health.Monitor) error {
		return coordinate(ctx, e, o, m, log)
	})
}

// coordinate is runCoordinator beside what a supervisor asks.
func coordinate(ctx context.Context, e *cli.Env, o coordinatorOptions, m *health.Monitor, log *slog.Logger) error {
	if err := o.config.Validate(); err != nil { // before others are asked for the secret
		return err
	}
	if err := checkTracking(o.track); err != nil {
		return err
	}
	copies, err := server.NewCopying(e.Lookup, o.copies)
	if err != nil {
		return err
	}
	if o.images != "" {
		train, val, err := cli.OpenBoth(ctx, e, o.images, cli.PackOptions{})
		if err != nil {
			return fmt.Errorf("--serve-data: %w", err)
		}
		defer train.Close()
		defer val.Close()
		o.config.Images = packs.NewServer(train, val)
	}
	base, err := server.SetUpCA(ctx, &server.CAConfig{Coordinator: &o.config, DataDir: o.dataDir, NATSListen: o.natsPort, Trust: o.trust}, log)
	if err != nil {
		return err
	}
	o.page.Plain = o.trust.TLS == client.TLSOff
	if o.page, err = o.page.Prepare(base.Authority, o.config.Trust, o.config.Advertised()); err != nil {
		return err
	}
	m.Identify(o.config.Trust)
	told := ctx.Done()
	if o.linger > 0 {
		lasting, end := context.WithCancel(context.WithoutCancel(ctx))
		defer end()
		defer context.AfterFunc(ctx, func() { time.AfterFunc(o.linger, end) })()
		ctx = lasting
	}
	return server.Run(ctx, server.Config{
		Coordinator: o.config, NATS: o.nats, NATSFile: o.natsCreds, NATSDir: filepath.Join(o.dataDir, checkpoint.NATSFolder), NATSListen: o.natsPort, Log: log, Archive: true,
		Web: o.page, Copies: copies, Track: o.track,
		Story: func(event *mppb.Event) {
			if event.Topic == "leave" && event.Job != "" {
				return // the view that follows from it says it again, and what became of the work
			}
			fmt.Fprintln(e.Human(), cli.EventLine(server.NewEventInfo(event)))
		},
	}, func(ctx context.Context, h *server.Server) error {
		m.Show(h.Coordinator.Alive, h.Numbers.Handler())
		m.Watch(h.Coordinator.Ready)
		if e.JSON {
			if err := e.PrintJSON(serving{o.config.ID, h.Coordinator.Address(), server.WithoutUser(h.NATSURL), h.Page}); err != nil {
				return err
			}
		} else {
			fmt.Fprintf(e.Human(), "%s  %s listens on %s; runs go to %s\n", time.Now().Format(time.TimeOnly), o.config.ID, h.Coordinator.Address(), o.config.RunsDir)
			for _, line := range base.Invitation(o.config, h.Coordinator.Address(), e.OnTerminal()) {
				fmt.Fprintf(e.Human(), "%10s%s\n", "", line)
			}
			if h.Page != "" {
				fmt.Fprintf(e.Human(), "%10sweb page: %s\n", "", o.page.Link(h.Page, e.OnTerminal()))
			}
		}
		select {
		case <-told:
			untilAlone(ctx, h.Coordinator)
		case <-ctx.Done():
		}
		return nil
	})
}

// untilAlone waits until no worker is connected.
func untilAlone(ctx context.Context, c *coordinator.Coordinator) {
	for ctx.Err() == nil {
		workers := c.Facts().Workers
		if workers[metrics.WorkerComputing]+workers[metrics.WorkerCopying]+workers[metrics.WorkerWaiting] == 0 {
			return
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}
