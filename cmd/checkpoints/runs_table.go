package checkpoints

import (
	"fmt"

	"github.com/spf13/cobra"

	"mp/app/admin/fetch"
	"mp/cmd/cli"
	"mp/internal/plain"
	"mp/run/experiment"
	"mp/run/stored"
)

func newTableCommand(e *cli.Env) *cobra.Command {
	var config experiment.Config
	var source runSource
	var format string
	c := &cobra.Command{
		Use:   "table [NAME|DIR...]",
		Short: "Print clean and robust accuracy, averaged over seeds",
		Long: "Group the runs that differ only in their seed, and print the mean, sample standard deviation and count of clean and robust accuracy, and the options in which they or their parents differ. " +
			"An image is robust if it resists every attack that mp attack has run on those weights with the same threat model. " +
			"Results for different images, weights, threat models or attacks get separate rows. Failed, unfinished and duplicate runs are listed, and not averaged.\n\n" +
			"NAME selects a grid, or all runs with that name; it may be a shell pattern, or with --coordinator a job's ID. " +
			"DIR is a run, a folder of runs, or the --out folder of an attack. Without arguments, the table has all runs.",
		Example: "  mp runs table\n  mp runs table compare --columns eps\n  mp runs table compare --format latex --coordinator 10.0.0.1:7070\n  mp runs table 'trades*' --attack apgd-ce,apgd-t --format csv",
		Args:    cobra.ArbitraryArgs,
		RunE: func(c *cobra.Command, args []string) (err error) {
			if err := experiment.CheckFormat(format); err != nil {
				return err
			}
			if err := config.Validate(); err != nil {
				return err
			}
			isLocal, err := source.isLocal(e, c, args)
			if err != nil {
				return err
			}

			var runs []*stored.Run
			if isLocal {
				runs, config.Outputs, err = stored.ReadLocal(source.parent, args)
			} else {
				runs, err = fetch.ReadRuns(c.Context(), source.cluster.Target, args)
			}
			if err != nil {
				return err
			}
			config.Selectors = args
			t, err := experiment.NewTable(runs, config)
			if err != nil {
				return err
			}
			return printTable(e, t, format, c.Flags().Changed("format"))
		},
	}

	f := c.Flags()
	f.SortFlags = false
	f.StringVar(&format, "format", "text", "text, csv, markdown, latex or json; with --json, the table in this format is the field formatted")
	f.Lookup("format").Annotations = map[string][]string{cli.FlagChoices: experiment.Formats()}
	f.StringSliceVar(&config.Columns, "columns", nil, "give each attack, each eps or both (attack,eps) a column of robust accuracy; dataset adds a column per dataset and their mean; epoch adds the epoch of the weights; default: one worst case per row")
	f.Lookup("columns").Annotations = map[string][]string{cli.FlagChoices: experiment.ColumnChoices()}
	f.StringSliceVar(&config.Attacks, "attack", nil, "comma-separated attacks whose results count; default: all")
	f.StringVar(&config.Weights, "weights", "", "weights whose results count: best or last; default: all that were attacked, else best")
	source.addFlags(f)
	return c
}

func printTable(e *cli.Env, t *experiment.Table, format string, isFormatSet bool) error {
	text, err := t.Encode(format)
	if err != nil {
		return err
	}
	if hidesNotes := format == "csv" || format == "latex"; hidesNotes && !e.Quiet {
		for _, line := range t.ListWarnings() {
			fmt.Fprintln(e.Stderr, plain.Escape(line))
		}
	}

	switch {
	case !e.JSON:
		_, err = fmt.Fprint(e.Stdout, text)
		return err
	case !isFormatSet:
		return e.PrintJSON(t)
	}
	return e.PrintJSON(struct {
		*experiment.Table
		Formatted string `json:"formatted"`
	}{t, text})
}
