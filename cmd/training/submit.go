package training

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/grid"
	"mp/app/launch"
	"mp/app/launch/submit"
	"mp/cmd/cli"
	"mp/internal/shell"
	"mp/run/job"
)

// NewSubmitCommand returns `mp submit`.
func NewSubmitCommand(e *cli.Env) *cobra.Command {
	var cluster cli.ClusterFlags
	var scheduling launch.Cluster
	var config submit.Config
	var outcome outcomeFlags
	var dryRun bool
	c := &cobra.Command{
		Use:   "submit [DATA]",
		Short: "Submit a training job to a cluster",
		Long: "Submit a training job to a cluster. DATA is uploaded, unless the coordinators already have it; it defaults to the dataset of --job or --resume. " +
			"Without any, the job trains on the dataset of its first worker.\n" +
			"\n" +
			"Files given with --init or --resume are uploaded too, and the job starts once the upload completes. Run the command again to resume an interrupted upload.\n" +
			"\n" +
			"Jobs get workers by --priority, then in order of submission. Workers that a job cannot use go to the next one.\n" +
			"\n" +
			"A --job file with a grid queues all of its runs that are missing. If it has attacks, the command stays to run them; see `mp help experiments`.",
		Example: "  mp submit photos --model resnet18 --coordinator 10.0.0.1:7070\n  mp watch --coordinator 10.0.0.1:7070",
		Args:    cli.AtMostOneArg("DATA"),
	}

	flags := addJobFlags(c)
	cluster.Add(c)
	c.Flags().IntVar(&scheduling.MinWorkers, "min-workers", 0,
		"minimum number of workers to run the job; 0 uses the coordinator's --min-workers")
	c.Flags().IntVar(&scheduling.MaxWorkers, "max-workers", 0,
		"maximum number of workers for the job, which leaves the others to other jobs; 0 means as many as it can use")
	c.Flags().Int32Var(&scheduling.Priority, "priority", 0, "a job takes workers from running jobs with a lower priority; may be negative")
	c.Flags().BoolVar(&scheduling.MixedDevices, "mixed-devices", false,
		"train on GPUs of different types together; the run is then not reproducible bit for bit")
	c.Flags().BoolVar(&config.UploadData, "upload", true,
		"upload DATA to the coordinators; with false, a worker's --data or --data-store, or a coordinator's --serve-data must provide it")
	c.Flags().StringVar(&config.Key, "key", "",
		"idempotency key; repeating a submission returns the existing job, and fails if its options or data differ; default: always create a new job")
	outcome.add(c)
	c.Flags().BoolVar(&dryRun, "dry-run", false, "print the options with their sources, or the state of a grid's runs, without submitting")

	c.RunE = func(c *cobra.Command, args []string) error {
		outcome.releaseWorkers = outcome.releaseWorkers && !dryRun
		return outcome.run(c.Context(), e, cluster.Target, config.Key, func() (id string, err error) {
			request, err := flags.buildRequest(e, args)
			if err != nil {
				return "", err
			}

			request.Cluster = &scheduling
			config.Host = e.LaunchHost()
			config.Progress = e.ByteProgress
			config.Cluster = cluster.Target
			scheduling.NoUpload = !config.UploadData
			scheduling.DryRun = dryRun

			g, err := grid.Read(request)
			if err != nil {
				return "", err
			}
			if g != nil {
				if outcome.waitForCopy {
					fmt.Fprintln(e.Human(), "note: --wait-for-copy has no effect on a grid, which succeeds without its copies")
				}
				watchesByDefault := g.NeedsClient() && !c.Flags().Changed("watch")
				watch := outcome.watch || watchesByDefault
				return "", submitGrid(c.Context(), e, g, grid.ClusterConfig{Submit: config, Runs: cli.RunsDir(c), Watch: watch, DryRun: dryRun})
			}

			plan, err := launch.Prepare(c.Context(), config.Host, request)
			if err != nil {
				return "", err
			}
			defer plan.Data.Close()
			// WorkersDataset stands for the dataset of the job's first worker.
			if plan.Spec.Data == launch.WorkersDataset && c.Flags().Changed("upload") {
				return "", fmt.Errorf("%w: --upload has no effect without DATA", job.ErrConfig)
			}

			for _, note := range plan.Notes {
				fmt.Fprintln(e.Human(), note)
			}
			if dryRun {
				return "", printOptions(e, plan)
			}

			result, err := submit.Run(c.Context(), config, plan)
			if err != nil {
				return "", err
			}
			return result.Job.ID, printSubmission(e, result, plan.Sources, cluster.Coordinator)
		})
	}
	return c
}

// printOptions prints the options of a cluster job for --dry-run.
func printOptions(e *cli.Env, plan launch.Plan) error {
	if e.JSON {
		return e.PrintJSON(struct {
			Job     job.Spec    `json:"job"`
			Sources job.Sources `json:"sources"`
		}{plan.Spec, plan.Sources})
	}
	_, err := fmt.Fprintln(e.Stdout, plan.Spec.Table(e.Width(e.Stdout), plan.Sources))
	return err
}

// printSubmission prints the submitted job's options, those left to the coordinator (r.Open), and
// the command that watches the job.
func printSubmission(e *cli.Env, r submit.Result, sources job.Sources, coordinator string) error {
	if e.JSON {
		return e.PrintJSON(r.Job)
	}

	if e.Verbose {
		fmt.Fprintln(e.Human(), r.Spec.Table(e.Width(e.Stdout), sources))
	}
	fmt.Fprint(e.Human(), r.Spec.Summary("", r.Open...))
	if len(r.Open) > 0 {
		fmt.Fprintf(e.Human(), "chosen by the coordinator when the job starts: %s\n", strings.Join(r.Open, ", "))
	}
	_, err := fmt.Fprintf(e.Stdout, "%s is %s; run directory: %s\nNext: %s\n",
		r.Job.ID, r.Job.State, r.Job.Directory, shell.Command("mp watch {} --coordinator {}", r.Job.ID, coordinator))
	return err
}
