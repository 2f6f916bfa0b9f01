package cluster

import (
	"github.com/spf13/cobra"

	"mp/coordinator/server"
)

// addDataDirFlag adds --data-dir to c. When c runs, dir is the directory that has or gets the coordinator's state.
func addDataDirFlag(c *cobra.Command, dir *string, help string) {
	c.Flags().StringVar(dir, "data-dir", server.DefaultDataDir, help)
	c.PreRunE = func(*cobra.Command, []string) (err error) {
		*dir, err = server.FindDataDir(*dir)
		return err
	}
}
