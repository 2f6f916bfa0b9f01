package runfiles

import (
	"context"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/run/checkpoint"
)

// Config configures a Service.
type Config struct {
	// coordinator.Config explains and validates these.
	ID            string
	RunsDir       string
	Version       string
	FailAfter     time.Duration
	Embedded      bool
	LocalPaths    []string
	DatasetBytes  int64
	Retention     time.Duration
	ResumedEpochs int
	RepairRun     func(job string) error
	OpenCopy      func(ctx context.Context, key string) (io.ReadCloser, error)
	ListCopy      func(ctx context.Context, directory string) (checkpoint.CopyListing, error)

	// These are required.
	Address  string // host:port at which others reach this node
	Timeouts membership.TimeoutConfig
	Logger   *slog.Logger
	Conns    *rpc.Pool
	Stable   StableStore
	// OnTakeover is called, repeatedly, while the directory of an unfinished job belongs to another run.
	OnTakeover func(ctx context.Context, job, directory string)

	Sync func(*os.File) error // replaces the fsync of run files in tests; may be nil
}

// StableStore keeps numbers on this node's disk for as long as its log exists. It is safe for concurrent use.
type StableStore interface {
	GetUint64(key []byte) (uint64, error)
	SetUint64(key []byte, value uint64) error
}

// Service keeps the run files of one node. Its methods may be called from any goroutine.
type Service struct {
	node Node
	cfg  Config
	log  *slog.Logger

	files     *files.Store // the run directories and uploaded packs
	attacks   attackStore
	mirror    *mirror
	packs     packCache
	transfers transferActivity
}

// New returns the service of a node, and deletes the files of attack jobs that a crash left behind.
func New(node Node, cfg Config) *Service {
	svc := &Service{node: node, cfg: cfg, log: cfg.Logger}
	svc.mirror = newMirror(svc)
	svc.packs.svc = svc
	svc.transfers.started = time.Now()

	svc.files = files.New(cfg.RunsDir)
	svc.files.Guard = svc.guardRun
	if cfg.Sync != nil {
		svc.files.Sync = cfg.Sync
	}

	svc.attacks = newAttackStore(files.TransientDir(cfg.RunsDir, cfg.ID))
	svc.RemoveAttackFiles()
	return svc
}

// Run keeps this node's disk in line with the state until ctx is done. A leader must also run TrackFileReplicas.
func (svc *Service) Run(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { svc.mirror.run(ctx) })
	wg.Go(func() { svc.mirrorArchive(ctx) })
	if !svc.cfg.Embedded {
		wg.Go(func() { svc.lockActiveRuns(ctx) })
		wg.Go(func() { svc.expireCheckpoints(ctx) })
	}
	wg.Wait()
}
