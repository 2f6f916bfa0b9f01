package drill

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/job"
	"mp/internal/protocol/client"
	"mp/internal/quantity"
)

// drillOptions holds the flags of `mp drill`.
type drillOptions struct {
	data      string
	model     string
	seed      uint64
	failAfter time.Duration // heartbeat timeout of the cluster
	keep      string        // output directory; empty: a temporary one
	TLS       string
	mbit      float64 // --network, in Mbit/s
	out       string  // file for the results; empty: none
}

func (o *drillOptions) addFlags(c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&o.data, "data", "", "directory of images or packs; empty: a small synthetic dataset")
	f.StringVar(&o.model, "model", job.ModelSceneNet, "model to train: "+strings.Join(job.ModelNames(), ", "))
	f.Uint64Var(&o.seed, "seed", 1, "random seed that selects which worker fails and when")
	f.DurationVar(&o.failAfter, "fail-after", time.Second, "heartbeat timeout of the cluster: a process that is silent for this long counts as failed")
	f.StringVar(&o.keep, "keep", "", "directory for the cluster's output; empty: a temporary directory, kept only if a drill fails")
	f.StringVar(&o.TLS, "tls", client.TLSOff, "use TLS in the cluster: on or off")
}

// NewDrillCommand returns `mp drill`.
func NewDrillCommand(e *cli.Env) *cobra.Command {
	var o drillOptions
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
	for _, d := range drills() {
		c.ValidArgs = append(c.ValidArgs, cobra.CompletionWithDesc(d.Name, d.Description))
	}
	o.addFlags(c)
	c.Flags().StringVar(&o.out, "out", "", "also write the results to this file, in the format of --json; default: none")
	c.Flags().Float64Var(&o.mbit, "network", 0, "run each process in its own network namespace, behind a firewall, on links of this many megabits per second, and also compare "+
		"metrics and events; needs root, and makes "+job.ModelSimpleNet+" the default model; 0 uses loopback")
	c.RunE = func(c *cobra.Command, args []string) error {
		if o.mbit > 0 && !c.Flags().Changed("model") {
			o.model = job.ModelSimpleNet
		}
		if len(args) == 0 {
			return listDrills(e)
		}
		if err := o.validate(); err != nil {
			return err
		}
		chosen, err := chooseDrills(args)
		if err != nil {
			return err
		}
		return runDrills(c.Context(), e, o, chosen)
	}
	c.AddCommand(newSoakCommand(e))
	return c
}

func (o drillOptions) validate() error {
	if o.TLS != client.TLSOn && o.TLS != client.TLSOff {
		return fmt.Errorf("%w: invalid --tls %q: expected on or off", job.ErrConfig, o.TLS)
	}
	if o.mbit != 0 && !(o.mbit >= 1) {
		return fmt.Errorf("%w: --network %g: must be at least 1 Mbit/s, or 0 for loopback", job.ErrConfig, o.mbit)
	}
	if err := (Drill{useNamespaces: o.mbit > 0}).checkPrerequisites(""); err != nil {
		return fmt.Errorf("%w: --network: %w", job.ErrConfig, err)
	}
	return nil
}

// chooseDrills returns the drills that args select by name, by number or with "all", in table
// order.
func chooseDrills(args []string) ([]Drill, error) {
	var chosen []Drill
	found := map[string]bool{}
	for _, d := range drills() {
		wanted := false
		for _, w := range args {
			if w == "all" || w == d.Name || w == strconv.Itoa(d.Number) {
				wanted, found[w] = true, true
			}
		}
		if wanted {
			chosen = append(chosen, d)
		}
	}
	for _, w := range args {
		if !found[w] {
			return nil, fmt.Errorf("%w: unknown drill %q; list drills with `mp drill`", job.ErrConfig, w)
		}
	}
	return chosen, nil
}

func listDrills(e *cli.Env) error {
	var rows [][]string
	for _, d := range drills() {
		rows = append(rows, []string{strconv.Itoa(d.Number), d.Name, d.Description, "about " + quantity.FormatDuration(d.estimatedDuration())})
	}
	rows = append(rows, []string{"29", "soak", "random faults, one every 15 s on average; a separate command, not part of all", "set by --minutes"})
	return cli.WriteTable(e.Stdout, []string{">", "drill", "fault", "duration"}, rows)
}

// Drill describes a fault-injection test and the cluster that it needs.
type Drill struct {
	Number        int // fault category; related drills share a number
	Name          string
	Description   string
	coordinators  int // 0: one
	minWorkers    int
	standby       bool                                         // slow workers may be put on standby
	nats          bool                                         // run a separate NATS server
	useNamespaces bool                                         // run each process in its own network namespace
	smallDiskDir  string                                       // coordinator directory to mount as a small file system: "data", "runs" or empty
	model         string                                       // empty: --model
	failAfter     time.Duration                                // 0: --fail-after
	duration      time.Duration                                // approximate duration of the job; 0: 20 s
	extraDuration time.Duration                                // approximate duration of any further jobs
	spec          func(*job.Spec)                              // adjusts the job; may be nil
	run           func(ctx context.Context, r *drillRun) error // starts the workers and the job on r's cluster, and injects the fault
}

// jobDuration returns approximately how long the drill's job must run.
func (d Drill) jobDuration() time.Duration {
	if d.duration == 0 {
		return 20 * time.Second
	}
	return d.duration
}

// estimatedDuration returns the drill's duration on an idle machine, including process startup and
// shutdown.
func (d Drill) estimatedDuration() time.Duration {
	return d.jobDuration() + d.extraDuration + 10*time.Second
}

// errFailed is wrapped when a drill or a soak test fails.
var errFailed = errors.New("failed")

// runDrills runs the drills in sequence, prints the result of each and a summary, and writes the
// results to --out. It returns errFailed if a drill fails.
func runDrills(ctx context.Context, e *cli.Env, o drillOptions, chosen []Drill) error {
	// The harness holds the dataset and output directory that the drills share. cleanup(true) keeps
	// a temporary directory.
	t, cleanup, err := newHarness(ctx, e, o)
	if err != nil {
		return err
	}
	result := newDrillReport(o)
	for i, d := range chosen {
		fmt.Fprintf(e.Human(), "[%d/%d] %s  %d %s: %s (about %s)\n",
			i+1, len(chosen), time.Now().Format(time.TimeOnly), d.Number, d.Name, d.Description, quantity.FormatDuration(d.estimatedDuration()))
		v := t.runDrill(ctx, d)
		if ctx.Err() != nil {
			cleanup(false)
			return ctx.Err()
		}
		result.add(v)
		if !e.JSON {
			fmt.Fprint(e.Stdout, v.format())
		}
		if err := result.Write(o.out); err != nil { // after each drill, so that an interruption keeps earlier results
			cleanup(true)
			return err
		}
	}
	cleanup(result.Failed > 0)
	if e.JSON {
		err = e.PrintJSON(result)
	} else if len(chosen) > 1 {
		err = result.print(e)
	}
	if err == nil && result.Failed > 0 {
		err = fmt.Errorf("%d of %s %w: %s",
			result.Failed, quantity.Count(len(chosen), "drill", "drills"), errFailed, strings.Join(result.failures(), ", "))
	}
	return err
}
