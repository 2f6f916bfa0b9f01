package watch

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/server"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/metrics"
	"mp/run/metrics/nats"
)

// A Watcher has two sources of events: the coordinators' event log, with job states, views and faults, and NATS,
// with the workers' metrics.

// readEventLog returns the job's events from the coordinators' event log, and the sequence number of the
// next event. It has no timeout, because the client leaves a stalled leader, and an error would pass for the job's failure.
func (w *Watcher) readEventLog(ctx context.Context) (events []metrics.Event, next uint64, err error) {
	err = client.CallLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
		events = nil
		next = 0
		stream, err := c.Events(ctx, &mppb.EventsRequest{From: 1})
		if err != nil {
			return err
		}
		for {
			e, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
			next = e.Sequence + 1
			if w.isRelevant(e) {
				events = append(events, server.ToMetricsEvent(e))
			}
		}
	})
	return events, next, err
}

// isRelevant reports whether an event announces a new leader or belongs to the watched job. It
// excludes a worker's departure.
func (w *Watcher) isRelevant(e *mppb.Event) bool {
	if e.Job == "" {
		return e.Topic == "leader"
	}
	return e.Job == w.id && e.Topic != "leave" // the next view reports that a worker left
}

// followEventLog queues the relevant events of the event log from sequence number next on, and
// signals w.jobChanged for those about the job's state. It reconnects until ctx is done or the
// error is permanent.
func (w *Watcher) followEventLog(ctx context.Context, next uint64) error {
	config := w.clientConfig
	config.Logger = w.log // only this connection logs that the coordinators are unreachable
	leader, err := client.NewClient(config)
	if err != nil {
		return err
	}
	defer leader.Close()

	err = leader.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		stream, err := mppb.NewClusterClient(conn).Events(ctx, &mppb.EventsRequest{From: next, Follow: true})
		if err != nil {
			return err
		}
		for {
			e, err := stream.Recv()
			if errors.Is(err, io.EOF) {
				return status.Error(codes.Unavailable, "the event stream ended")
			}
			if err != nil {
				return err
			}
			next = e.Sequence + 1
			if !w.isRelevant(e) {
				continue
			}

			event := server.ToMetricsEvent(e)
			// An event with RecoverSeconds reports the recovery from a fault, not a new view.
			if event.View != nil && e.RecoverSeconds == 0 {
				event.View.Members = server.ViewMembers(ctx, w.client, e)
			}
			if !w.send(ctx, receivedEvent{Event: event}) {
				return ctx.Err()
			}
			if e.Topic == "job" {
				select {
				case w.jobChanged <- struct{}{}:
				default: // a poll is already pending
				}
			}
		}
	})
	if ctx.Err() != nil {
		return nil
	}
	return client.TranslateError(err)
}

// send queues an event. It returns false if ctx is done first.
func (w *Watcher) send(ctx context.Context, e receivedEvent) bool {
	select {
	case w.events <- e:
		return true
	case <-ctx.Done():
		return false
	}
}

// searchInterval is the interval between searches for NATS servers. Each coordinator may have one, and
// the set of coordinators can change.
const searchInterval = 3 * time.Second

// followNATS subscribes to the NATS server of every coordinator and queues the job's events, until ctx is done.
func (w *Watcher) followNATS(ctx context.Context) {
	var followers sync.WaitGroup
	defer followers.Wait()
	following := map[string]bool{}
	endSearch := w.newBacklogEnd(ctx)
	tick := time.NewTicker(searchInterval)
	defer tick.Stop()

	for {
		servers, hasLeader := w.findNATSServers(ctx)
		for url, addresses := range servers {
			if following[url] {
				continue
			}
			following[url] = true
			w.send(ctx, receivedEvent{backlogChange: 1})
			followers.Go(func() {
				if err := w.followServer(ctx, url, addresses); err != nil {
					w.log.Warn("cannot receive training metrics from NATS", "error", err)
				}
			})
		}

		if hasLeader {
			endSearch()
		} else {
			w.nodeTimeout = min(2*w.nodeTimeout, drainTimeout) // the link may be slow
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// followServer queues the job's stored events from one NATS server, then the end of that backlog, and then live events.
func (w *Watcher) followServer(ctx context.Context, url string, addresses []string) error {
	endBacklog := w.newBacklogEnd(ctx)
	defer endBacklog()
	f, node, err := w.newFollower(url, addresses)
	if err != nil {
		return err
	}
	defer node.Close()

	stored := true
	queue := func(e metrics.Event) { w.send(ctx, receivedEvent{Event: e, stored: stored}) }
	return f.Run(ctx, queue, func() {
		stored = false
		endBacklog()
	})
}

// newBacklogEnd returns a function that queues the end of one backlog. Only its first call has an effect.
func (w *Watcher) newBacklogEnd(ctx context.Context) func() {
	return sync.OnceFunc(func() { w.send(ctx, receivedEvent{backlogChange: -1}) })
}

// newFollower returns a follower (a subscriber to the job's stored and live events) of the NATS
// server at url, tunneled through the coordinator at addresses. The caller closes the returned
// client.
func (w *Watcher) newFollower(url string, addresses []string) (*nats.Follower, *client.Client, error) {
	kinds := []metrics.Kind{
		metrics.KindStart, metrics.KindStep, metrics.KindEpoch, metrics.KindValidation, metrics.KindMessage, metrics.KindView,
	}
	if w.opts.Detailed {
		kinds = append(kinds, metrics.KindWorker, metrics.KindGoodput)
	}

	c := nats.FollowConfig{Credentials: nats.Credentials{File: w.nats.File}, Job: w.id, Kinds: kinds, Logger: w.log}
	config := w.clientConfig
	config.Addresses = addresses
	node, err := client.NewClient(config)
	if err != nil {
		return nil, nil, err
	}

	c.Dial = server.NATSAccess{Dial: node.Tunnel}.Dialer(url)
	if c.URL, c.TLS, err = w.nats.ResolveURL(url); err != nil {
		node.Close()
		return nil, nil, err
	}
	f, err := nats.NewFollower(c)
	if err != nil {
		node.Close()
		return nil, nil, err
	}
	return f, node, nil
}

// findNATSServers maps the URL of each responding coordinator's NATS server to that coordinator's addresses.
// hasLeader is false if the leader's server is missing.
func (w *Watcher) findNATSServers(ctx context.Context) (urls map[string][]string, hasLeader bool) {
	urls = map[string][]string{}
	var cluster *mppb.ClusterStatus
	err := client.CallLeader(ctx, w.client, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		cluster, err = c.Status(ctx, &mppb.StatusRequest{})
		return err
	})
	if err != nil {
		return nil, false // the next search retries
	}

	if len(cluster.Nodes) < 2 {
		urls[cluster.NatsUrl] = w.clientConfig.Addresses // it may be behind a forwarded port
	} else {
		var mu sync.Mutex
		var wg sync.WaitGroup
		for _, node := range cluster.Nodes { // concurrently: one that is down takes nodeTimeout
			wg.Go(func() {
				url := w.queryNATSURL(ctx, node)
				mu.Lock()
				defer mu.Unlock()
				urls[url] = []string{node}
			})
		}
		wg.Wait()
	}
	delete(urls, "")
	return urls, cluster.NatsUrl == "" || urls[cluster.NatsUrl] != nil
}

// queryNATSURL returns the URL of one coordinator's NATS server, or "" if it has none or does not
// respond.
func (w *Watcher) queryNATSURL(ctx context.Context, node string) string {
	ctx, cancel := context.WithTimeout(ctx, w.nodeTimeout)
	defer cancel()
	config := w.clientConfig
	config.Addresses = []string{node}
	config.FailAfter = w.nodeTimeout
	leader, err := client.NewClient(config)
	if err != nil {
		return ""
	}
	defer leader.Close()

	url := ""
	_ = client.CallLeader(ctx, leader, func(ctx context.Context, c mppb.ClusterClient) error {
		// With Own, the coordinator reports its own status, even if it is not the leader.
		s, err := c.Status(ctx, &mppb.StatusRequest{Own: true})
		url = s.GetNatsUrl()
		return err
	})
	return url
}
