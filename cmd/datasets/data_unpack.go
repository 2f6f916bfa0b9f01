package datasets

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data/download"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/internal/quantity"
	"mp/internal/shell"
)

// newUnpackCommand returns `mp data unpack`.
func newUnpackCommand(e *cli.Env) *cobra.Command {
	var gigabytes int
	c := &cobra.Command{
		Use:   "unpack DIR [ARCHIVE...]",
		Short: "Extract the MiniPlaces archives",
		Long: "Extract archives (.tar, .tar.gz, .tar.xz, .tar.zst, .zip) into DIR; by default, the archives found in DIR. If DIR has no label lists, those next to an archive are copied.\n" +
			"\n" +
			"Nothing is written to DIR until all archives have been read and checked against the lists. Archives of another dataset are rejected, as are " +
			"incomplete ones unless they are passed as ARCHIVE. Archives with absolute paths, paths that leave the folder, or links are rejected.",
		Example:     "  mp data unpack miniplaces\n  mp data unpack miniplaces ../downloads/*.tar.gz",
		Args:        func(c *cobra.Command, args []string) error { return cli.ExactArgs("DIR")(c, args[:min(len(args), 1)]) },
		Annotations: map[string]string{cli.NewDataset: cli.Downloaded},
		RunE: func(c *cobra.Command, args []string) error {
			result, err := download.Unpack(c.Context(), download.UnpackOptions{
				Dir: args[0], Archives: args[1:], MaxBytes: int64(gigabytes) << 30, Progress: newByteProgress(e),
			})
			if err != nil {
				return err
			}
			return printUnpacked(c.Context(), e, result)
		},
	}

	c.Flags().IntVar(&gigabytes, "max-gb", 16, "maximum extracted size in GiB")
	return c
}

// printUnpacked prints what was extracted, and the next step for the user.
func printUnpacked(ctx context.Context, e *cli.Env, r download.Unpacked) error {
	if e.JSON {
		return e.PrintJSON(r)
	}
	next := shell.Command("mp data pack {}", r.Dir)
	if _, err := layout.Open(ctx, r.Dir, reading.Options{}); err != nil {
		next = fmt.Sprintf("fix the label lists: %v", err)
	} else if r.Missing > 0 {
		next = fmt.Sprintf("unpack the other archives: %d of %d listed images are missing", r.Missing, r.Listed)
	}
	_, err := fmt.Fprintf(e.Human(), "%s: %d files, %s\nnext: %s\n", r.Dir, r.Files, quantity.FormatSize(r.Bytes), next)
	return err
}
