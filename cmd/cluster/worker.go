package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/internal/tempdir"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/health"
	"mp/worker"
	"mp/worker/service"
)

// workerOptions holds the flags of `mp worker`.
type workerOptions struct {
	allReduce   string
	gpu         int // -1 if not set
	cpu         bool
	allGPUs     bool
	expectGPU   bool
	slot        int  // distinguishes the CPU workers of a machine; -1: the process ID
	threads     int  // intra-op threads; 0: one per core
	graphs      bool // --cuda-graphs
	coordinator string
	data        string
	dataStore   string // S3 location to search for a job's dataset
	packs       launch.PackOptions
	cache       cli.CacheOptions
	// inheritedPacks names the packs inherited as file descriptors 3 (train), 4 (val) and 5 (--extra-data).
	// They are not reopened by path, since the files may have been replaced.
	inheritedPacks  []string
	listen          string
	advertise       string
	name            string
	jobKey          string
	thenShare       bool
	expectedWorkers uint32
	trust           client.Credentials // token and TLS settings
	natsCreds       string
	scratch         string
	monitor         string
	fault           string           // fault to inject in a drill, as KIND@UPDATE
	localPaths      bool             // jobs may refer to local files; set by mp train
	awaitsNCCL      bool             // steps wait until NCCL has started
	sharesGPU       bool             // another worker may use the same GPU
	restart         bool             // run the worker in a supervised child process
	supervised      bool             // file descriptor 3 is a pipe to the supervisor
	watchdog        service.Watchdog // stops the worker after --coordinator-timeout without a coordinator

	arithmetic     *arithmeticState // a CPU worker's supported arithmetics, kept across re-executions
	arithmeticJSON string           // state passed by reexecute; empty in the first process
}

// NewWorkerCommand returns `mp worker`.
func NewWorkerCommand(e *cli.Env) *cobra.Command {
	o := workerOptions{arithmetic: &arithmeticState{}}
	c := &cobra.Command{
		Use:   "worker --coordinator HOST:PORT[,...] [--data DIR]",
		Short: "Run a worker on one device of this machine",
		Long: "Run a worker on one device. It joins a cluster through any coordinator, copies the training state from other workers, and computes its part of each job.\n" +
			"\n" +
			"It downloads the dataset of each job from a coordinator or other workers, or packs it from --data with the job's options. On SIGTERM it hands its work over to other workers and exits with code 85.\n" +
			"\n" +
			"The worker runs in a child process, which is restarted if it crashes or runs out of memory.",
		Example: "  mp worker --gpu 0 --coordinator 10.0.0.1:7070\n  mp worker --cpu --coordinator 127.0.0.1:7070 --data photos",
		Args:    cobra.NoArgs,
	}

	o.addFlags(c)
	c.RunE = func(c *cobra.Command, _ []string) error {
		e.TreatOutputAsLog()
		err := o.run(c.Context(), e)
		// A worker.Switch error means that a job needs another arithmetic, which takes a new
		// process. Re-execute only after run has cleaned up, since exec skips deferred calls.
		if to, ok := errors.AsType[*worker.Switch](err); ok && c.Context().Err() == nil {
			e.Logger(slog.LevelInfo).Info("restarting with another instruction set", "as", to.Arithmetic)
			return o.reexecute(e, to.Arithmetic)
		}
		// Waiting here would not help: a container gets its driver when it starts. %v drops the mark of bad input.
		if o.expectGPU && errors.Is(err, ops.ErrNoGPU) {
			return fmt.Errorf("the GPU driver may not be ready yet, or the container runtime provides none "+
				"(on k3s and similar clusters, pass `mp deploy` --runtime-class nvidia): %v", err)
		}
		return err
	}
	return c
}

func (o *workerOptions) addFlags(c *cobra.Command) {
	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&o.coordinator, "coordinator", client.DefaultCoordinator, "coordinator addresses as HOST:PORT, comma-separated; one reachable coordinator is enough")
	f.StringVar(&o.data, "data", "", "local dataset, for jobs that have the same or none; a folder or archive of images, a folder of packs, or s3://BUCKET/PREFIX from mp data push; default: none")
	f.StringVar(&o.dataStore, "data-store", "", "s3://BUCKET/PREFIX to search for a job's dataset if no coordinator or worker has it; finds whatever mp data push has uploaded below it; default: none")
	f.StringVar(&o.cache.Dir, "cache", "", cli.CacheHelp)
	f.Float64Var(&o.cache.Size, "cache-size", 0, "maximum size of --cache in gigabytes; least recently used datasets are evicted; 0 means no limit")
	cli.AddPackFlags(c, &o.packs)

	f.IntVar(&o.gpu, "gpu", -1, "GPU index to use; without --gpu and --cpu, GPU 0 is used if available")
	f.BoolVar(&o.allGPUs, "all-gpus", false, "run one worker process per visible GPU; the worker on GPU i adds 10*i to the ports of --listen, --advertise and --monitor")
	f.BoolVar(&o.expectGPU, "expect-gpu", false, "exit with code 1 instead of 64 if the driver or all GPUs are missing, so that a supervisor retries until the driver is ready")
	f.BoolVar(&o.cpu, "cpu", false, "use the CPU")
	f.IntVar(&o.slot, "slot", -1, "number that distinguishes CPU workers on one machine; -1 uses the process ID")
	f.IntVar(&o.threads, "threads", 0, "CPU threads per operation, unless the job sets them; 0 uses one per core")
	f.BoolVar(&o.graphs, "cuda-graphs", true, cli.GraphsHelp)
	f.StringVar(&o.allReduce, "allreduce", worker.AllReduceAuto, cli.AllReduceHelp)

	f.StringVar(&o.listen, "listen", "", "HOST:PORT to listen on for other workers; default: a free port on the interface that reaches the coordinator")
	f.StringVar(&o.advertise, "advertise", "", "HOST:PORT at which other workers reach this one; default: --listen")
	f.StringVar(&o.name, "name", "", "display name; default: host name and device")
	f.StringVar(&o.jobKey, "job-key", "", "train only the job that is submitted with this --key, and exit with code 0 when it ends, or if it is not submitted within an hour; default: train any job")
	f.BoolVar(&o.thenShare, "then-share", false, "after the job of --job-key, also train the jobs that have no workers of their own, and exit when none is left")
	f.Uint32Var(&o.expectedWorkers, "expect-workers", 0, "number of workers that are started together with this one, used to choose --shards; 0 leaves it to the coordinator's --expect-workers")

	cli.AddCredentialFlags(&o.trust, f, cli.TokenHelp)
	f.StringVar(&o.natsCreds, "nats-creds", "", "credentials file for the cluster's external NATS server; default: the credentials in its URL, if any")
	f.StringVar(&o.scratch, "scratch", "", "directory for checkpoints in transit and large snapshots; default: a temporary directory")
	f.StringVar(&o.monitor, "monitor", "", health.MonitorHelp)

	f.BoolVar(&o.restart, "restart", true, "run the worker in a child process and restart it after a failure; with false, a failure ends this process")
	f.DurationVar(&o.watchdog.Timeout, "coordinator-timeout", 0, "exit with code 1 if no coordinator accepts a connection for this long, such as 60s; 0 waits indefinitely")
	f.StringVar(&o.watchdog.Command, "on-coordinator-timeout", "", "shell command to run before that exit, such as one that requeues a batch job; default: none")

	f.BoolVar(&o.supervised, "supervised", false, "internal, for --restart: write to file descriptor 3 after joining the cluster")
	f.StringVar(&o.fault, "fault", "", "internal, for drills: inject a fault, as KIND@UPDATE with KIND memory, exception or device")
	f.BoolVar(&o.localPaths, "local-paths", false, "internal, for mp train: allow jobs to refer to local files")
	f.BoolVar(&o.sharesGPU, "shares-gpu", false, "internal: let another worker of this machine use the same GPU")
	f.BoolVar(&o.awaitsNCCL, "await-nccl", false, "internal, for mp doctor gpu: wait until NCCL has started, instead of using the ring meanwhile")
	f.StringArrayVar(&o.inheritedPacks, "open-pack", nil, "internal, for mp train: name of the pack passed as file descriptor 3, then 4 and 5")
	f.StringVar(&o.arithmeticJSON, "switched", "", "internal: the state of a worker that re-executed itself with another instruction set")

	for _, hidden := range []string{"supervised", "fault", "local-paths", "shares-gpu", "await-nccl", "open-pack", "switched"} {
		if err := f.MarkHidden(hidden); err != nil {
			panic(err) // the flag was just declared
		}
	}
}

// run runs the worker in this process, or supervises it in child processes, until it exits or the
// watchdog stops it. Without --scratch, it creates and finally removes a temporary directory.
func (o workerOptions) run(ctx context.Context, e *cli.Env) (err error) {
	if o.scratch == "" { // created here so that the supervisor removes it after a crash
		if o.scratch, err = tempdir.New("worker"); err != nil {
			return fmt.Errorf("create a temporary directory: %w; set one with --scratch", err)
		}
		defer os.RemoveAll(o.scratch)
	}
	o.watchdog.Output = cli.Raw(e.Stderr)
	return o.watchdog.Guard(ctx, o.coordinator, func(ctx context.Context) error {
		if o.restart || o.allGPUs {
			return superviseWorkers(ctx, e, o)
		}
		monitor := health.Config{Address: o.monitor, DisableTLS: o.trust.TLS == client.TLSOff}
		return health.Serve(ctx, monitor, e.Logger(slog.LevelInfo), func(ctx context.Context, m *health.Monitor) error {
			return runWorker(ctx, e, o, m)
		})
	})
}
