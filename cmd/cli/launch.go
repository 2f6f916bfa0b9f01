package cli

import (
	"context"

	"mp/app/launch"
	"mp/data/pack"
	"mp/run/job"
)

// LaunchHost returns the output streams and callbacks through which launch.Prepare accesses this
// machine.
func (e *Env) LaunchHost() launch.Host {
	return launch.Host{
		Out: e.Human(), Warnings: e.Stderr, Version: Version(),
		Machine:    detectMachine,
		FetchModel: e.FetchPretrained,
		RunPython: func(ctx context.Context, packages []string, module string, args ...string) error {
			return e.RunPython(ctx, "", packages, module, args...)
		},
		FindPacks: func(ctx context.Context, dir string, o launch.PackOptions) (pack.Packs, error) {
			return FindPacks(ctx, e, dir, o)
		},
		RestoreRun: e.restoreResumedRun,
	}
}

// detectMachine returns this machine's number of cores and GPUs, their types and, in NoGPU, the
// reason if no GPU is usable.
func detectMachine() launch.Machine {
	driver, noGPU := QueryDriver()
	m := launch.Machine{Cores: Cores(), CPU: DetectCPU(), NoGPU: noGPU}
	for _, g := range driver.GPUs {
		m.GPUs = append(m.GPUs, launch.GPU{Name: g.Name, Device: job.Device{Processor: ClassifyGPU(g), Type: g.Arithmetic(), Capacity: g.Multiprocessors}})
	}
	return m
}
