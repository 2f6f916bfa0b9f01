package bench

import (
	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
)

// newBenchRingCommand returns `mp bench ring`.
func newBenchRingCommand(e *cli.Env) *cobra.Command {
	var o bench.RingOptions
	var childSpec string
	c := &cobra.Command{
		Use:   "ring",
		Short: "Compare the all-reduce between processes with gloo's",
		Long: "ring all-reduces vectors between processes on this machine, with mp and with PyTorch's gloo. It needs a Python with torch;\n" +
			"--venv creates one. The two alternate, and the ratio is the median over the pairs. Bandwidth is bus bandwidth as in nccl-tests:\n" +
			"2(N-1)/N times the vector's bytes per second. --machines N simulates N machines, with TCP between them and shared memory within.\n" +
			"sum adds integers; shards is a training step's order-independent float32 sum, with one shard per process.\n" +
			"With --link-speed it uses the eight buckets of GPU workers, instead of the smaller ones of CPU workers.\n\n" + replayHelp,
		Example: "  mp bench ring\n  mp bench ring --workers 4 --size 44 --what sum --machines 2\n  mp bench ring --replay gradients",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if childSpec != "" {
				return bench.MeasureRing(c.Context(), newHost(e), childSpec, c.InOrStdin())
			}
			if c.Flags().Changed("replay") {
				return runReplay(e, c, o)
			}
			return runAndPrint(c.Context(), e, bench.Ring, o)
		},
	}

	f := c.Flags()
	f.IntSliceVar(&o.Workers, "workers", []int{2, 4}, "numbers of processes, comma-separated")
	f.Float64SliceVar(&o.Sizes, "size", []float64{1.4, 8, 44, 87}, "sizes of the vector in MB, comma-separated")
	f.Lookup("size").DefValue = "[1.4,8,44,87]" // pflag prints six decimals
	f.StringSliceVar(&o.Reductions, "what", []string{bench.RingSum, bench.RingShards}, "sums, comma-separated")
	f.IntVar(&o.Rounds, "rounds", 15, "sums per measurement; 5 with --replay")
	f.IntVar(&o.Repetitions, "repetitions", 5, "pairs of measurements")
	f.IntVar(&o.Machines, "machines", 1, "number of simulated machines")
	f.Float64Var(&o.LinkSpeed, "link-speed", 0, "connect the machines, by default one per process, with links of this many Mbit/s in network "+
		"namespaces, over which mp uses TLS; needs root; 0 uses loopback")
	f.StringVar(&o.Replay, "replay", "", "measure the efficiency of training on simulated machines, with the gradients that "+
		"scripts/bench/gradients.py wrote to this folder; needs root; empty: time single sums")
	f.BoolVar(&o.TCP, "tcp", false, "simulate one machine per process")
	addPythonFlags(&o.Python, c)
	addMeasureFlag(c, &childSpec)
	return c
}
