package coordinator

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"mp/coordinator/membership"
	"mp/internal/badinput"
	"mp/protocol/mppb"
	"mp/protocol/trust"
)

// ErrConfig is matched (errors.Is) by what Validate and New return when the configuration, or what it finds in the data
// directory, cannot work: trying again does not help.
var ErrConfig = badinput.New("invalid coordinator configuration")

// Config says what one coordinator is. New keeps a copy.
type Config struct {
	// ID is this node's name in the cluster, the same for as long as its DataDir lives.
	ID string
	// Listen is the host:port that accepts everything: workers, clients and other coordinators. Port 0 picks a free one,
	// which only a cluster of one node can use. Ignored with Listener.
	Listen string
	// Listener accepts instead of Listen when it is set. The coordinator closes it.
	Listener net.Listener
	// Advertise is the host:port by which others reach this node. Empty: its address in Peers or, for one node, the one
	// that it listens on.
	Advertise string
	// Peers are all nodes of the cluster, this one included: an odd number of at most seven. Empty: this node alone. Every node must be
	// given the same list; an address may change from one start to the next, an ID may not.
	Peers []Peer
	// DataDir holds the raft log and the snapshots of this node and nothing else. It is made when missing.
	DataDir string
	// RunsDir is where runs have their directories. It is made when missing.
	RunsDir string
	// FailAfter is how long silence may last before somebody counts as gone, from 100 ms. Every other time-out derives from
	// it: see membership.Timeouts.
	FailAfter time.Duration
	// Times are all time-outs where they are others than those that derive from FailAfter. For tests of clusters.
	Times *membership.Times
	// MinWorkers is the number of workers below which a job waits, when the job itself says nothing; at least 1.
	MinWorkers int
	// StandbyAfter is how long a job must be slower with a worker before that is put on standby. 0: never.
	StandbyAfter time.Duration
	// Version is the program's; workers of another are refused. Empty: not compared.
	Version string
	// NATSURL is where workers shall send metrics; empty: nowhere.
	NATSURL string
	// NATSOf is NATSURL with the name of this cluster, where others may use the same server. Nil: they do not.
	NATSOf func(cluster string) string
	// DialNATS connects to the embedded NATS server, whatever the address. Nil: there is none.
	DialNATS trust.Dialer
	// Token is what workers, clients and other coordinators must know. Empty: nobody is asked.
	Token string
	// LocalUser lets in whoever connects from this machine as this process's user, or as root, without the token, and nobody else
	// without one. For a coordinator that listens on the loopback interface, without Trust.
	LocalUser bool
	// Trust makes every connection TLS, in which certificates say who calls; there is no Token then. Nil: plain TCP.
	Trust *trust.Identity
	// Signer exchanges join tokens for certificates, with Trust. Nil: nobody can.
	Signer *trust.Signer
	// Logger gets state changes that a person cares about at Info. Nil: nothing is logged.
	Logger *slog.Logger
	// OnEvent is called on the leader for every new event of the cluster's story, in raft order, from one goroutine. It must
	// not block for long: some thousand events are kept for it, then the state machine waits. The call Events has them all,
	// also those that a leader recorded in its last instant. Nil: they are logged.
	OnEvent func(*mppb.Event)
	// Dismiss lets the workers go once no job is left.
	Dismiss bool
	// Embedded is set by `mp train`, which guards the run directory itself and resumes a job on whatever devices its machine has.
	Embedded bool
	// ExpectedWorkers is how many workers there will be: once they are there, a job waits for no others. 0: nobody knows.
	ExpectedWorkers int
	// Suit chooses the options that a job leaves open: see membership.LeaderConfig. Nil: nobody does.
	Suit func(membership.OpenJob) (options map[string]json.RawMessage, why string)
	// LocalPaths are files that jobs may name although they do not come with them: those of `mp train`, whose workers are on this machine.
	LocalPaths []string
	// Images gives packs to workers that have none. Nil: this node has none either.
	Images mppb.ImagesServer
	// DatasetBytes limits the packs that jobs have uploaded. 0: only the disk does.
	DatasetBytes int64

	hooks hooks
}

// Peer is a coordinator node.
type Peer struct {
	ID      string
	Address string // host:port
}

// DefaultConfig is one node on this machine's port 7070.
func DefaultConfig() Config {
	return Config{
		ID:         "coordinator-1",
		Listen:     "127.0.0.1:7070",
		DataDir:    "coordinator",
		RunsDir:    "runs",
		FailAfter:  time.Second,
		MinWorkers: 1,
	}
}

// Validate returns what is wrong with the configuration, matching ErrConfig, or nil.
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
		if host, _, err := net.SplitHostPort(c.Listen); c.Listener == nil && err == nil && c.Advertise == "" && everywhere(host) {
			return bad("%s is a wildcard address; set the address that other machines connect to with --advertise HOST:PORT", c.Listen)
		}
		return nil
	}
	if len(c.Peers)%2 == 0 || len(c.Peers) > 7 {
		return bad("%d coordinators: use 1, 3, 5 or 7, since an even number adds no fault tolerance", len(c.Peers))
	}
	for i, p := range c.Peers {
		host, port, err := net.SplitHostPort(p.Address)
		switch {
		case p.ID == "":
			return bad("the coordinator at %q has no ID", p.Address)
		case err != nil || host == "" || port == "0" || port == "":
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

// everywhere says whether a host to listen on means all addresses of the machine.
func everywhere(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// Advertised is the host:port by which others reach this node, empty where that is the one that it listens on.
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

// times are all time-outs.
func (c Config) times() membership.Times {
	if c.Times != nil {
		return *c.Times
	}
	return membership.Timeouts(c.FailAfter)
}

// logger is never nil.
func (c Config) logger() *slog.Logger {
	if c.Logger == nil {
		return slog.New(slog.DiscardHandler)
	}
	return c.Logger
}
