package drill

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mp/app/drill"
	"mp/cmd/cli"
	"mp/internal/quantity"
)

// newSoakCommand returns `mp drill soak`.
func newSoakCommand(e *cli.Env) *cobra.Command {
	var o drill.SoakOptions
	c := &cobra.Command{
		Use:   "soak",
		Short: "Inject random faults for a long time and measure their cost",
		Long: "Train on a cluster of processes on this machine and inject faults at random times, one per --every on average. The summary\nreports committed " +
			"steps, lost samples, detection and recovery times, and goodput: the time that the committed steps would take\nwithout faults, divided by the " +
			"elapsed time. The fault-free step time comes from the median fault-free epoch, including its\nvalidation and checkpoint.",
		Example: "  mp drill soak --minutes 30 --every 15s\n  mp drill soak --minutes 30 --every 60s --verify",
		Args:    cobra.NoArgs,
	}

	addFlags(&o.Options, c)
	f := c.Flags()
	f.Float64Var(&o.Minutes, "minutes", 30, "how long to inject faults, in minutes")
	f.DurationVar(&o.Every, "every", 15*time.Second, "mean time between faults")
	f.IntVar(&o.Workers, "workers", 3, "workers")
	f.IntVar(&o.Coordinators, "coordinators", 3, "number of coordinators: 1, 3 or 5")
	f.BoolVar(&o.Verify, "verify", false, "train to completion, repeat without faults on one worker, and check that the weights are bit-identical")
	f.StringSliceVar(&o.Faults, "faults", []string{drill.FaultKill, drill.FaultStop, drill.FaultTerm, drill.FaultLeader}, "fault types: kill, stop, term, leader")

	c.RunE = func(c *cobra.Command, _ []string) error {
		if err := o.Validate(); err != nil {
			return err
		}
		return runSoak(c.Context(), e, o)
	}
	return c
}

// runSoak runs a soak test and prints its result.
func runSoak(ctx context.Context, e *cli.Env, o drill.SoakOptions) error {
	o.Host = newHost(e)
	result, passed, err := drill.Soak(ctx, o)
	if err != nil {
		return err
	}
	if e.JSON {
		err = e.PrintJSON(result)
	} else {
		err = printSoak(result, e, o)
	}
	if err == nil && !passed {
		err = fmt.Errorf("soak test %w", errFailed)
	}
	return err
}

func printSoak(s drill.SoakResult, e *cli.Env, o drill.SoakOptions) error {
	var injected []string
	for _, f := range o.Faults {
		injected = append(injected, fmt.Sprintf("%d %s", s.Injected[f], f))
	}

	goodput := "unknown: no epoch was free of faults; increase --minutes or --every"
	if s.StepSeconds > 0 {
		goodput = fmt.Sprintf("%.1f %%: %s of %s, at %s per fault-free step",
			100*s.Fraction, quantity.FormatSeconds(s.UsefulSeconds), quantity.FormatSeconds(s.WallSeconds), quantity.Milliseconds(s.StepSeconds))
	}

	rows := [][]string{
		{"faults injected", fmt.Sprintf("%s; one every %s on average", strings.Join(injected, ", "), o.Every)},
		{"committed steps", quantity.Thousands(s.CommittedSteps)},
		{"goodput", goodput},
		{"detected after", fmt.Sprintf("median %s, p99 %s", quantity.FormatSeconds(s.DetectMedian), quantity.FormatSeconds(s.DetectP99))},
		{"next step after", fmt.Sprintf("median %s, p99 %s, counted from detection",
			quantity.FormatSeconds(s.RecoverMedian), quantity.FormatSeconds(s.RecoverP99))},
		{"unrecoverable", fmt.Sprint(s.Unrecoverable)},
		{"samples lost", fmt.Sprintf("%d, repeated %d; %d of %d complete epochs verified",
			s.SamplesLost, s.SamplesRepeated, s.EpochsVerified, s.EpochsComplete)},
	}

	if o.Verify {
		same := "DIFFERENT"
		if s.BitIdentical {
			same = "identical"
		}
		rows = append(rows, []string{"SHA-256", fmt.Sprintf("%s, without faults %s: %s", drill.ShortHash(s.SHA256), drill.ShortHash(s.ReferenceSHA256), same)})
	}
	return cli.WriteTable(e.Stdout, []string{"soak", ""}, rows)
}
