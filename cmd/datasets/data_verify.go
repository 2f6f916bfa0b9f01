package datasets

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mp/app/launch"
	"mp/cmd/cli"
	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/plain"
)

// newVerifyCommand returns `mp data verify`.
func newVerifyCommand(e *cli.Env) *cobra.Command {
	var jobs int
	var o reading.Options
	c := &cobra.Command{
		Use:   "verify DIR|PACK",
		Short: "Check the label lists, images and packs of a dataset",
		Long: "Print the detected layout of a dataset, and check that every image exists and can be decoded. Given a .pack file, check only that file.\n\n" +
			"For MiniPlaces, every line of the label lists is checked too. Duplicate images are counted, and listed with --verbose. Packs in DIR and in " +
			"~/.cache/mp are checksummed and compared with the content of every image.",
		Example: "  mp data verify photos\n  mp data verify photos/train.pack --json",
		Args:    cli.ExactArgs("DIR"),
		RunE:    func(c *cobra.Command, args []string) error { return verifyData(c.Context(), e, args[0], o, jobs) },
	}

	cli.AddDatasetFlags(c.Flags(), &o.Choices)
	cli.AddValSplitFlag(c, &o.ValSplit)
	c.Flags().IntVar(&jobs, "jobs", 0, "images to decode in parallel; 0 uses one per core")
	return c
}

// verifyData checks a pack file, or a dataset's images and packs, and prints the findings. jobs is
// the number of images to decode in parallel.
func verifyData(ctx context.Context, e *cli.Env, path string, o reading.Options, jobs int) (err error) {
	// Begin starts a progress bar. Root, the opened dataset, stays nil if there are only packs.
	c := pack.VerifyAllConfig{Packs: []string{path}, Workers: jobs, Begin: func(title string) (func(done, total int), func()) {
		report, end := cli.TrackProgress(title, e.Progress)
		return cli.IntProgress(report), end
	}}

	if !strings.HasSuffix(path, ".pack") {
		pack.Migrate(path)
		c.Root, err = openAsPacked(ctx, e, path, o)
		c.Packs = pack.ListVersions(launch.PackFolders(path))
		nothingToVerify := err != nil && len(c.Packs) == 0 // neither a dataset nor a directory of packs
		if nothingToVerify || errors.Is(err, reading.ErrLabels) {
			return err
		}
	}
	if c.Root != nil {
		cli.PrintLayout(e, path, c.Root)
	}

	findings, err := pack.VerifyAll(ctx, c)
	if err != nil {
		return err
	}
	return printFindings(e, path, findings)
}

// printFindings prints the findings, one for each label list or pack (Subject), and returns an
// error if they include any problem. Listed describes the first problems. Copies counts duplicate
// images, Notes describes the first of these, and Empty lists the classes without images.
func printFindings(e *cli.Env, path string, findings []pack.Findings) error {
	problems := 0
	first := ""
	for _, f := range findings {
		if problems == 0 && f.Problems > 0 {
			first = f.Listed[0]
		}
		problems += f.Problems
	}

	if e.JSON {
		if err := e.PrintJSON(map[string]any{"path": path, "problems": problems, "findings": findings}); err != nil {
			return err
		}
	} else {
		out := e.Human()
		for _, f := range findings {
			fmt.Fprintf(out, "%s: images %d, classes %d, problems %d, duplicates %d\n",
				f.Subject, f.Images, f.Classes, f.Problems, f.Copies)
			printTruncatedList(e, "problem", f.Listed, f.Problems)
			if e.Verbose {
				printTruncatedList(e, "note", f.Notes, f.Copies)
			}
			if len(f.Empty) > 0 {
				fmt.Fprintf(out, "  note: %d classes have no images, such as %s\n", len(f.Empty), plain.Escape(f.Empty[0]))
			}
			if f.MultiFrame > 0 {
				fmt.Fprintf(out, "  note: only the first page or frame is read of %d of these files\n", f.MultiFrame)
			}
			if f.Hash != "" {
				fmt.Fprintf(out, "  hash %s\n", f.Hash)
			}
		}
	}

	if problems > 0 {
		return fmt.Errorf("%w in %s: problems found: %d; first: %s", data.ErrData, path, problems, first)
	}
	return nil
}

// printTruncatedList prints lines, which describe the first of count items, followed by the number
// omitted.
func printTruncatedList(e *cli.Env, kind string, lines []string, count int) {
	for _, line := range lines {
		fmt.Fprintf(e.Human(), "  %s: %s\n", kind, plain.Escape(line))
	}
	if more := count - len(lines); more > 0 {
		fmt.Fprintf(e.Human(), "  and %d more\n", more)
	}
}

// openAsPacked opens a dataset with the hold-out of its packs, which an earlier release may have written.
func openAsPacked(ctx context.Context, e *cli.Env, dir string, o reading.Options) (*layout.Root, error) {
	root, err := cli.OpenDataset(ctx, e, dir, o)
	folders := launch.PackFolders(dir)
	if err != nil || len(pack.ListAll(folders)) == 0 || pack.HasTrainingPack(folders, root) {
		return root, err
	}
	for _, o.Legacy = range reading.ListLegacies()[1:] {
		if earlier, err := cli.OpenDataset(ctx, e, dir, o); err == nil && pack.HasTrainingPack(folders, earlier) {
			return earlier, nil
		}
	}
	return root, nil
}
