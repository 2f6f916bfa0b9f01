package drill

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"mp/data/pack"
	"mp/internal/outputs"
	"mp/internal/quantity"
	"mp/protocol/client"
	"mp/run/job"
)

// Options configures Run.
type Options struct {
	Data      string
	Model     string
	Seed      uint64
	FailAfter time.Duration // heartbeat timeout of the cluster
	Keep      string        // output directory; empty: a temporary one
	TLS       string
	Mbit      float64 // bandwidth of the simulated network in Mbit/s; 0: loopback
	Out       string  // file for the results; empty: none

	Host     Host
	OnResult func(Result) // called after each drill; may be nil
}

// Host gives the drills what depends on the process's environment. All fields must be set.
type Host struct {
	Log     io.Writer // progress messages
	Environ []string  // inherited by the cluster's processes
	// OpenPacks opens the packs of a dataset, and builds them first if necessary.
	OpenPacks func(ctx context.Context, dir string) (train, val *pack.Pack, err error)
	// InstructionLimits returns the environment variables that restrict the CPU to an arithmetic.
	InstructionLimits func(arithmetic string) []string
	PlainArithmetic   string // that of the CPU's baseline instruction set
}

// Validate checks the options, and that this process can simulate the network that they request.
func (o Options) Validate() error {
	if o.TLS != client.TLSOn && o.TLS != client.TLSOff {
		return fmt.Errorf("%w: invalid --tls %q: expected on or off", job.ErrConfig, o.TLS)
	}
	if o.Mbit != 0 && !(o.Mbit >= 1) {
		return fmt.Errorf("%w: --network %g: must be at least 1 Mbit/s, or 0 for loopback", job.ErrConfig, o.Mbit)
	}
	if err := (Drill{useNamespaces: o.Mbit > 0}).checkPrerequisites(""); err != nil {
		return fmt.Errorf("%w: --network: %w", job.ErrConfig, err)
	}
	return nil
}

// Choose returns the drills that args select by name, by number or with "all", in table
// order.
func Choose(args []string) ([]Drill, error) {
	selects := func(arg string, d Drill) bool { return arg == "all" || arg == d.Name || arg == strconv.Itoa(d.Number) }
	for _, w := range args {
		if !slices.ContainsFunc(All(), func(d Drill) bool { return selects(w, d) }) {
			return nil, fmt.Errorf("%w: unknown drill %q; list drills with `mp drill`", job.ErrConfig, w)
		}
	}
	isUnwanted := func(d Drill) bool {
		return !slices.ContainsFunc(args, func(arg string) bool { return selects(arg, d) })
	}
	return slices.DeleteFunc(All(), isUnwanted), nil
}

// Drill describes a fault-injection test and the cluster that it needs.
type Drill struct {
	Number        int // fault category; related drills share a number
	Name          string
	Description   string
	coordinators  int // 0: one
	workers       int // that train before run is called; 0: run starts them and the job
	minWorkers    int
	standby       bool                                         // slow workers may be put on standby
	nats          bool                                         // run a separate NATS server
	useNamespaces bool                                         // run each process in its own network namespace
	smallDiskDir  string                                       // coordinator directory to mount as a small file system: "data", "runs" or empty
	model         string                                       // empty: --model
	duration      time.Duration                                // approximate duration of the job; 0: 20 s
	extraDuration time.Duration                                // approximate duration of any further jobs
	spec          func(*job.Spec)                              // adjusts the job; may be nil
	run           func(ctx context.Context, r *drillRun) error // injects the fault
}

// jobDuration returns approximately how long the drill's job must run.
func (d Drill) jobDuration() time.Duration { return cmp.Or(d.duration, 20*time.Second) }

// EstimatedDuration returns the drill's duration on an idle machine, including process startup and
// shutdown.
func (d Drill) EstimatedDuration() time.Duration {
	return d.jobDuration() + d.extraDuration + 10*time.Second
}

// Run runs the drills in sequence, and writes the report to o.Out after each. A failed drill is
// counted in the report, not returned as an error.
func Run(ctx context.Context, o Options, chosen []Drill) (*Report, error) {
	if err := outputs.Check(ctx, "--out", o.Out, outputs.JSON("a report of drills", "held", "drills")); err != nil {
		return nil, err
	}
	t, cleanup, err := newHarness(ctx, o)
	if err != nil {
		return nil, err
	}

	result := newReport(o)
	for i, d := range chosen {
		fmt.Fprintf(o.Host.Log, "[%d/%d] %s  %d %s: %s (about %s)\n",
			i+1, len(chosen), time.Now().Format(time.TimeOnly), d.Number, d.Name, d.Description, quantity.FormatDuration(d.EstimatedDuration()))
		v := t.runDrill(ctx, d)
		if ctx.Err() != nil {
			cleanup(false)
			return nil, ctx.Err()
		}

		result.add(v)
		if o.OnResult != nil {
			o.OnResult(v)
		}
		if i < len(chosen)-1 && outputs.IsStream(o.Out) { // it receives only the last report
			continue
		}
		if err := result.Write(o.Out); err != nil { // after each drill, so that an interruption keeps earlier results
			cleanup(true)
			return nil, err
		}
	}

	cleanup(result.Failed > 0)
	return result, nil
}
