package drill

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mp/app/drill"
	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data/pack"
	"mp/internal/quantity"
	"mp/protocol/client"
	"mp/run/job"
)

func addFlags(o *drill.Options, c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&o.Data, "data", "", "directory of images or packs; empty: a small synthetic dataset")
	f.StringVar(&o.Model, "model", job.ModelSceneNet, "model to train: "+strings.Join(job.ModelNames(), ", "))
	f.Uint64Var(&o.Seed, "seed", 1, "random seed that selects which worker fails and when")
	f.DurationVar(&o.FailAfter, "fail-after", time.Second, "heartbeat timeout of the cluster: a process that is silent for this long counts as failed")
	f.StringVar(&o.Keep, "keep", "", "directory for the cluster's output; empty: a temporary directory, kept only if a drill fails")
	f.StringVar(&o.TLS, "tls", client.TLSOff, "use TLS in the cluster: on or off")
}

// NewDrillCommand returns `mp drill`.
func NewDrillCommand(e *cli.Env) *cobra.Command {
	var o drill.Options
	c := &cobra.Command{
		Use:   "drill [NAME|NUMBER|all]...",
		Short: "Inject faults into a cluster on this machine and check the result",
		Long: "Start a small cluster of processes on this machine, train on it, inject a fault and check the result: the detection and recovery\ntimes, that no " +
			"sample is lost or used twice, and that the final weights are bit-identical to those of a run without faults.\nWithout NAME, list the drills " +
			"and their approximate durations. Network faults use network namespaces, and disk faults use small\ndedicated file systems. Both need root; " +
			"without it these drills are reported as skipped.",
		Example: "  mp drill kill\n  mp drill cut loss delay\n  mp drill all --out drills.json\n  mp drill kill term leader --network 100\n  mp drill all --tls on\n  mp drill soak --minutes 30 --every 15s",
		Args:    cobra.ArbitraryArgs,
	}

	c.ValidArgs = []string{"all"}
	for _, d := range drill.All() {
		c.ValidArgs = append(c.ValidArgs, cobra.CompletionWithDesc(d.Name, d.Description))
	}

	addFlags(&o, c)
	c.Flags().StringVar(&o.Out, "out", "", "also write the results to this file, in the format of --json; default: none")
	c.Flags().Float64Var(&o.Mbit, "network", 0, "run each process in its own network namespace, behind a firewall, on links of this many megabits per second, and also compare "+
		"metrics and events; needs root, and makes "+job.ModelSimpleNet+" the default model; 0 uses loopback")

	c.RunE = func(c *cobra.Command, args []string) error {
		if o.Mbit > 0 && !c.Flags().Changed("model") {
			o.Model = job.ModelSimpleNet
		}
		if len(args) == 0 {
			return listDrills(e)
		}
		if err := o.Validate(); err != nil {
			return err
		}
		chosen, err := drill.Choose(args)
		if err != nil {
			return err
		}
		return runAndPrint(c.Context(), e, o, chosen)
	}
	c.AddCommand(newSoakCommand(e))
	return c
}

func listDrills(e *cli.Env) error {
	var rows [][]string
	for _, d := range drill.All() {
		rows = append(rows, []string{strconv.Itoa(d.Number), d.Name, d.Description, "about " + quantity.FormatDuration(d.EstimatedDuration())})
	}
	rows = append(rows, []string{"29", "soak", "random faults, one every 15 s on average; a separate command, not part of all", "set by --minutes"})
	return cli.WriteTable(e.Stdout, []string{">", "drill", "fault", "duration"}, rows)
}

// errFailed is wrapped when a drill or a soak test fails.
var errFailed = errors.New("failed")

// runAndPrint prints the result of each drill and a summary. It returns errFailed if a drill fails.
func runAndPrint(ctx context.Context, e *cli.Env, o drill.Options, chosen []drill.Drill) error {
	o.Host = newHost(e)
	if !e.JSON {
		o.OnResult = func(v drill.Result) { fmt.Fprint(e.Stdout, formatChecks(v)) }
	}
	result, err := drill.Run(ctx, o, chosen)
	if err != nil {
		return err
	}

	if e.JSON {
		err = e.PrintJSON(result)
	} else if len(chosen) > 1 {
		err = printSummary(result, e)
	}
	if err == nil && result.Failed > 0 {
		err = fmt.Errorf("%d of %s %w: %s",
			result.Failed, quantity.Count(len(chosen), "drill"), errFailed, strings.Join(result.Failures(), ", "))
	}
	return err
}

func newHost(e *cli.Env) drill.Host {
	return drill.Host{
		Log: e.Human(), Environ: os.Environ(), InstructionLimits: cli.InstructionLimits, PlainArithmetic: cli.PlainArithmetic,
		OpenPacks: func(ctx context.Context, dir string) (train, val *pack.Pack, err error) {
			return cli.OpenTrainValPacks(ctx, e, dir, launch.PackOptions{})
		},
	}
}
