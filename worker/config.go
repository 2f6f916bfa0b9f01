package worker

import (
	"context"
	"fmt"
	"log/slog"
	"net"

	"mp/data/pack"
	"mp/job"
	"mp/metrics"
	"mp/ops"
	"mp/protocol/trust"
	"mp/worker/packs"
)

// Config configures a Worker. With a Spec or a Directory it is standalone and trains Spec; otherwise it joins the cluster of ClusterConfig.
type Config struct {
	Device     *ops.Device
	Train, Val *pack.Pack // with the same classes; in a cluster they are optional, and used for jobs that have this dataset
	Extra      *pack.Pack // of --extra-data; may be nil
	Version    string     // of the program; the workers of a job must agree
	AllReduce  AllReduce

	Spec      job.Spec
	Directory string       // of the run; checkpoints go to its folder checkpoints
	Sink      metrics.Sink // nil: events are discarded
	// Rank, from 0, and Size place a standalone worker in a fixed group on this machine, for benchmarks: see Join. Zero: no group.
	Rank, Size int

	ClusterConfig
}

// ClusterConfig is how a worker reaches coordinators and peers, and what it registers with.
type ClusterConfig struct {
	Coordinators []string // host:port each; any of them names the leader
	Listen       string   // host:port for peers; port 0 takes a free one
	Advertise    string   // host:port at which peers reach Listen; empty: Listen, with Host if it names no interface

	Host       string // for display
	Machine    string // the same for all workers of one machine and for no other
	DeviceName string // "cpu:0", "cuda:1"; unique on a machine
	Name       string // for display; may be empty
	Token      string // may be empty
	// A coordinator resolves a job's automatic options from the device type and the cores of this process and machine.
	Processor           job.Processor
	Cores, MachineCores int
	Arithmetics         []string          // that the process can switch to, best first: see Switch
	TestVectors         map[string]string // by arithmetic, where they are known
	LocalUser           bool              // it listens on loopback without TLS: only this process's user needs no token
	Trust               *trust.Identity   // mutual TLS in place of Token; nil: plain TCP

	Scratch    string         // private folder for checkpoints in transit and large snapshots; created if missing
	Cache      *packs.Cache   // for the datasets of jobs; nil: in Scratch
	Catalog    *packs.Catalog // of datasets that no peer has; may be nil
	Source     *packs.Source  // of Train and Val, from which the packs of other jobs are derived; may be nil
	Fault      *Fault         // for drills; nil: none
	LocalPaths bool           // jobs may name files on this machine, as those of `mp train` do

	// Sinks returns the sink for a job's events, which is closed at the next job if it is an io.Closer. natsURL may be empty. nil: events are
	// discarded.
	Sinks func(natsURL, job string, worker uint64) (metrics.Sink, error)

	Logger *slog.Logger // nil: nothing is logged
	OnJoin func()       // called once, when a coordinator first admits the worker; may be nil
}

// DefaultConfig listens on a free port of every interface. Coordinators, Device and Scratch must still be set.
func DefaultConfig() Config {
	return Config{ClusterConfig: ClusterConfig{Listen: ":0", DeviceName: "cpu:0"}}
}

// A new run has no Directory yet when mp train checks that its model can be built.
func (c Config) standalone() bool { return c.Directory != "" || c.Spec.Model != "" }

// Validate reports what is missing or contradictory, as job.ErrConfig.
func (c Config) Validate() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("configure worker: %s: %w", fmt.Sprintf(format, args...), job.ErrConfig)
	}
	switch {
	case c.Device == nil || (c.Train == nil) != (c.Val == nil) || c.Train == nil && c.standalone():
		return bad("device or dataset is missing")
	case c.Train != nil && len(c.Train.Classes()) != len(c.Val.Classes()):
		return bad("%s has %d classes and %s has %d; pack both from the same folder",
			c.Train.Path(), len(c.Train.Classes()), c.Val.Path(), len(c.Val.Classes()))
	case c.Rank < 0 || c.Rank >= max(c.Size, 1) || c.Size > max(c.Spec.Shards, 1):
		return bad("rank %d of %d with %d shards: the rank must be below the size, and each rank needs a shard", c.Rank, c.Size, c.Spec.Shards)
	case c.standalone():
	case len(c.Coordinators) == 0:
		return bad("no coordinator; specify --coordinator HOST:PORT")
	case c.Scratch == "":
		return bad("no scratch folder")
	case c.Machine == "" || c.DeviceName == "":
		return bad("machine %q, device %q: both need a name", c.Machine, c.DeviceName)
	case c.Trust != nil && c.Token != "":
		return bad("use either a certificate or a token, not both")
	}
	return nil
}

// towards returns the dialer for parties of a role.
func (c ClusterConfig) towards(role trust.Role) func(context.Context, string) (net.Conn, error) {
	if c.Trust == nil {
		return trust.DialTCP
	}
	return c.Trust.Over(trust.DialTCP, role)
}
