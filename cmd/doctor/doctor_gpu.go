package doctor

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/doctor"
	"mp/app/doctor/gpureport"
	"mp/cmd/cli"
	"mp/run/job"
)

const gpuHelp = `Test mp on a GPU, and write one report to attach to an issue, whether it passes or fails. It needs no dataset.
The checks run concurrently as far as the cores and memory allow, except for the last two. They are planned to take
three minutes on an H200 with 16 cores, and half an hour on a T4 with two. The exit code is 1 if a check fails.

  compute   the checks of mp doctor --compute
  graphs    training keeps its CUDA graphs, and gives the weights of eager execution
  ahead     with --adv-ahead, two workers give the weights of one, over the ring and with NCCL
  narrow    the same with --sum-bits 8
  kill      two workers share the GPU, one is killed, and the weights are those of one worker
  nccl      two workers sum with NCCL; skipped if it does not let them share the GPU
  attacks   fast and autoattack fool the same images as on the CPU
  families  twelve of timm's networks train adversarially, without a warning of the GPU check; skipped without timm
  verify    mp verify replays a run bit for bit
  exported  an update of a network from PyTorch matches PyTorch's; skipped without PyTorch
  speed     a step compared with eager PyTorch; fails below half of its speed
  pgd       the same for a step of PGD training

The report has this machine's hardware, name and paths, and its variables for CUDA, NCCL and PyTorch.`

// newGPUCommand returns `mp doctor gpu`.
func newGPUCommand(e *cli.Env) *cobra.Command {
	var o gpureport.Options
	var interpreter string
	c := &cobra.Command{
		Use:     "gpu",
		Short:   "Test mp on a GPU, and write a report",
		Long:    gpuHelp,
		Example: "  mp doctor gpu\n  mp doctor gpu --device 0,1 --only nccl",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			o.FindDevices = func() (gpureport.Devices, error) { return parseTestedDevices(o.Device) }
			o.FindPython = func() (string, error) { return e.FindPython(interpreter, []string{"torch"}) }
			o.RunPython = func(ctx context.Context, packages []string, module string, args ...string) error {
				return e.RunPython(ctx, interpreter, packages, module, args...)
			}
			return runGPUChecks(c.Context(), e, o)
		},
	}

	f := c.Flags()
	f.StringVar(&o.Device, "device", job.DeviceAuto, "GPU index, or auto for the first; two, such as 0,1, give each worker its own; cpu runs the checks that need no GPU")
	f.StringSliceVar(&o.Only, "only", nil, "comma-separated checks to run, or parts of them such as attacks/fast; default: all")
	f.BoolVar(&o.Quick, "quick", false, "train, attack and time tiny networks")
	f.StringVar(&o.Out, "out", "mp-gpu-report.txt", "file for the report")
	f.StringVar(&interpreter, "python", "", "Python interpreter with torch and timm; empty: the one that mp is installed in, else python3")
	return c
}

// parseTestedDevices returns the CPU, or one or two existing GPUs of the same model.
func parseTestedDevices(text string) (d gpureport.Devices, err error) {
	if text == job.DeviceCPU {
		return gpureport.Devices{Names: []string{text}, Processor: cli.DetectCPU()}, nil
	}
	if text == job.DeviceAuto {
		text = "0"
	}
	driver, err := cli.QueryDriver()
	if err != nil {
		return d, fmt.Errorf("%w; --device cpu runs the checks that need no GPU", err)
	}

	var models []string
	var memories []uint64
	for name := range strings.SplitSeq(text, ",") {
		index, err := strconv.Atoi(name)
		if err != nil || index < 0 || index >= len(driver.GPUs) {
			return d, fmt.Errorf("%w: --device %q: choose cpu, or one or two GPU indices from 0 to %d", job.ErrConfig, text, len(driver.GPUs)-1)
		}
		gpu := driver.GPUs[index]
		d.Names = append(d.Names, strconv.Itoa(index))
		d.Processor = cli.ClassifyGPU(gpu)
		models = append(models, gpu.Name)
		memories = append(memories, doctor.SharableMemory(gpu))
	}

	d.Names = slices.Compact(d.Names)
	d.Memory = slices.Min(memories)
	if len(d.Names) > 2 || len(slices.Compact(models)) > 1 {
		return d, fmt.Errorf("%w: --device %q: choose at most two GPUs, of the same model", job.ErrConfig, text)
	}
	return d, nil
}

func runGPUChecks(ctx context.Context, e *cli.Env, o gpureport.Options) (err error) {
	if o.Program, err = os.Executable(); err != nil {
		return fmt.Errorf("locate the mp executable: %w", err)
	}
	o.Version = cli.Version()
	o.Environ = os.Environ()
	lines := e.Stdout
	if e.JSON {
		lines = e.Stderr
	}

	o.OnStart = func(name string) {
		if !e.Quiet {
			fmt.Fprintf(e.Stderr, "checking %s\n", name)
		}
	}
	o.OnResult = func(r gpureport.Result) { fmt.Fprintln(lines, r) }

	results, failure := gpureport.Run(ctx, o)
	if len(results) == 0 {
		return failure
	}
	fmt.Fprintf(lines, "Please attach %s to an issue of the project, whatever the result.\n", o.Out)
	if e.JSON {
		report := struct {
			Report string             `json:"report"`
			Checks []gpureport.Result `json:"checks"`
		}{Report: o.Out, Checks: results}
		if err := e.PrintJSON(report); err != nil {
			return err
		}
	}
	return failure
}
