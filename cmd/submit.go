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
	"mp/job"
	"mp/protocol/mppb"
)

// submitOptions is what `mp submit` is asked for beside the job itself.
type submitOptions struct {
	openWatch  bool // nobody has said how many images are held out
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
		Long: "Submit a training job to a cluster; jobs run one after another. With DATA, the job trains only on workers that have the same\n" +
			"images; without it, on the images that the cluster's workers have. What --init and --resume name is uploaded, and the\n" +
			"job begins when it is there; the same command goes on with an upload that broke off.",
		Example: "  mp submit miniplaces --model scenenet --coordinator 10.0.0.1:7070\n  mp watch --coordinator 10.0.0.1:7070",
		Args:    cli.AtMostOneArg("DATA"),
	}
	flags, err := addJobFlags(c)
	if err != nil {
		panic(err) // the table of options is wrong
	}
	o.cluster.Add(c)
	c.Flags().IntVar(&o.minWorkers, "min-workers", 0, "wait while there are fewer workers; 0: the coordinator's --min-workers")
	c.Flags().StringVar(&o.key, "key", "", "idempotency key of your choice: submitting the same job again with the same key adds no second job; empty: a new job each time")
	c.RunE = func(c *cobra.Command, args []string) error {
		o.openWatch = !c.Flags().Changed("adv-watch-images")
		dir := cli.ImagesOfTheCluster
		if len(args) > 0 {
			dir = args[0]
		}
		if o.minWorkers < 0 {
			return fmt.Errorf("%w: --min-workers %d: choose 0 or more", job.ErrConfig, o.minWorkers)
		}
		var base []job.Layer
		if run := flags.given.Resume; run != "" && cli.Exists(filepath.Join(run, checkpoint.JobFile)) {
			was, layers, err := flags.readEarlier(run)
			if err != nil {
				return err
			}
			base, o.openWatch = layers, was.openWatch
		}
		spec, err := flags.resolve(dir, base...)
		if err != nil {
			return err
		}
		said, err := flags.said(base...)
		if err != nil {
			return err
		}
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
		if request.Data, err = cli.Dataset(ctx, e, &s, o.openWatch); err != nil {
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
	fmt.Fprint(e.Human(), s.Table(e.Width(e.Stdout)))
	if open := o.open; o.openShards || len(open) > 0 {
		if o.openShards {
			open = append([]string{"shards"}, open...)
		}
		fmt.Fprintf(e.Human(), "When the job begins the coordinator chooses by its workers: %s\n", strings.Join(open, ", "))
	}
	_, err = fmt.Fprintf(e.Stdout, "%s is %s; its run is %s\nNext: mp watch %s --coordinator %s\n", i.ID, i.State, i.Directory, i.ID, o.cluster.Coordinator)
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
var errOldCoordinator = fmt.Errorf("%w: the coordinators are of an earlier version, which takes no files for --init and --resume: upgrade them, or use their version of mp submit", job.ErrConfig)
