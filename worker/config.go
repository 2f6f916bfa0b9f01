package worker

import (
	"context"
	"fmt"
	"log/slog"
	"net"

	"mp/data/pack"
	"mp/ops"
	"mp/protocol/trust"
	"mp/run/job"
	"mp/run/metrics"
	"mp/worker/packs"
)

// Config configures a Worker. If Spec or Directory is set, the worker is standalone and trains
// Spec. Otherwise it joins the cluster that ClusterConfig describes.
type Config struct {
	Device    *ops.Device
	Data      pack.Dataset // optional in a cluster, where it serves the jobs that have this dataset
	Version   string       // of mp; it must be the coordinators'
	AllReduce AllReduce    // selects NCCL or the ring

	Spec      job.Spec
	Directory string       // the run directory
	Sink      metrics.Sink // if nil, events are discarded
	// Rank, from 0, and Size make a standalone worker a member of a fixed group, for benchmarks: see Join.
	// Both are 0 without a group. A member also uses Trust, and Listen, which defaults to loopback.
	Rank, Size int

	ClusterConfig
}

// ClusterConfig holds the addresses, credentials and registration data of a worker in a cluster.
type ClusterConfig struct {
	Coordinators []string // host:port; any of them redirects to the leader
	Listen       string   // host:port for peers; port 0 selects a free one
	Advertise    string   // host:port that peers dial; defaults to Listen, with Host in place of a wildcard address

	JobKey          string // idempotency key of the only job to train; empty: any job
	ThenShare       bool   // after that job, train those without dedicated workers
	ExpectedWorkers uint32 // started together with this one; 0: unknown

	Host       string // for display
	Machine    string // identifies the machine: equal for all its workers, and unique otherwise
	DeviceName string // "cpu:0", "cuda:1"; unique on a machine
	Name       string // for display; may be empty
	Token      string // may be empty
	SharesGPU  bool   // workers with other names may use the same GPU
	// The coordinator resolves a job's automatic options from the processor type and the core
	// counts of this process and machine.
	Processor           job.Processor
	Cores, MachineCores int
	Arithmetics         []string          // that the process can restart with, best first
	TestVectors         map[string]string // hashes of a fixed computation (see TestVector), by arithmetic
	LocalUser           bool              // on loopback without TLS: callers other than this process's user need the token
	Trust               *trust.Identity   // mutual TLS instead of Token; nil means plain TCP

	Scratch    string         // private directory for checkpoint transfers and large snapshots; created if missing
	Cache      *packs.Cache   // for the datasets of jobs; defaults to a directory in Scratch
	Catalog    *packs.Catalog // searches an object store for datasets that no peer has; may be nil
	Source     *packs.Source  // the image folder of Data, from which the packs of other jobs are built; may be nil
	Fault      *Fault         // a failure that drills inject into a step; may be nil
	LocalPaths bool           // lets jobs name files on this machine, as those of `mp train` do

	// Sinks returns the sink for a job's events. A sink that is an io.Closer is closed when the
	// next job starts. natsURL may be empty. If Sinks is nil, events are discarded.
	Sinks func(natsURL, job string, worker uint64) (metrics.Sink, error)

	Logger *slog.Logger // may be nil
	OnJoin func()       // called once, when a coordinator first admits the worker; may be nil
}

// DefaultConfig returns a Config that listens on a free port of every interface. The caller must
// set Coordinators, Device and Scratch.
func DefaultConfig() Config {
	return Config{ClusterConfig: ClusterConfig{Listen: ":0", DeviceName: "cpu:0"}}
}

// isStandalone reports whether the worker trains without a coordinator. It also checks Spec,
// because a new run has no Directory yet when mp train tests that its model can be built.
func (c Config) isStandalone() bool { return c.Directory != "" || c.Spec.Model != "" }

// Validate returns an error that wraps job.ErrConfig if the configuration is incomplete or
// inconsistent.
func (c Config) Validate() error {
	bad := func(format string, args ...any) error {
		return fmt.Errorf("configure worker: %s: %w", fmt.Sprintf(format, args...), job.ErrConfig)
	}
	missingSplit := (c.Data.Train == nil) != (c.Data.Val == nil)
	missingDataset := c.Data.Train == nil && c.isStandalone()
	switch {
	case c.Device == nil || missingSplit || missingDataset:
		return bad("device or dataset is missing")
	case c.Data.Train != nil && len(c.Data.Train.Classes()) != len(c.Data.Val.Classes()):
		return bad("%s has %d classes and %s has %d; pack both from the same folder",
			c.Data.Train.Path(), len(c.Data.Train.Classes()), c.Data.Val.Path(), len(c.Data.Val.Classes()))
	case c.Rank < 0 || c.Rank >= max(c.Size, 1) || c.Size > max(c.Spec.Shards, 1):
		return bad("rank %d of %d with %d shards: the rank must be below the size, and each rank needs a shard", c.Rank, c.Size, c.Spec.Shards)
	}
	if c.isStandalone() {
		return nil
	}
	switch {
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

// dialerFor returns the dialer for servers with the given role.
func (c ClusterConfig) dialerFor(role trust.Role) func(context.Context, string) (net.Conn, error) {
	if c.Trust == nil {
		return trust.DialTCP
	}
	return c.Trust.WrapDialer(trust.DialTCP, role)
}
