package cluster

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/deploy"
)

// newInstallCommand returns `mp deploy install`.
func newInstallCommand(e *cli.Env) *cobra.Command {
	c := &cobra.Command{
		Use:   "install --image IMAGE",
		Short: "Print the manifests that all jobs share",
		Long: "Print manifests for an administrator's `kubectl apply -f -`: coordinators, network policies, the data volume, and the settings that `mp deploy job` inherits. " +
			"An admission policy keeps `mp deploy render` from overwriting them.\n" +
			"\n" +
			"Create the namespace and the Secrets of `mp deploy secrets` first. To change a setting, repeat the command with all its flags. To upgrade, stop all pods first.",
		Example: "  mp deploy install --image repo/mp:1 --gpus-per-pod 8 | kubectl apply -f -\n" +
			"  mp deploy install --image mp:dev --overlay local --data /srv/photos",
		Args: cobra.NoArgs,
	}
	o := newRenderOptions(c)
	o.addClusterFlags("default: gpu; local has CPU workers")
	o.flags.IntVar(&o.config.GPUsPerPod, "gpus-per-pod", 1, "number of GPUs in a node; jobs get pods of up to this size, because only GPUs of one pod reach each other directly")
	o.addCommonFlags("existing namespace for all objects")

	c.RunE = func(*cobra.Command, []string) error {
		o.config.Overlay = cmp.Or(o.config.Overlay, deploy.GPU)
		o.completeCluster()
		if err := o.readFiles(); err != nil {
			return err
		}
		all, err := deploy.RenderInstallation(o.config, cli.Version())
		if err != nil {
			return err
		}

		if o.config.Overlay != deploy.Local && !o.flags.Changed("gpus-per-pod") {
			fmt.Fprintln(e.Stderr, oneGPUPerPodWarning)
		}
		o.warnOfSettings(c.Context(), e, all)
		if _, err := o.compareWithCluster(c.Context(), e, all); err != nil {
			return err
		}
		return printManifests(e, all)
	}
	return c
}
