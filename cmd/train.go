package cmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/coordinator"
	"mp/coordinator/server"
	"mp/data/pack"
	"mp/job"
	"mp/localcluster"
	"mp/metrics"
	"mp/ops"
	"mp/protocol/health"
	"mp/worker"
)

// trainOptions is what `mp train` is asked for beside the job itself.
type trainOptions struct {
	runs      string // folder of run directories
	dryRun    bool
	workers   int
	gpus      string
	graphs    bool
	failAfter time.Duration
	stopAfter time.Duration // 0: at the end of the run
	copies    string
	track     server.Tracking
	web       server.Page
}

// newTrainCommand returns `mp train`.
func newTrainCommand(e *cli.Env) *cobra.Command {
	var o trainOptions
	var page webFlags
	var token, address string
	c := &cobra.Command{
		Use:   "train DATA",
		Short: "Train a network on this machine",
		Long: "Train a network on this machine, with one process for each worker; a worker that crashes is started again.\n" +
			"DATA is a folder of images: a folder for each class, images with a list, MiniPlaces, or an archive of these; see `mp help images`.\n" +
			"They are decoded once, into train.pack and val.pack beside them. A folder of packs will do too.\n" +
			"The run's files go to a new directory under --runs. --resume DIRECTORY continues an interrupted run, and --resume auto the newest\n" +
			"unfinished one of the same job, or begins one: the command for whatever starts mp again. The final weights are the same, bit for\n" +
			"bit, whether or not a run was interrupted, and with any number of workers at the same --shards.",
		Example: "  mp train miniplaces --model scenenet\n  mp train miniplaces --recipe course --model simplenet --workers 4\n  mp train miniplaces --gpus all\n" +
			"  mp train --resume runs/20260102-030405-scenenet\n  mp train miniplaces --resume auto --stop-after 11h",
		Args: cli.AtMostOneArg("DATA"),
	}
	flags, err := addJobFlags(c)
	if err != nil {
		panic(err) // the table of options is wrong
	}
	f := c.Flags()
	f.IntVar(&o.workers, "workers", 0, "workers on the CPU; 0: as many as is fastest here. Without --shards each batch is then split into 4, or more for more workers")
	f.StringVar(&o.gpus, "gpus", "", "GPUs with a worker each: all, or numbers such as 0,1; empty: --workers and --device decide")
	f.BoolVar(&o.graphs, "cuda-graphs", true, graphsHelp)
	f.DurationVar(&o.failAfter, "fail-after", coordinator.DefaultConfig().FailAfter, "how long a worker may be silent before the others go on without it")
	f.DurationVar(&o.stopAfter, "stop-after", 0, "save and end with code 85 after so long, such as 11h where a machine is lent for 12; 0: never")
	f.StringVar(&o.runs, "runs", "runs", "folder for the directories of runs")
	f.StringVar(&o.copies, "checkpoints", "", copiesHelp)
	addMLflowFlags(f, &o.track)
	page.add(c)
	cli.AddTokenFlags(&token, f, "secret that the web page asks for, except on this machine from you; empty: none")
	f.BoolVar(&o.dryRun, "dry-run", false, "show configuration, layers, memory and schedule without training")
	f.StringVar(&address, "monitor", "", health.MonitorHelp)
	c.RunE = func(c *cobra.Command, args []string) error {
		dir := ""
		if len(args) > 0 {
			dir = args[0]
		}
		err := checkTracking(o.track)
		if err != nil {
			return err
		}
		if o.web, err = page.options(token); err != nil {
			return err
		}
		if o.web, err = o.web.Prepare(nil, nil); err != nil {
			return err
		}
		fetch := func(url string) (string, error) {
			f, err := bringBack(c.Context(), e, url, "", o.runs)
			return f.Directory, err
		}
		r, err := resolveRun(flags, dir, o, fetch)
		if err != nil {
			return err
		}
		return health.Serve(c.Context(), health.Config{Address: address}, e.Logger(slog.LevelInfo), func(ctx context.Context, m *health.Monitor) error {
			r.monitor = m
			return trainRun(ctx, e, r)
		})
	}
	return c
}

// run is one call of `mp train`.
type run struct {
	trainOptions
	spec      job.Spec
	recorded  job.Spec // the same with the run's own beginning, as its directory has it
	before    job.Spec // of the run that goes on, as it was
	layout    cli.Layout
	openWatch bool   // nobody has said how many images are held out
	directory string // of the run that goes on; empty: a new one
	found     string // what --resume auto has found, for people
	fresh     bool   // its directory was made by this call
	monitor   *health.Monitor
	copying   server.Copying // of the checkpoints, elsewhere
}

// resolveRun finds what to train: the flags over, where --resume names a run of ours, that run's own job. Fetch makes a
// directory of a run of which there are copies elsewhere.
func resolveRun(flags *jobFlags, dir string, o trainOptions, fetch func(url string) (string, error)) (run, error) {
	r := run{trainOptions: o}
	if err := flags.flags(dir)(&r.spec); err != nil {
		return r, err
	}
	resume, err := r.resumed(flags, dir, fetch)
	if err != nil {
		return r, err
	}
	var base []job.Layer
	var was earlier
	if resume != "" && cli.Exists(filepath.Join(resume, checkpoint.JobFile)) {
		r.directory = filepath.Clean(resume)
		if was, base, err = flags.readEarlier(r.directory); err != nil {
			return r, err
		}
		r.before = was.spec
	}
	if r.spec, err = flags.resolve(dir, base...); err != nil {
		return r, err
	}
	if server.InStore(r.spec.Resume) {
		r.spec.Resume = resume
	}
	if r.directory != "" && r.spec.Init == "" && !checkpoint.Any(r.directory) { // it begins once more, as it did
		startOf(&r.spec, was.from)
	}
	if o.stopAfter < 0 {
		return r, fmt.Errorf("%w: --stop-after %s: choose a time such as 11h, or 0 for none", job.ErrConfig, o.stopAfter)
	}
	if o.workers < 0 {
		return r, fmt.Errorf("%w: --workers %d: choose 1 or more", job.ErrConfig, o.workers)
	}
	driver, noGPU := cli.AskDriver()
	request := cli.LayoutRequest{Workers: o.workers, Gpus: o.gpus, MachineGPUs: len(driver.GPUs), NoGPU: noGPU, GPU: cli.GPUOf(driver), MachineCores: cli.Cores(), Machine: cli.ThisProcessor()}
	if request.Said, err = flags.said(base...); err != nil {
		return r, err
	}
	r.openWatch = request.Said.AdvWatchImages == 0 && r.directory == "" || was.openWatch
	if r.layout, err = request.Choose(&r.spec); err != nil {
		return r, err
	}
	if r.recorded = r.spec; r.directory != "" {
		startOf(&r.recorded, was.spec)
	}
	return r, r.spec.Validate()
}

// resumed returns the directory or file that --resume names; empty: none.
func (r *run) resumed(flags *jobFlags, dir string, fetch func(url string) (string, error)) (resume string, err error) {
	switch resume = r.spec.Resume; {
	case resume == "":
		return "", nil
	case resume == resumeAuto:
		flags.given.Resume = ""
		if resume, err = flags.unfinished(dir, r.runs); err != nil {
			return "", err
		}
		if resume == "" {
			r.found = "no run of this job in " + r.runs + " is unfinished: a new one begins"
			return "", nil
		}
		flags.given.Resume, r.found = resume, "the newest run of this job goes on"
	case server.InStore(resume):
		if resume, err = fetch(resume); err != nil {
			return "", err
		}
	}
	if !cli.Exists(resume) {
		return "", fmt.Errorf("%w: --resume %s: there is no such run or checkpoint", job.ErrConfig, resume)
	}
	return resume, nil
}

// trainRun runs the job to its end, or until ctx ends.
func trainRun(ctx context.Context, e *cli.Env, r run) error {
	began := time.Now()
	if r.directory == "" {
		if err := canStartFrom(r.spec); err != nil {
			return err
		}
	}
	packs, err := cli.PacksOfJob(ctx, e, &r.spec)
	if err != nil {
		return err
	}
	packs.Keep = r.directory != "" // its images are those that it began with
	recorded := r.spec
	startOf(&recorded, r.recorded)
	r.recorded = recorded
	if packs.Root != nil { // else there may be packs without images
		cli.PrintUnderstood(e, r.spec.Data, packs.Root)
		if r.directory == "" {
			if err := canWeigh(r.spec, packs.Root); err != nil {
				return err
			}
		}
	}
	trainPack, valPack, err := packs.OpenBoth(ctx)
	if err != nil {
		return err
	}
	defer trainPack.Close()
	defer valPack.Close()
	fewer := ""
	if r.openWatch {
		fewer = cli.HoldFewer(&r.spec, trainPack)
		r.recorded.AdvWatchImages = r.spec.AdvWatchImages
	}
	if err := warnOfDuplicates(ctx, e, packs.Root, trainPack); err != nil {
		return err
	}
	if r.dryRun {
		return dryRun(ctx, e, r.spec, trainPack, valPack)
	}
	if r.copying, err = server.NewCopying(e.Lookup, r.copies); err != nil {
		return err
	}
	if err := r.canBegin(ctx, trainPack, valPack); err != nil {
		return err
	}
	changed := ""
	if r.directory != "" {
		if changed, err = r.reconfigure(trainPack); err != nil {
			return err
		}
	}
	if r.fresh = r.directory == ""; r.fresh {
		if r.directory, err = localcluster.NewRunDirectory(r.runs, r.spec); err != nil {
			return err
		}
	}
	fmt.Fprint(e.Human(), r.spec.Table(e.Width(e.Stdout)))
	fmt.Fprintf(e.Human(), "\n%s\n%s\n", r.directory, r.layout.Why)
	if r.layout.Warning != "" {
		fmt.Fprintln(e.Stderr, "warning:", r.layout.Warning)
	}
	for _, note := range []string{e.FromEnvironment(), r.found, changed, fewer} {
		if note != "" {
			fmt.Fprintln(e.Human(), note)
		}
	}
	if err := shortenFrom(&r.spec); err != nil {
		return err
	}
	t := localcluster.Trainer{Config: localcluster.Config{
		Spec: r.spec, Recorded: r.recorded, Data: cli.Describe(trainPack, valPack, r.spec.Data), Packs: []*os.File{trainPack.File(), valPack.File()}, Skipped: len(trainPack.Skipped()) + len(valPack.Skipped()), Devices: r.layout.Devices, NoGraphs: !r.graphs, Directory: r.directory, Fresh: r.fresh, FailAfter: r.failAfter,
		Web: r.web, Copying: r.copying, Track: r.track, Monitor: r.monitor, Version: cli.Version(), Console: e.Console(), Out: e.Human(), Terminal: e.OnTerminal(), Logger: e.Lines,
	}}
	if r.stopAfter > 0 { // as if somebody had asked for it
		var stop context.CancelFunc
		ctx, stop = context.WithCancel(ctx)
		defer stop()
		left := r.stopAfter - time.Since(began)
		defer time.AfterFunc(left, stop).Stop()
	}
	result, err := t.Train(ctx)
	if errors.Is(err, localcluster.ErrNotBegun) && r.fresh { // a run that cannot begin leaves nothing
		err = errors.Join(err, os.RemoveAll(r.directory))
	}
	if e.JSON && result.SHA256 != "" { // also where the training is whole and only a copy of it is missing
		return errors.Join(err, e.PrintJSON(result))
	}
	return err
}

// canBegin refuses what no worker could begin with, before there is a run: it builds the model here, and lets it take what
// --init or --resume names.
func (r run) canBegin(ctx context.Context, trainPack, valPack *pack.Pack) error {
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		return err
	}
	defer device.Close()
	w, err := worker.New(ctx, worker.Config{
		Spec: r.spec, Train: trainPack, Val: valPack, Directory: r.directory, Device: device, Sink: metrics.Tee(nil), Version: cli.Version(),
	})
	if err != nil {
		return err
	}
	w.Close()
	return nil
}
