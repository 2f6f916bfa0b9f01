package coordinator

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"time"

	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/badinput"
	"mp/protocol/mppb"
	"mp/protocol/trust"
	"mp/run/checkpoint"
)

// ErrConfig is wrapped by the errors of Validate and New if the configuration or the data directory
// is unusable. Retrying does not help.
var ErrConfig = badinput.New("invalid coordinator configuration")

// Config configures one coordinator. New keeps a copy.
type Config struct {
	// ID is this node's name in the cluster. It must not change for the lifetime of DataDir.
	ID string
	// Listen is the host:port for workers, clients and other coordinators. Port 0 picks a free
	// port, which works only for a single-node cluster. It is ignored if Listener is set.
	Listen string
	// Listener, if set, is used instead of Listen. The coordinator closes it.
	Listener net.Listener
	// Advertise is the host:port at which others reach this node. It defaults to the node's address
	// in Peers or, for a single node, to the listen address.
	Advertise string
	// Peers lists all nodes, including this one: an odd number of at most seven, or none for a
	// single node. Every node needs the same list. An address may change between starts; an ID may
	// not.
	Peers []Peer
	// DataDir holds only this node's raft log and snapshots. It is created if missing.
	DataDir string
	// RunsDir contains the run directories. It is created if missing.
	RunsDir string
	// FailAfter is the heartbeat timeout after which a worker or node counts as failed, at least
	// 100 ms. All other timeouts derive from it; see membership.Timeouts.
	FailAfter time.Duration
	// Timeouts, if set, overrides the timeouts derived from FailAfter. It is for cluster tests.
	Timeouts *membership.TimeoutConfig
	// MinWorkers is the default number of workers that a job needs to run; at least 1.
	MinWorkers int
	// StandbyAfter is how long a worker must slow a job down before it is put on standby. 0
	// disables standby.
	StandbyAfter time.Duration
	// Version is the program's version. Workers, clients and peers with another are rejected. Empty
	// disables the check.
	Version string
	// NATSURL is the NATS message server to which workers publish metrics. Empty disables
	// publishing.
	NATSURL string
	// NATSURLFor returns the URL for the named cluster on a NATS server that clusters may share. If
	// nil, NATSURL is used.
	NATSURLFor func(cluster string) string
	// DialNATS connects to the embedded NATS server and ignores the address. It is nil without such
	// a server.
	DialNATS trust.Dialer
	// Token is the shared secret that workers, clients and other coordinators must present. Empty
	// disables the check.
	Token string
	// LocalUser admits local connections from this process's user or root without a token, and
	// requires one from all others. It is for a coordinator that listens on the loopback interface
	// without Trust.
	LocalUser bool
	// Trust enables mutual TLS, where certificates identify callers, and excludes Token. Nil means
	// plain TCP.
	Trust *trust.Identity
	// Signer exchanges join tokens (expiring secrets that grant a role) for certificates and
	// requires Trust. Nil disables the exchange.
	Signer *trust.Signer
	// Logger receives notable state changes at level Info. Nil disables logging.
	Logger *slog.Logger
	// OnEvent is called on the leader for every new cluster event, in raft order, from one
	// goroutine. It must not block for long: once a few thousand events are queued, the state
	// machine blocks. It may miss a leader's last events, which the Events RPC still returns. If
	// nil, events are logged.
	OnEvent func(*mppb.Event)
	// StopWorkersWhenIdle makes the workers exit once no job is left.
	StopWorkersWhenIdle bool
	// Embedded means that the coordinator runs inside `mp train`, which locks the run directory
	// itself and resumes a job on whatever devices its machine has.
	Embedded bool
	// ExpectedWorkers is the total number of workers, or 0 if unknown. Once they have joined, a job
	// waits for no others.
	ExpectedWorkers int
	// ResolveOptions chooses the options that a job leaves open; see membership.LeaderConfig. It may be nil.
	ResolveOptions func(membership.UnresolvedJob) (options map[string]json.RawMessage, why string)
	// LocalPaths are files that a job may refer to without uploading them. `mp train` sets it,
	// because its workers are local.
	LocalPaths []string
	// Images serves packs to workers that lack them. Nil disables the service.
	Images mppb.ImagesServer
	// DatasetBytes limits the total size of uploaded packs. With 0, only free disk space limits it.
	DatasetBytes int64
	// Retention is how long a job that has ended keeps checkpoints other than its latest and best. 0 means for ever.
	Retention time.Duration
	// ResumedEpochs is the number of epochs that the run of an embedded coordinator had at its start. A job
	// does not fail for the lost best checkpoint of one of them.
	ResumedEpochs int
	// DeliverResults is the last call before a job is done. It blocks while it sends the checked files
	// elsewhere, and adds to the findings what it stopped waiting for. It may be nil.
	DeliverResults func(context.Context, *mppb.Job, *membership.ResultFindings)
	// FlushLogs is called before a job is done, which waits while it returns an error. It may be nil.
	FlushLogs func() error
	// RepairRun rewrites a job's damaged job file, and drops the damaged lines of its unrecorded logs.
	// It restores their lost events from the run's copy. It may be nil.
	RepairRun func(job string) error
	// OpenCopy opens the copy of a run file, named RUN/PATH, that no coordinator has any more. Its error
	// matches fs.ErrNotExist if there is none. It may be nil.
	OpenCopy func(ctx context.Context, key string) (io.ReadCloser, error)
	// ListCopy lists the copy of the run in a directory. It needs OpenCopy, and may be nil.
	ListCopy func(ctx context.Context, directory string) (checkpoint.CopyListing, error)
	// RetryCopy repeats a job's failed delivery to --checkpoints, and blocks until that or ctx ends. It may be nil.
	RetryCopy func(ctx context.Context, job string)

	hooks hooks // replace the disk and the network in tests
}

// Peer is a coordinator node.
type Peer = rpc.Peer

// DefaultConfig returns the configuration of a single node on local port 7070, except for its DataDir.
func DefaultConfig() Config {
	return Config{
		ID:         "coordinator-1",
		Listen:     "127.0.0.1:7070",
		RunsDir:    "runs",
		FailAfter:  time.Second,
		MinWorkers: 1,
	}
}

// Validate returns an error that wraps ErrConfig if the configuration is invalid.
func (c Config) Validate() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("%w: %s", ErrConfig, fmt.Sprintf(format, args...))
	}
	switch {
	case c.ID == "":
		return bad("the node ID is empty")
	case c.DataDir == "":
		return bad("a data directory is required for the raft log")
	case c.RunsDir == "":
		return bad("a runs directory is required")
	case c.FailAfter < 100*time.Millisecond || c.FailAfter > 10*time.Minute:
		return bad("fail-after is %s; it must be between 100ms and 10m", c.FailAfter)
	case c.ExpectedWorkers < 0:
		return bad("the expected number of workers is %d; it must be 1 or more, or 0 if unknown", c.ExpectedWorkers)
	case c.Retention < 0:
		return bad("checkpoint-retention is %s; it must be a duration such as 168h, or 0 to delete nothing", c.Retention)
	case c.StandbyAfter < 0 || c.StandbyAfter > 24*time.Hour:
		return bad("standby-after is %s; it must be between 0 and 24h", c.StandbyAfter)
	case c.MinWorkers < 1:
		return bad("the minimum number of workers is %d; it must be at least 1", c.MinWorkers)
	case c.Trust != nil && c.Token != "":
		return bad("both certificate and token authentication are configured; use one")
	case c.Trust == nil && c.Signer != nil:
		return bad("certificates are issued but not required")
	}
	if c.Listener == nil {
		if _, _, err := net.SplitHostPort(c.Listen); err != nil {
			return bad("invalid listen address %q: expected HOST:PORT", c.Listen)
		}
	}
	if c.Advertise != "" {
		if _, _, err := net.SplitHostPort(c.Advertise); err != nil {
			return bad("invalid advertised address %q: expected HOST:PORT", c.Advertise)
		}
	}
	if len(c.Peers) == 0 {
		host, _, err := net.SplitHostPort(c.Listen)
		listensOnWildcard := c.Listener == nil && err == nil && isWildcardHost(host)
		if listensOnWildcard && c.Advertise == "" {
			return bad("%s is a wildcard address; set the address that other machines connect to with --advertise HOST:PORT", c.Listen)
		}
		return nil
	}
	if len(c.Peers)%2 == 0 || len(c.Peers) > 7 {
		return bad("%d coordinators: use 1, 3, 5 or 7, since an even number adds no fault tolerance", len(c.Peers))
	}
	for i, p := range c.Peers {
		host, port, err := net.SplitHostPort(p.Address)
		hasPort := port != "" && port != "0"
		switch {
		case p.ID == "":
			return bad("the coordinator at %q has no ID", p.Address)
		case err != nil || host == "" || !hasPort:
			return bad("address %q of coordinator %s is not a HOST:PORT that other machines can reach", p.Address, p.ID)
		case slices.ContainsFunc(c.Peers[:i], func(o Peer) bool { return o.ID == p.ID || o.Address == p.Address }):
			return bad("coordinator %s at %s is listed twice", p.ID, p.Address)
		}
	}
	if !slices.ContainsFunc(c.Peers, func(p Peer) bool { return p.ID == c.ID }) {
		return bad("node ID %q is not in the list of coordinators; every node needs the full list, including itself", c.ID)
	}
	return nil
}

// isWildcardHost reports whether listening on host means listening on all interfaces.
func isWildcardHost(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// Advertised returns the host:port at which others reach this node, or "" if that is the listen
// address.
func (c Config) Advertised() string {
	if c.Advertise != "" {
		return c.Advertise
	}
	for _, p := range c.Peers {
		if p.ID == c.ID {
			return p.Address
		}
	}
	return ""
}

// timeouts returns the effective timeouts.
func (c Config) timeouts() membership.TimeoutConfig {
	if c.Timeouts != nil {
		return *c.Timeouts
	}
	return membership.Timeouts(c.FailAfter)
}

// logger returns the configured logger, or one that discards its output.
func (c Config) logger() *slog.Logger {
	if c.Logger == nil {
		return slog.New(slog.DiscardHandler)
	}
	return c.Logger
}
