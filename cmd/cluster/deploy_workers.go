package cluster

import (
	"github.com/spf13/cobra"

	"mp/cmd/cli"
)

// newWorkersCommand returns `mp deploy workers`.
func newWorkersCommand(e *cli.Env) *cobra.Command {
	c := &cobra.Command{
		Use:   "workers --gpus N",
		Short: "Print the manifests of workers that all jobs share",
		Long: "Print manifests for `kubectl apply -f -`: the shared workers of an installed cluster. They serve attacks, grids and every submitted job, and exit when none is left.\n" +
			"\n" +
			"A namespace has one such set of workers, so repeating the command scales it. The settings of `mp deploy install` are read with kubectl.",
		Example: "  mp deploy workers --gpus 8 | kubectl apply -f -",
		Args:    cobra.NoArgs,
	}
	o := newRenderOptions(c)
	o.addWorkerFlags()
	o.addInheritedFlags()
	c.RunE = func(*cobra.Command, []string) error { return o.printJob(c.Context(), e) }
	return c
}
