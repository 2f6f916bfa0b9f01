package bench

import (
	"context"
	"io"

	"mp/app/launch"
	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/model/hub"
	"mp/ops"
)

// Host gives the benchmarks their output streams, and what depends on the process's environment.
type Host struct {
	Stdout   io.Writer // a child process's measurements
	Stderr   io.Writer // warnings
	Log      io.Writer // status messages
	Progress io.Writer // results as they are measured
	Version  string    // of this build
	Environ  []string  // inherited by a coordinator process

	// PickGPU resolves cpu, auto or an index to a GPU index or ops.CPU.
	PickGPU     func(device string) (int, error)
	OpenDevice  func(name string, threads int) (*ops.Device, error)
	ConfineNCCL func() error // restricts NCCL to loopback; called before OpenDevice

	IsHubModel func(name string) bool // reports whether a model needs FetchModel
	FetchModel func(ctx context.Context, name string, size int) (hub.Model, error)
	FindPython func(interpreter string, packages []string) (string, error)
	RunPython  func(ctx context.Context, interpreter string, packages []string, module string, args ...string) error

	OpenDataset func(ctx context.Context, dir string, o reading.Options) (*layout.Root, error)
	// OpenPack opens a pack file, or the pack of a split of the dataset at path.
	OpenPack func(ctx context.Context, path string, split data.Split, o launch.PackOptions) (*pack.Pack, error)
}
