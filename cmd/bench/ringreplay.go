package bench

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/run/job"
)

const replayHelp = "--replay measures the efficiency of salman2020 on machines of eight A100s at 25 Gbit/s, with one GPU per recorded shard. Each\n" +
	"machine is a process in a network namespace, with an eighth of the gradient and of the link. It sleeps through the phases of a step\n" +
	"and sums real gradients. Time runs 100 times slower, or 3125 / --link-speed times. --what then selects from ddp, fp16 and\n" +
	"powersgd on gloo, and mp with 32, 16, 8 or 6 bits, the last three with --adv-ahead. It needs root and iproute2."

// runReplay runs `mp bench ring --replay`.
func runReplay(e *cli.Env, c *cobra.Command, o bench.RingOptions) error {
	isSet := c.Flags().Changed
	for _, flag := range []string{"workers", "size", "repetitions", "machines", "tcp"} {
		if isSet(flag) {
			return fmt.Errorf("%w: --%s does not apply to --replay: leave it out", job.ErrConfig, flag)
		}
	}
	if !isSet("what") {
		o.Reductions = nil
	}
	if !isSet("rounds") {
		o.Rounds = 5
	}

	rows, err := bench.Replay(c.Context(), newHost(e), o)
	if err != nil {
		return err
	}
	return printReplay(e, rows)
}

func printReplay(e *cli.Env, rows []bench.ReplayRow) error {
	if e.JSON {
		return e.PrintJSON(map[string][]bench.ReplayRow{"rows": rows})
	}

	header := []string{"bits per element", "step (ms)", "efficiency"}
	return printEfficiencies(e, rows, header, func(r bench.ReplayRow) efficiencyLine {
		cells := []string{
			fmt.Sprintf("%.1f", r.Bits),
			fmt.Sprintf("%.1f", 1e3*r.StepSeconds),
			fmt.Sprintf("%.1f %%", 100*r.Value),
		}
		return efficiencyLine{name: r.Name, cells: cells, overDDP: r.Ratio, overHook: r.HookRatio}
	})
}
