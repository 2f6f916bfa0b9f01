package datasets

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data"
	"mp/data/pack"
	"mp/internal/host"
	"mp/internal/quantity"
	"mp/internal/shell"
	"mp/internal/table"
)

// newPackCommand returns `mp data pack`.
func newPackCommand(e *cli.Env) *cobra.Command {
	var splits []string
	o := launch.PackOptions{Force: true}
	c := &cobra.Command{
		Use:   "pack DIR",
		Short: "Decode a dataset into the pack files that training reads",
		Long: "Decode the images in DIR into DIR/train.pack and DIR/val.pack, which training memory-maps. `mp train` does this automatically, and rebuilds " +
			"packs that are older than their images.\n\n" +
			"A pack takes 49,152 bytes per image, or 150,528 with --store-size 224 (train-224.pack and val-224.pack). If DIR is read-only, packs are written " +
			"to ~/.cache/mp. An interrupted command resumes; otherwise it packs everything again.",
		Example: "  mp data pack photos\n  mp data pack photos --store-size 224 --store jpeg\n  mp data pack photos --out /fast/disk --split val",
		Args:    cli.ExactArgs("DIR"),
		RunE: func(c *cobra.Command, args []string) error {
			return packData(c.Context(), e, args[0], splits, o)
		},
	}

	c.Flags().StringVar(&o.Out, "out", "", "output directory; created if missing; default: DIR")
	c.Flags().StringSliceVar(&splits, "split", nil, "splits to pack: train, val or test; default: train and val, where present")
	c.Flags().IntVar(&o.Jobs, "jobs", 0, "images to decode in parallel; 0 uses one per core")
	cli.AddPackFlags(c, &o)
	return c
}

// packData builds the packs of the named splits of dir, or of its default splits, and prints a
// summary.
func packData(ctx context.Context, e *cli.Env, dir string, names []string, o launch.PackOptions) error {
	splits, err := parseSplits(names)
	if err != nil {
		return err
	}

	defer host.LimitGarbage()()
	packs, err := cli.FindPacks(ctx, e, dir, o)
	if err == nil {
		// Packing needs the image files. Root lists them, and RootErr is the error from opening
		// them.
		err = packs.RootErr
	}
	if err != nil {
		return err
	}
	if len(splits) == 0 {
		if splits, err = pack.DefaultSplits(packs.Root); err != nil {
			return err
		}
	}

	cli.PrintLayout(e, dir, packs.Root)
	rows, err := pack.Build(ctx, packs, splits)
	if err != nil {
		return err
	}

	if e.JSON {
		return e.PrintJSON(map[string]any{"packs": rows})
	}
	var lines [][]string
	for _, r := range rows {
		lines = append(lines, []string{
			r.Pack, fmt.Sprint(r.Images, " images"), fmt.Sprint(r.Classes, " classes"),
			quantity.FormatSize(r.Bytes), fmt.Sprintf("hash %.16s", r.Hash),
		})
	}
	_, err = fmt.Fprintf(e.Human(), "%snext: %s\n", table.Align("", lines), suggestTraining(dir, o))
	return err
}

// suggestTraining returns the `mp train` command for the packs: with the --out directory
// if set, otherwise dir and the flags that select its images and splits.
func suggestTraining(dir string, o launch.PackOptions) string {
	if o.Out != "" {
		return shell.Command("mp train {}", o.Out)
	}
	flags := cli.ChoiceFlags(dir, o.Choices)
	if o.ValSplit != "" {
		flags.Add("val-split", o.ValSplit)
	}
	return shell.Command("mp train {} {...}", dir, flags)
}

// parseSplits parses the values of --split.
func parseSplits(names []string) ([]data.Split, error) {
	var chosen []data.Split
	for _, n := range names {
		s := data.Split(n)
		if s != data.Train && s != data.Val && s != data.Test {
			return nil, fmt.Errorf("%w: --split %s: must be train, val or test", data.ErrData, n)
		}
		chosen = append(chosen, s)
	}
	return chosen, nil
}
