package training

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mp/app/grid"
	"mp/app/launch"
	"mp/app/localcluster"
	"mp/cmd/cli"
	"mp/coordinator"
	"mp/coordinator/server"
	"mp/data/layout"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/protocol/health"
	"mp/run/job"
	"mp/worker"
)

// trainOptions are the flags of `mp train` that are not job options.
type trainOptions struct {
	local     launch.Local
	graphs    bool // --cuda-graphs
	failAfter time.Duration
	stopAfter time.Duration   // 0 means no limit
	copies    string          // --checkpoints: where to mirror checkpoints
	tracking  server.Tracking // export to MLflow
	web       server.WebConfig
}

// NewTrainCommand returns `mp train`.
func NewTrainCommand(e *cli.Env) *cobra.Command {
	var o trainOptions
	var page cli.WebFlags
	var token, address string
	c := &cobra.Command{
		Use:   "train DATA",
		Short: "Train a model on this machine",
		Long: "Train an image classifier on this machine. DATA is a folder with one subfolder per class, or another layout from `mp help datasets`. Checkpoints " +
			"and logs are written to a new directory under --runs.\n\n" +
			"DATA can also be a folder with label lists, MiniPlaces, an archive of any of these, or a folder of packs. Images are decoded once, into " +
			"train.pack and val.pack next to them. Each worker is a process, and is restarted if it crashes.\n\n" +
			"The defaults below are those of the recipe fast; --dry-run prints those of your job. An option of the optimizer, such as --lr, " +
			"selects the recipe best (SGD, more epochs) even with its default value. Add --recipe fast to change only that option.\n\n" +
			"--resume RUN continues an interrupted run, given by its path or its --name. --resume auto continues the newest unfinished run of the same job or starts one, which suits " +
			"schedulers that restart mp. The final weights are bit-identical with or without interruptions, and for any number of workers with the same --shards.\n\n" +
			"A --job file with a grid trains and attacks all of its runs that are missing; see `mp help experiments`.",
		Example: "  mp train photos --name first\n  mp train photos --model timm/resnet18.a1_in1k\n" +
			"  mp train photos --adversarial pgd --adv-eps 4/255\n  mp train --resume first\n" +
			"  mp train photos --model resnet18 --init resnet18.pth --init-partial\n  mp train photos --gpus all\n" +
			"  mp train photos --resume auto --stop-after 11h\n  mp train cifar10 --recipe rice2020 --gpus all",
		Args: cli.AtMostOneArg("DATA"),
	}

	flags := addJobFlags(c)
	f := c.Flags()
	f.IntVar(&o.local.Workers, "workers", 0,
		"number of CPU workers; 0 chooses automatically; without --shards, each batch is then split into 4 shards, or more for more workers")
	f.StringVar(&o.local.GPUs, "gpus", "",
		"GPUs to train on: all, or indices such as 0,1; one worker per GPU; default: all, as far as each gets 32 images of a batch")
	f.BoolVar(&o.graphs, "cuda-graphs", true, cli.GraphsHelp)
	f.StringVar(&o.local.AllReduce, "allreduce", worker.AllReduceAuto, cli.AllReduceHelp)
	f.DurationVar(&o.failAfter, "fail-after", coordinator.DefaultConfig().FailAfter,
		"heartbeat timeout after which training continues without a worker")
	f.DurationVar(&o.stopAfter, "stop-after", 0,
		"save a checkpoint and exit with code 85 after this long, such as 11h for a 12-hour time limit; 0 means no limit")
	f.StringVar(&o.local.Runs, "runs", "runs", "parent directory of run directories")
	f.StringVar(&o.copies, "checkpoints", "", cli.CopiesHelp)
	cli.AddMLflowFlags(f, &o.tracking)
	page.Add(c)
	cli.AddTokenFlags(&token, f, "secret that the web page requires, except from your own user on this machine; default: none")
	f.BoolVar(&o.local.DryRun, "dry-run", false, "print the options with their sources, the model and the schedule, without training")
	f.StringVar(&address, "monitor", "", health.MonitorHelp)
	cli.MarkAlternatives(f, "gpus", "device", "gpu", "cpu")
	cli.MarkAlternatives(f, "gpus", "workers")

	c.RunE = func(c *cobra.Command, args []string) error {
		err := cli.CompleteTracking(e, &o.tracking)
		if err != nil {
			return err
		}
		if o.web, err = page.Options(token); err != nil {
			return err
		}
		// Prepare sets up the web page's TLS certificate; a local run has no cluster CA or identity
		// for it.
		if o.web, err = o.web.Prepare(nil, nil); err != nil {
			return err
		}
		if o.stopAfter < 0 {
			return fmt.Errorf("%w: --stop-after %s: must be a duration such as 11h, or 0 for no limit", job.ErrConfig, o.stopAfter)
		}

		if len(args) > 0 && fspath.Resolve(args[0]) == fspath.Resolve(".") && cli.MoveDefaultRuns(c, true) {
			args = []string{fspath.Resolve(".")} // a run's relative DATA starts at the parent of its runs folder
		}
		request, err := flags.buildRequest(e, args)
		if err != nil {
			return err
		}
		request.Local = &o.local
		g, err := grid.Read(request)
		if err != nil {
			return err
		}

		return health.Serve(c.Context(), health.Config{Address: address}, e.Logger(slog.LevelInfo), func(ctx context.Context, m *health.Monitor) error {
			if g != nil {
				return trainGrid(ctx, e, o, g, m)
			}
			return runTrain(ctx, e, o, request, m)
		})
	}
	return c
}

// runTrain prepares the job and trains until it finishes, ctx is cancelled or --stop-after has
// elapsed. With --dry-run it only prints the job.
func runTrain(ctx context.Context, e *cli.Env, o trainOptions, request launch.Request, monitor *health.Monitor) error {
	start := time.Now()
	if !o.local.DryRun {
		e.TreatOutputAsLog()
	}

	request.Local.MayRestart = o.copies == "" && o.tracking.URL == "" // these would keep the abandoned run
	err := o.prepareAndTrain(ctx, e, request, monitor, start)
	if outdated, ok := errors.AsType[launch.OutdatedError](err); ok {
		fmt.Fprintf(e.Stderr, "note: %s, so the run starts again on the current images\n", plain.Escape(outdated.Error()))
		request.Local.MayRestart = false
		return o.prepareAndTrain(ctx, e, request, monitor, start)
	}
	return err
}

func (o trainOptions) prepareAndTrain(ctx context.Context, e *cli.Env, request launch.Request, monitor *health.Monitor, start time.Time) error {
	host := e.LaunchHost()
	host.OnImagesFound = func(dir string, root *layout.Root) { printDataset(e, dir, root, e.Verbose || o.local.DryRun) }
	plan, err := launch.Prepare(ctx, host, request)
	if err != nil {
		return err
	}
	defer plan.Data.Close()
	if o.local.DryRun {
		return printDryRun(ctx, e, plan)
	}

	config, err := o.newClusterConfig(e, monitor)
	if err != nil {
		return err
	}

	ctx, stop := o.limitTime(ctx, start)
	defer stop()
	result, err := plan.TrainLocally(ctx, config, func(dir string) { printPlan(e, plan, dir) })
	if e.JSON && result.SHA256 != "" { // print the result even if a checkpoint copy failed
		return errors.Join(err, e.PrintJSON(result))
	}
	return err
}

// newClusterConfig returns the services and the output of a local run.
func (o trainOptions) newClusterConfig(e *cli.Env, monitor *health.Monitor) (localcluster.Config, error) {
	e.WarnOfMissingProfile(o.copies)
	copying, err := server.NewCopyConfig(e.Lookup, o.copies)
	return localcluster.Config{
		NoGraphs: !o.graphs, FailAfter: o.failAfter, Version: cli.Version(),
		Web: o.web, Copying: copying, Track: o.tracking, Monitor: monitor,
		Console: e.Console(), Out: e.Human(), Terminal: e.OnTerminal(), Verbose: e.Verbose, Logger: e.FileLogger,
	}, err
}

// limitTime returns a context that is cancelled --stop-after from start, as by a signal. A deadline would be reported as an error.
func (o trainOptions) limitTime(ctx context.Context, start time.Time) (limited context.Context, stop func()) {
	if o.stopAfter == 0 {
		return ctx, func() {}
	}
	limited, cancel := context.WithCancel(ctx)
	timer := time.AfterFunc(o.stopAfter-time.Since(start), cancel)
	return limited, func() {
		timer.Stop()
		cancel()
	}
}

// printDataset prints the layout of the dataset root, as the first lines of the run's summary. Only
// the detailed form has image sizes.
func printDataset(e *cli.Env, dir string, root *layout.Root, detailed bool) {
	if detailed {
		cli.PrintLayout(e, dir, root)
		return
	}
	kind := strings.TrimSpace(plain.Escape(root.Layout()))
	fmt.Fprint(e.Human(), job.SummaryLine("data", dir+": "+kind))
	for _, line := range root.BriefSummary() {
		fmt.Fprintln(e.Human(), plain.Escape(line))
	}
}

// printPlan prints the summary of a run that starts in dir.
func printPlan(e *cli.Env, plan launch.Plan, dir string) {
	s := plan.Spec
	train := plan.Data.Train
	if e.Verbose {
		fmt.Fprintf(e.Human(), "%s\n", s.Table(e.Width(e.Stdout), nil))
	}
	// A dataset with packs but no image files has not been described by printDataset.
	if plan.PacksOnly {
		sizes := fmt.Sprintf("%s: %d training and %d validation images, %d classes", s.Data, train.Len(), plan.Data.Val.Len(), len(train.Classes()))
		fmt.Fprint(e.Human(), job.SummaryLine("data", sizes))
	}

	fmt.Fprint(e.Human(), s.Summary(describeDevices(plan)), job.SummaryLine("run", dir))
	printDeviceWarnings(e, plan.Devices.TypeWarning, plan.Devices.Warning)
	advice := cmp.Or(s.SmallImageAdvice(), s.FinetuneAdvice(train.Len()))
	for _, note := range slices.Concat([]string{e.EnvVarSummary()}, plan.Notes, []string{advice}) {
		if note != "" {
			fmt.Fprintln(e.Human(), note)
		}
	}
}

// describeDevices returns the summary's line on the workers. For one worker, it has the shards only if the user split the batch.
func describeDevices(plan launch.Plan) string {
	s := plan.Spec
	isSplitOnRequest := s.Shards > 1 && s.IsExplicit("shards")
	shards := ""
	if len(plan.Devices.Workers) > 1 || isSplitOnRequest {
		shards = fmt.Sprintf(", --shards %d", s.Shards)
	}
	return fmt.Sprintf("%s (%s%s, --threads %d)", plan.Devices.Reason, s.Precision, shards, s.Threads)
}

// printDeviceWarnings prints the warnings that are not empty.
func printDeviceWarnings(e *cli.Env, warnings ...string) {
	for _, w := range warnings {
		if w != "" {
			fmt.Fprintln(e.Stderr, "warning:", w)
		}
	}
}

// printDryRun prints the resolved job and its estimates for --dry-run.
func printDryRun(ctx context.Context, e *cli.Env, plan launch.Plan) error {
	facts, err := plan.DryRunInfo(ctx)
	if err != nil {
		return err
	}
	for _, note := range plan.Notes {
		fmt.Fprintln(e.Human(), note)
	}
	printDeviceWarnings(e, plan.Devices.TypeWarning)

	if e.JSON {
		return e.PrintJSON(struct {
			Job     job.Spec       `json:"job"`
			Sources job.Sources    `json:"sources"`
			Facts   job.DryRunInfo `json:"facts"`
			GPUUse  *job.GPUUse    `json:"gpu_use,omitempty"`
		}{plan.Spec, plan.Sources, facts, plan.Devices.Use})
	}
	if note := e.EnvVarSummary(); note != "" {
		fmt.Fprintln(e.Stdout, note)
	}
	fmt.Fprint(e.Stdout, plan.Spec.DryRun(facts, plan.Sources, e.Width(e.Stdout)))
	if use := plan.Devices.Use; use != nil {
		fmt.Fprintf(e.Stdout, "\n%s\n", use)
	}
	return nil
}
