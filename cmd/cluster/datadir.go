package cluster

import (
	"github.com/spf13/cobra"

	"mp/cmd/cli"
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

// warnOfFoldersInDataset warns if a coordinator's folders are among a dataset's class folders.
func warnOfFoldersInDataset(e *cli.Env, dataDir, runsDir string) {
	e.WarnOfFolderInDataset(dataDir, "--data-dir")
	e.WarnOfFolderInDataset(runsDir, "--runs")
}
