package cmd

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"mp/checkpoint"
	"mp/cmd/cli"
	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/shell"
	"mp/job"
	"mp/protocol/mppb"
)

// submitOptions is what `mp submit` is asked for beside the job itself.
type submitOptions struct {
	unset      cli.Unset
	cluster    cli.ClusterFlags
	minWorkers int
	key        string
	openShards bool     // nobody has said into how many shards a batch is split
	open       []string // nor what these options are
}

// newSubmitCommand returns `mp submit`.
func newSubmitCommand(e *cli.Env) *cobra.Command {
	var o submitOptions
	c := &cobra.Command{
		Use:   "submit [DATA]",
		Short: "Submit a training job to a cluster",
		Long: "Submit a training job to a cluster. Jobs run one at a time. With DATA, only workers that have the same dataset are used; without it, the job trains on the workers' dataset.\n" +
			"\n" +
			"Files given with --init or --resume are uploaded, and the job starts once the upload completes. Run the command again to resume an interrupted upload.",
		Example: "  mp submit photos --model resnet18 --coordinator 10.0.0.1:7070\n  mp watch --coordinator 10.0.0.1:7070",
		Args:    cli.AtMostOneArg("DATA"),
	}
	flags, err := addJobFlags(e, c)
	if err != nil {
		panic(err) // the table of options is wrong
	}
	o.cluster.Add(c)
	c.Flags().IntVar(&o.minWorkers, "min-workers", 0, "minimum number of workers to run the job; 0 uses the coordinator's --min-workers")
	c.Flags().StringVar(&o.key, "key", "", "idempotency key; resubmitting a job with the same key does not create another; default: always create a new job")
	c.RunE = func(c *cobra.Command, args []string) error {
		o.unset.WatchImages = !c.Flags().Changed("adv-watch-images")
		dir := cli.ImagesOfTheCluster
		if len(args) > 0 {
			dir = args[0]
		}
		if o.minWorkers < 0 {
			return fmt.Errorf("%w: --min-workers %d: must not be negative", job.ErrConfig, o.minWorkers)
		}
		var base []job.Layer
		if run := flags.given.Resume; run != "" && cli.Exists(filepath.Join(run, checkpoint.JobFile)) {
			was, layers, err := flags.readEarlier(run)
			if err != nil {
				return err
			}
			base, o.unset.WatchImages = layers, was.openWatch
		}
		spec, err := flags.resolve(dir, base...)
		if err != nil {
			return err
		}
		said, err := flags.said(base...)
		if err != nil {
			return err
		}
		o.unset.BatchSize = said.BatchSize == 0
		o.openShards, o.open = said.Shards == 0, server.OpenOptions(spec, said)
		return submit(c.Context(), e, o, completeForCluster(spec, said), len(args) > 0)
	}
	return c
}

// completeForCluster decides what a job leaves open by this machine. It holds only where the coordinators are of an earlier version: others
// decide it by the workers that they have. Said is what the job does not leave open.
func completeForCluster(s, said job.Spec) job.Spec {
	device := cli.ThisProcessor()
	if driver, err := cli.AskDriver(); s.Device != job.DeviceCPU && err == nil && len(driver.GPUs) > 0 {
		device = cli.GPUOf(driver)
	}
	device.Suit(&s, said)
	s.ValFrom = job.ValFromPack
	if said.Shards == 0 {
		s.Shards = membership.ShardsFor(1, s.BatchSize)
	}
	if s.Threads == 0 {
		s.Threads = 1
		if s.Shards == 1 {
			s.Threads = cli.Cores()
		}
	}
	return s
}

func submit(ctx context.Context, e *cli.Env, o submitOptions, s job.Spec, withData bool) error {
	if err := s.Validate(); err != nil {
		return err
	}
	files, err := takeAlong(&s)
	if err != nil {
		return err
	}
	request := &mppb.SubmitRequest{MinWorkers: uint32(o.minWorkers), Key: o.key, OpenShards: o.openShards, Open: o.open, Continue: o.key == ""}
	if o.key == "" {
		request.Key = rand.Text() // one job, however often a lost answer is asked for again
	}
	for _, f := range files {
		request.Files = append(request.Files, f.to)
	}
	if withData {
		if request.Data, err = cli.Dataset(ctx, e, &s, o.unset); err != nil {
			return err
		}
	}
	if request.Spec, err = json.Marshal(s); err != nil {
		return fmt.Errorf("write job as JSON: %w", err)
	}
	reply, err := o.ask(ctx, request)
	if err != nil {
		return err
	}
	i := server.NewJobInfo(reply)
	if len(files) > 0 {
		if err := upload(ctx, e, &o.cluster, i.ID, files); err != nil {
			return err
		}
		detail, err := showJob(ctx, o.cluster, i.ID)
		if err != nil {
			return err
		}
		i = detail.Job
	}
	if e.JSON {
		return e.PrintJSON(i)
	}
	if e.Verbose {
		fmt.Fprintln(e.Human(), s.Table(e.Width(e.Stdout)))
	}
	fmt.Fprint(e.Human(), s.Summary(""))
	if open := o.open; o.openShards || len(open) > 0 {
		if o.openShards {
			open = append([]string{"shards"}, open...)
		}
		fmt.Fprintf(e.Human(), "chosen by the coordinator when the job starts: %s\n", strings.Join(open, ", "))
	}
	_, err = fmt.Fprintf(e.Stdout, "%s is %s; run directory: %s\nNext: mp watch %s --coordinator %s\n", i.ID, i.State, i.Directory, i.ID, shell.Quote(o.cluster.Coordinator))
	return err
}

// ask submits the job.
func (o submitOptions) ask(ctx context.Context, request *mppb.SubmitRequest) (*mppb.Job, error) {
	var reply *mppb.Job
	err := o.cluster.Ask(ctx, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		reply, err = c.Submit(ctx, request)
		if err == nil && len(reply.Files) < len(request.Files) {
			_, err = c.Steer(ctx, &mppb.SteerRequest{Id: reply.Id, Verb: mppb.SteerRequest_CANCEL})
			return errors.Join(errOldCoordinator, err)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("submit job: %w", err)
	}
	return reply, nil
}

// errOldCoordinator is the error for a job with files that a coordinator of an earlier version has taken without them.
var errOldCoordinator = fmt.Errorf("%w: this version of the coordinator does not accept uploads for --init and --resume: upgrade the coordinators, or submit with their version of mp", job.ErrConfig)
