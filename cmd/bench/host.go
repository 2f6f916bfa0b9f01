package bench

import (
	"context"
	"io"
	"os"

	"mp/app/bench"
	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/run/job"
)

// newHost must be called after the global flags are parsed.
func newHost(e *cli.Env) bench.Host {
	progress := e.Stderr
	if e.Quiet {
		progress = io.Discard
	}
	return bench.Host{
		Stdout: e.Stdout, Stderr: e.Stderr, Log: e.Human(), Progress: progress, Version: cli.Version(), Environ: os.Environ(),
		OpenDevice: cli.OpenDevice, FetchModel: e.FetchPretrained, FindPython: e.FindPython, RunPython: e.RunPython,
		PickGPU: func(device string) (int, error) {
			name, err := cli.PickDevice(device)
			if err != nil {
				return 0, err
			}
			return cli.ParseDevice(name)
		},
		ConfineNCCL: func() error { return cli.SetNCCL(false) },
		IsHubModel:  func(name string) bool { return job.IsHubModel(cli.ModelFolder(name)) },
		OpenDataset: func(ctx context.Context, dir string, o reading.Options) (*layout.Root, error) {
			return cli.OpenDataset(ctx, e, dir, o)
		},
		OpenPack: func(ctx context.Context, path string, split data.Split, o launch.PackOptions) (*pack.Pack, error) {
			return cli.OpenPackOrSplit(ctx, e, path, split, o)
		},
	}
}
