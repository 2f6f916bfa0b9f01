package datasets

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"mp/app/admin/prune"
	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data/pack"
	"mp/internal/plain"
	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/internal/table"
	"mp/worker/packs"
)

// newPacksCommand returns `mp data packs`.
func newPacksCommand(e *cli.Env) *cobra.Command {
	var cache cli.CacheOptions
	var o prune.PackOptions
	var runs string
	c := &cobra.Command{
		Use:   "packs [DIR]",
		Short: "List or remove the packs of a dataset, or those cached by workers",
		Long: "List the packs of the dataset DIR, including those that were replaced when its images changed, with the runs that need them. " +
			"Without DIR, list the datasets that `mp worker` has downloaded to this machine.\n\n" +
			"--remove frees their space. Nothing is deleted without --yes.",
		Example: "  mp data packs photos\n  mp data packs photos --remove unused --yes\n  mp data packs --remove unused --yes",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) (err error) {
			if len(args) > 0 {
				return pruneDatasetPacks(c.Context(), e, args[0], runs, o)
			}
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
	c.Flags().StringSliceVar(&o.Names, "remove", nil, "comma-separated names to remove, unused for those that are not in use, or with DIR, all; default: none")
	c.Flags().StringVar(&runs, "runs", cli.DefaultRuns, "directory with further runs that may need the packs of DIR")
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
	return []string{p.Name, quantity.FormatSize(p.Bytes), p.Used.Format(cli.MinuteLayout), note}
}

// pruneDatasetPacks lists the packs of the dataset dir, and removes those that o selects.
func pruneDatasetPacks(ctx context.Context, e *cli.Env, dir, runs string, o prune.PackOptions) error {
	list, err := launch.ListDatasetPacks(dir, runs)
	if err != nil {
		return err
	}
	if err := list.SelectForRemoval(o.Names); err != nil {
		return err
	}
	if o.Delete {
		if err := list.Remove(ctx); err != nil {
			return err
		}
	}

	if err := printDatasetPacks(e, list, runs, o.Delete); err != nil {
		return err
	}
	for _, p := range list.Packs {
		if p.LacksSpace && slices.Contains(o.Names, p.Name) { // all and unused mean only what can be freed
			return fmt.Errorf("--remove %s: %s", p.Name, noSpaceAdvice)
		}
	}
	return nil
}

const noSpaceAdvice = "the disk is too full to move the images that an earlier pack shares with it; " +
	"remove that pack's runs, or free about one pack's size elsewhere, and repeat this command"

func printDatasetPacks(e *cli.Env, list launch.DatasetPacks, runs string, isDeleted bool) error {
	dir := list.Dir
	if e.JSON {
		return e.PrintJSON(list)
	}
	if len(list.Packs)+len(list.Removed) == 0 {
		fmt.Fprintf(e.Human(), "%s has no packs\n", dir)
		return nil
	}

	rows := [][]string{{"name", "size", "images", "file", ""}}
	var freeable int64
	for _, p := range list.Packs {
		rows = append(rows, formatDatasetPackRow(p, describePackUse(p)+describePackDamage(p)))
		if p.CanBeFreed() {
			freeable += p.Bytes
		}
	}
	for _, p := range list.Removed {
		rows = append(rows, formatDatasetPackRow(p, cli.RemovalNote(isDeleted)))
	}
	fmt.Fprintf(e.Human(), "%s\n%s", dir, table.Align("  ", rows, false, true, true))
	if freeable > 0 {
		fmt.Fprintf(e.Human(), "%s can be freed: %s\n", quantity.FormatSize(freeable), shell.Command("mp data packs {} --runs {} --remove unused --yes", dir, runs))
	}
	return nil
}

func formatDatasetPackRow(p launch.DatasetPack, note string) []string {
	return []string{p.Name, quantity.FormatSize(p.Bytes), fmt.Sprint(p.Images), pack.OriginalName(p.Path), plain.Escape(note)}
}

func describePackUse(p launch.DatasetPack) string {
	const maxRuns = 2
	switch {
	case p.LacksSpace:
		return "kept: " + noSpaceAdvice
	case len(p.Unfinished) > 0:
		return "needed by " + plain.JoinTruncated(p.Unfinished, maxRuns)
	case len(p.Unknown) > 0:
		return "may be needed by " + plain.JoinTruncated(p.Unknown, maxRuns) + ", which you cannot examine"
	case !p.IsReplaced:
		return "current"
	case len(p.Missing) > 0:
		return "kept for " + plain.JoinTruncated(p.Missing, maxRuns) + " (moved or deleted); --remove " + p.Name + " frees it"
	case len(p.Finished) > 0:
		return "unused, except to verify or extend " + plain.JoinTruncated(p.Finished, maxRuns)
	}
	return "unused"
}

func describePackDamage(p launch.DatasetPack) string {
	if p.LostBase == "" {
		return ""
	}
	return "; damaged: it shares images with " + p.LostBase + ", which was overwritten or deleted. Resuming a run looks for them in the dataset"
}
