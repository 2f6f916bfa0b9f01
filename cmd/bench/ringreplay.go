package bench

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/internal/table"
	"mp/run/job"
)

const replayHelp = "--replay measures the efficiency of salman2020 on machines of eight A100s at 25 Gbit/s, with one GPU per recorded shard. Each\n" +
	"machine is a process in a network namespace, with an eighth of the gradient and of the link. It sleeps through the phases of a step\n" +
	"and sums real gradients. Time runs 100 times slower, or 3125 / --link-speed times. --what then selects from ddp, fp16 and\n" +
	"powersgd on gloo, and mp with 32, 16, 8 or 6 bits, the last three with --adv-ahead. It needs root and iproute2."

// runReplay runs `mp bench ring --replay`.
func runReplay(e *cli.Env, c *cobra.Command, o bench.RingOptions) error {
	isSet := c.Flags().Changed
	for _, flag := range []string{"workers", "size", "repetitions", "machines", "tcp", "inline", "connections", "piece"} {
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
	formatRatio := func(ratio float64) string {
		if ratio == 0 {
			return "-"
		}
		return fmt.Sprintf("%.2fx", ratio)
	}
	lines := [][]string{{"name", "bits per element", "step (ms)", "efficiency", "over DDP", "over the hook"}}
	for _, r := range rows {
		lines = append(lines, []string{
			r.Name,
			fmt.Sprintf("%.1f", r.Bits),
			fmt.Sprintf("%.1f", 1e3*r.StepSeconds),
			fmt.Sprintf("%.1f %%", 100*r.Value),
			formatRatio(r.Ratio),
			formatRatio(r.HookRatio),
		})
	}
	_, err := io.WriteString(e.Stdout, table.Align("  ", lines, false, true, true, true, true, true))
	return err
}
