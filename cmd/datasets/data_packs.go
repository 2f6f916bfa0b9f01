package datasets

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/admin/prune"
	"mp/cmd/cli"
	"mp/internal/table"
	"mp/worker/packs"
)

// newPacksCommand returns `mp data packs`.
func newPacksCommand(e *cli.Env) *cobra.Command {
	var cache cli.CacheOptions
	var o prune.PackOptions
	c := &cobra.Command{
		Use:     "packs",
		Short:   "List or remove the datasets cached by workers",
		Long:    "List the datasets that `mp worker` has downloaded to this machine, or remove them with --remove. Nothing is deleted without --yes.",
		Example: "  mp data packs\n  mp data packs --remove unused --yes",
		Args:    cobra.NoArgs,
		RunE: func(_ *cobra.Command, _ []string) (err error) {
			if o.Cache, err = cache.Open(); err != nil {
				return err
			}
			list, err := prune.Packs(o)
			if err != nil {
				return err
			}
			return printPacks(e, list, o.Delete)
		},
	}
	c.Flags().StringVar(&cache.Dir, "cache", "", cli.CacheHelp)
	c.Flags().StringSliceVar(&o.Names, "remove", nil, "comma-separated datasets to remove, or unused for all that are not in use; default: none")
	cli.AddYesFlag(c.Flags(), &o.Delete)
	return c
}

// printPacks lists the cached datasets, followed by those that were removed or, unless deleted is
// set, would be.
func printPacks(e *cli.Env, r prune.PackList, deleted bool) error {
	if e.JSON {
		return e.PrintJSON(r)
	}
	if len(r.Packs)+len(r.Removed) == 0 {
		fmt.Fprintf(e.Human(), "no cached datasets in %s\n", r.Dir)
		return nil
	}
	rows := [][]string{{"name", "size", "last used", ""}}
	for _, p := range r.Packs {
		rows = append(rows, formatPackRow(p, cli.InUseNote(p.InUse)))
	}
	for _, p := range r.Removed {
		rows = append(rows, formatPackRow(p, cli.RemovalNote(deleted)))
	}
	fmt.Fprintf(e.Human(), "%s\n%s", r.Dir, table.Align("  ", rows, false, true))
	return nil
}

func formatPackRow(p packs.Entry, note string) []string {
	return []string{p.Name, cli.FormatSize(p.Bytes), p.Used.Format(cli.MinuteLayout), note}
}
