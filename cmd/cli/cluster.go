package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"mp/coordinator/server"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// ClusterFlags are the flags that select a cluster. They fill in a Target: the coordinators'
// addresses, the credentials (Trust) and a timeout (Wait). Target.Ask calls the leader, and retries
// across leader changes.
type ClusterFlags struct{ client.Target }

// Add declares the flags on c.
func (f *ClusterFlags) Add(c *cobra.Command) {
	f.Version = Version()
	flags := c.Flags()
	flags.StringVar(&f.Coordinator, "coordinator", client.DefaultCoordinator,
		"coordinator addresses as HOST:PORT, comma-separated; one reachable coordinator is enough")
	AddCredentialFlags(&f.Trust, flags, TokenHelp)
	flags.DurationVar(&f.Wait, "wait", 10*time.Second, "how long to wait for the cluster's leader")
}

// ShowJob returns the details of a job.
func ShowJob(ctx context.Context, f ClusterFlags, id string) (server.JobDetail, error) {
	var reply *mppb.JobDetail
	err := f.Ask(ctx, func(ctx context.Context, c mppb.ClusterClient) error {
		var err error
		reply, err = c.Show(ctx, &mppb.JobName{Id: id})
		return err
	})
	if err != nil {
		return server.JobDetail{}, fmt.Errorf("show %s: %w", id, err)
	}
	return server.NewJobDetail(reply), nil
}
