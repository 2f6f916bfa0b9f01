package checkpoints

import (
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/cmd/cli"
	"mp/internal/badinput"
	"mp/internal/rundir"
)

// runSource has the flags that choose between local runs and the jobs of a cluster.
type runSource struct {
	parent  string
	cluster cli.ClusterFlags
}

func (s *runSource) addFlags(f *pflag.FlagSet) {
	f.StringVar(&s.parent, "runs", cli.DefaultRuns, "directory in which runs are looked up by name")
	f.StringVar(&s.cluster.Coordinator, "coordinator", "", "use the jobs of a cluster; comma-separated coordinator addresses as HOST:PORT; default: use local runs")
	cli.AddCredentialFlags(&s.cluster.Trust, f, cli.TokenHelp)
	f.DurationVar(&s.cluster.Wait, "wait", 10*time.Second, "with --coordinator, how long to wait for a leader")
}

// isLocal reports whether selectors name local runs. --runs and a run's path take precedence over MP_COORDINATOR.
func (s *runSource) isLocal(e *cli.Env, c *cobra.Command, selectors []string) (bool, error) {
	hasRunsFlag := c.Flags().Changed("runs") && e.AppliedEnvVar("runs") == ""
	namesLocalRuns := hasRunsFlag || slices.ContainsFunc(selectors, rundir.Is)
	switch {
	case s.cluster.Coordinator == "", namesLocalRuns && e.AppliedEnvVar("coordinator") != "":
		return true, nil
	case hasRunsFlag:
		return false, badinput.New("--runs cannot be used with --coordinator: to use both, download the jobs with `mp jobs fetch`")
	}
	return false, nil
}
