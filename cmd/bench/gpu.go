package bench

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/bench"
	"mp/cmd/cli"
	"mp/run/job"
)

// gpuReport is the output of `mp bench gpu --json`.
type gpuReport struct {
	Rows     []bench.Row         `json:"rows"`
	Profiles []bench.StepProfile `json:"profiles"`
}

// newBenchGPUCommand returns `mp bench gpu`.
func newBenchGPUCommand(e *cli.Env) *cobra.Command {
	var o bench.GPUOptions
	c := &cobra.Command{
		Use:   "gpu",
		Short: "Compare nine training workloads on a GPU with PyTorch's fastest",
		Long: "gpu times natural and adversarial training in bf16, in turns with eager PyTorch and with torch.compile in one CUDA graph, and lists\n" +
			"the kernels of mp's step. \"start\" is the time from mp train to its first step, and \"photos\" the speed of the loader on JPEG files.\n\n" +
			"All peers first compile at once, which needs an estimated 60 GiB on the GPU; select fewer with --only on a smaller one. Each result is\n" +
			"printed as soon as it is known, and with --json those so far are printed after an interrupt.",
		Example: "  mp bench gpu --python python3\n  mp bench gpu --only preact,wrn --peer=false",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var report gpuReport
			err := bench.CompareOnGPU(c.Context(), newHost(e), o, func(r bench.GPUResult) error { return report.add(e, r) })
			switch {
			case len(report.Rows) == 0:
				return err
			case e.JSON:
				return errors.Join(err, e.PrintJSON(report))
			}
			return errors.Join(err, printBench(e, report.Rows))
		},
	}

	f := c.Flags()
	f.StringSliceVar(&o.Only, "only", bench.ListGPUParts(), "comma-separated parts: "+strings.Join(bench.ListGPUParts(), ", "))
	f.StringVar(&o.Device, "device", job.DeviceAuto, "auto or a GPU index")
	f.IntVar(&o.Batch, "batch-size", 0, "images per step; 0: that of each workload")
	f.StringVar(&o.AdvPrecision, "adv-precision", job.AdvSame, "precision of mp's attack, as in mp train")
	f.Float64Var(&o.Seconds, "seconds", 0.7, "seconds per measurement, at least one step after the warm-up")
	f.IntVar(&o.Repetitions, "repetitions", 3, "measurements of each side; the ratio is their median")
	f.BoolVar(&o.WithPeer, "peer", true, "compare with PyTorch; false times only mp")
	f.StringVar(&o.Python.Interpreter, "python", "", "Python interpreter with torch and timm; default: that of build/pretrained next to mp, else as for mp export")
	return c
}

// add keeps a result, and prints it unless the output is JSON.
func (r *gpuReport) add(e *cli.Env, result bench.GPUResult) error {
	r.Rows = append(r.Rows, result.Rows...)
	if result.Profile != nil {
		r.Profiles = append(r.Profiles, *result.Profile)
	}
	if e.JSON {
		return nil
	}
	if err := printBench(e, result.Rows); err != nil || result.Profile == nil {
		return err
	}
	return printProfile(*result.Profile, e)
}
