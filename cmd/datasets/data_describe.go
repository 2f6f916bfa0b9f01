package datasets

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/data"
	"mp/data/layout"
	"mp/data/layout/dataset"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/internal/plain"
	"mp/internal/table"
)

// newDescribeCommand returns `mp data describe`.
func newDescribeCommand(e *cli.Env) *cobra.Command {
	var o reading.Options
	c := &cobra.Command{
		Use:   "describe DIR",
		Short: "Print how a dataset is read, as a dataset.yaml to edit",
		Long: "Print where the images and labels of each split come from. Redirected to DIR/dataset.yaml, the description applies to every command. " +
			"With --verbose, it also lists each field of the images, its role and the rule that chose it. `mp help datasets` explains the keys and rules.",
		Example: "  mp data describe photos\n  mp data describe skin --label-column dx --group-column patient",
		Args:    cli.ExactArgs("DIR"),
		RunE: func(c *cobra.Command, args []string) error {
			// root is the opened dataset, and its Description is the text of a dataset.yaml.
			root, err := cli.OpenDataset(c.Context(), e, args[0], o)
			if err != nil {
				return err
			}
			cli.WarnOfDatasetFlags(e, root, o)

			file := filepath.Join(root.Dir(), naming.DescriptionFile)
			if e.JSON {
				return e.PrintJSON(map[string]any{
					"file": file, "description": root.Description(), "classes": root.ClassNames(), "fields": root.Fields(), "images": countImages(root),
					"image_size": findImageSize(root), "left_out": root.CountSkipped(),
				})
			}

			comments := root.Summary()
			if e.Verbose {
				comments = append(comments, formatFields(root.Fields())...)
			}
			_, err = fmt.Fprintf(e.Stdout, "# %s\n# %s\n%s", plain.Escape(file), strings.Join(comments, "\n# "), root.Description())
			return err
		},
	}

	cli.AddDatasetFlags(c.Flags(), &o.Choices)
	cli.AddValSplitFlag(c, &o.ValSplit)
	return c
}

// countImages returns the size of each split. A test split that is used for validation counts as both.
func countImages(root *layout.Root) map[data.Split]int {
	counts := map[data.Split]int{}
	for _, split := range naming.SplitNames() {
		counts[split], _ = root.Count(split) // an absent split has none
	}
	if root.ValidatesOnTest() {
		counts[data.Test] = counts[data.Val]
	}
	return counts
}

// findImageSize returns the size of the images if a sample of them are equal squares, and otherwise 0.
func findImageSize(root *layout.Root) int {
	for _, split := range naming.SplitNames() {
		entries, _ := root.Entries(split) // an absent split has none
		if len(entries) == 0 {
			continue
		}
		if info := root.DatasetInfo(entries); info.Uniform {
			return info.ImageSize
		}
		break
	}
	return 0
}

// formatFields returns the lines of a table of fields.
func formatFields(fields []dataset.Field) []string {
	rows := [][]string{{"field", "role", "rule", "values"}}
	for _, f := range fields {
		rows = append(rows, []string{f.Name, f.Role, f.Rule, f.Values})
	}
	return strings.Split(strings.TrimSuffix(table.Align("", rows), "\n"), "\n")
}
