package report

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"mp/internal/lists"
	"mp/internal/quantity"
	"mp/internal/rundir"
	"mp/internal/shell"
	"mp/run/result"
)

// addFaults describes the runs that had several workers, faults or interruptions.
func (b *builder) addFaults() {
	for _, r := range b.runs {
		if len(r.incidents) == 0 && r.goodput == nil && r.start == nil {
			b.addMissing(r, "Nothing is recorded: `%s` is missing or empty.", rundir.EventsFile)
			continue
		}
		isUneventful := len(r.incidents) == 0 && r.resumes == 0 && len(r.workers) <= 1
		if isUneventful {
			continue
		}

		b.add(Heading{"Faults and interruptions" + b.runs.ofRun(r)})
		text := "No faults or interruptions were recorded."
		if len(r.incidents) > 0 {
			text = fmt.Sprintf("%s recorded.", quantity.Count(len(r.incidents), "event"))
		}

		// A restarted or resumed worker has a new ID.
		switch n := min(len(r.workers), cmp.Or(r.maxMembers, len(r.workers))); {
		case n > 1 && n < len(r.workers):
			text = fmt.Sprintf("Trained by up to %d workers at a time. ", n) + text
		case n > 0:
			text = fmt.Sprintf("Trained by %s. ", quantity.Count(n, "worker")) + text
		}

		if r.resumes > 0 {
			text += fmt.Sprintf(" The run was resumed %s.", formatTimes(r.resumes))
		}
		if r.showsGoodput() {
			g := r.goodput
			text += fmt.Sprintf(" Goodput was %s %%.", result.FormatFloat(100*g.Fraction, 1))
			if g.Faults > 0 {
				text += fmt.Sprintf(" %s: detected after %s, next update after %s (medians).",
					quantity.Count(g.Faults, "fault"), quantity.FormatSeconds(g.DetectMedian), quantity.FormatSeconds(g.RecoverMedian))
			}
		}
		b.add(paragraphf("%s", text))

		if len(r.incidents) == 0 {
			continue
		}

		const maxRows = 25
		t := Table{Caption: "Events" + b.runs.ofRun(r) + ", UTC.", Columns: []Column{{"time", false}, {"event", false}}}
		for _, e := range r.incidents[:min(maxRows, len(r.incidents))] {
			t.Rows = append(t.Rows, []string{e.at.UTC().Format("2006-01-02 15:04:05"), r.displayText(e.text)})
		}
		if more := len(r.incidents) - maxRows; more > 0 {
			t.Rows = append(t.Rows, []string{"", fmt.Sprintf("and %s more, in %s", quantity.Count(more, "event"), rundir.EventsFile)})
		}
		b.add(t)
	}
}

func (r *Run) showsGoodput() bool {
	if r.goodput == nil || r.goodput.WallSeconds <= 0 {
		return false
	}
	return r.goodput.Faults > 0 || r.maxMembers > 1
}

func formatTimes(n int) string {
	switch n {
	case 1:
		return "once"
	case 2:
		return "twice"
	}
	return fmt.Sprintf("%d times", n)
}

// commands holds the arguments that repeat the evaluation of a report.
type commands struct {
	dataset          string // empty: each run's own
	evaluate, report shell.Flags
}

func newCommands(r Request) commands {
	display := func(value string) string {
		if r.Portable && filepath.IsAbs(value) {
			return filepath.Base(value)
		}
		return value
	}

	c := commands{dataset: display(r.Dataset)}
	if c.dataset != "" {
		c.report.Add("data", c.dataset)
	}
	for _, f := range r.Flags {
		if text, isText := f.Value.(string); isText {
			f.Value = display(text)
		}
		c.report.Add(f.Name, f.Value)
		if !f.ReportOnly {
			c.evaluate.Add(f.Name, f.Value)
		}
	}
	return c
}

// addReproductionSection adds the environment and the commands that reproduce the runs.
func (b *builder) addReproductionSection() {
	b.startSection(2, "repeat", "Environment and reproduction")
	t := Table{Caption: "Training environment, from the event logs.",
		Columns: []Column{{"run", false}, {"started", false}, {"device", false}, {"precision", false}, {"seed", true}, {"version", false}}}
	for _, r := range b.runs {
		row := []string{r.Name, "–", "–", r.option("precision"), r.option("seed"), "–"}
		if !r.startTime.IsZero() {
			row[1] = r.startTime.UTC().Format("2006-01-02 15:04 UTC")
		}
		if r.start != nil {
			row[2] = r.start.Device
			row[5] = orNone(r.start.Version)
		}
		t.Rows = append(t.Rows, row)
	}
	b.add(t)

	b.addFaults()
	b.addVerification() // the results of `mp verify`

	b.addTable(Table{
		Caption: "Environment in which this report was generated.",
		Columns: []Column{{"component", false}, {"value", false}},
		Rows:    lists.Map(b.machine, func(f Fact) []string { return []string{f.Name, f.Value} }),
	})

	for _, r := range b.runs {
		if r.roundingChanged {
			b.add(paragraphf("The weights%s may not be reproducible bit for bit: a GPU lacked memory for a convolution's workspace, "+
				"so cuDNN used another algorithm.", b.runs.ofRun(r)))
		}
	}

	b.add(paragraphf("A verdict appears only where Fisher's exact test (two-sided) gives p < %g, and intervals are exact (Clopper-Pearson). "+
		"Both cover the choice of images, but not other seeds, the selection of the best epoch, or multiple comparisons.", result.SignificanceLevel))
	b.add(paragraphf("A run with the same options, data and number of shards gives bit-identical weights on the same device type, " +
		"with any number of workers. To reproduce it, run these commands in the directory that contains the dataset:"))

	var lines []string
	for _, r := range b.runs {
		lines = append(lines, "# "+strings.Join(strings.Fields(r.Name), " ")) // a line break would end the comment
		if r.Command != "" {
			lines = append(lines, r.displayText(r.Command))
		} else {
			lines = append(lines, shell.Command("mp train {} --job {}", r.displayData(), filepath.Join(r.displayDir(), rundir.JobFile)))
		}
		lines = append(lines,
			shell.Command("mp evaluate {} --checkpoint {} {...}", cmp.Or(b.commands.dataset, r.displayData()), r.displayDir(), b.commands.evaluate))
	}

	directories := lists.Map(b.runs, (*Run).displayDir)
	lines = append(lines, "", "# the generated parts of this report", shell.Command("mp report {...} {...}", directories, b.commands.report))
	b.add(Code{strings.Join(lines, "\n")})
	for _, r := range b.runs {
		if earlier := r.source.DescribeEarlierTraining(); earlier != "" {
			b.add(paragraphf("The training command%s gives other weights, because it has only the final options. "+
				"First repeat the earlier training (%s), then add these options with `--resume`.", b.runs.ofRun(r), r.displayText(earlier)))
		}
	}

	d := Table{Caption: "SHA-256 of the tensors of the evaluated weights.",
		Columns: []Column{{"run", false}, {"checkpoint", false}, {"digest", false}}}
	for _, r := range b.runs {
		if r.evaluation != nil {
			d.Rows = append(d.Rows, []string{r.Name, r.evaluation.Checkpoint, r.evaluation.Digest})
		}
	}
	b.addTable(d)
}
