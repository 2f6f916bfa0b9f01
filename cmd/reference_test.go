package cmd

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/attack"
	"mp/cmd/cli"
	"mp/run/job"
)

// The generated parts of the manual match the code.
func TestReferenceIsGenerated(t *testing.T) {
	for _, c := range []struct{ file, block, want string }{
		{"../docs/flags.md", "flags", formatFlagReference()},
		{"../docs/attack-list.md", "attacks", formatAttackTable(t)},
		{"../docs/recipes.md", "recipes", formatRecipeTable()},
		{"../README.md", "manual", formatContents()},
	} {
		checkGeneratedBlock(t, c.file, c.block, c.want)
	}
}

// checkGeneratedBlock compares a marked block of a Markdown file with want, or rewrites it with -update.
func checkGeneratedBlock(t *testing.T, file, block, want string) {
	t.Helper()
	begin, end := "<!-- begin: "+block+" -->\n", "<!-- end: "+block+" -->"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, ok := strings.Cut(string(text), begin)
	got, after, closed := strings.Cut(rest, end)
	if !ok || !closed {
		t.Fatalf("%s has no text between %q and %q", file, begin, end)
	}
	if *update {
		if err := os.WriteFile(file, []byte(before+begin+want+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if got != want {
		t.Errorf("%s does not match the code. If the code is right, run go test ./cmd -run %s -update\nmissing:\n%soutdated:\n%s",
			file, t.Name(), linesWithout(want, got), linesWithout(got, want))
	}
}

// formatFlagReference describes each flag once; later commands refer to the first that has it.
func formatFlagReference() string {
	root := NewRoot(cli.NewEnv(io.Discard, io.Discard, func(string) (string, bool) { return "", false }))
	var b strings.Builder
	describedBy := map[string]string{}
	ordered := []*cobra.Command{root}
	for _, c := range sortCommands(root) {
		ordered = append(ordered, allCommands(c)...)
	}
	for _, c := range ordered {
		if c.Hidden {
			continue
		}
		var table string
		var sources []string
		shared := map[string][]string{}
		for _, f := range listFlags(c) {
			row := formatFlagRow(f)
			source, isDescribed := describedBy[row]
			if !isDescribed {
				describedBy[row], table = c.CommandPath(), table+row
				continue
			}
			if shared[source] == nil {
				sources = append(sources, source)
			}
			shared[source] = append(shared[source], "`--"+f.Name+"`")
		}
		fmt.Fprintf(&b, "\n## %s\n\n%s.\n", c.CommandPath(), c.Short)
		if table != "" {
			b.WriteString("\n| flag | default | description |\n|---|---|---|\n" + table)
		}
		for _, source := range sources {
			fmt.Fprintf(&b, "\nAs in [%s](#%s): %s.\n", source, headingAnchor(source), strings.Join(shared[source], ", "))
		}
	}
	return b.String()
}

// listFlags returns the visible flags of c in the order of --help.
func listFlags(c *cobra.Command) []*pflag.Flag {
	flags, others := splitFlags(c)
	for _, s := range flagSections() {
		flags = append(flags, slices.DeleteFunc(slices.Clone(others), func(f *pflag.Flag) bool { return sectionTitle(f) != s.title })...)
	}
	c.PersistentFlags().VisitAll(func(f *pflag.Flag) { flags = append(flags, f) })
	return flags
}

func formatFlagRow(f *pflag.Flag) string {
	name := "`--" + f.Name + "`"
	if f.Shorthand != "" {
		name += ", `-" + f.Shorthand + "`"
	}
	_, usage := pflag.UnquoteUsage(f)
	value := strings.Trim(f.DefValue, "[]")
	if text, described, ok := strings.Cut(usage, "; default: "); ok && value == "" {
		usage, value = text, described
	}
	return fmt.Sprintf("| %s | %s | %s |\n", name, value, usage)
}

func formatAttackTable(t *testing.T) string {
	table := "| attack | method | steps | norms | targeted | `--eot` |\n|---|---|---|---|---|---|\n"
	yes := map[bool]string{true: "yes"}
	for i, name := range attack.Names() {
		defaults, err := attack.Defaults(name)
		if err != nil {
			t.Fatal(err)
		}
		var norms []string
		for _, norm := range []attack.Norm{attack.Linf, attack.L2, attack.L1} {
			options := defaults
			options.Norm = norm
			if _, err := attack.New(name, options); err == nil {
				norms = append(norms, norm.String())
			}
		}
		targeted := defaults
		targeted.Goal = attack.Targeted
		_, err = attack.New(name, targeted)
		table += fmt.Sprintf("| `%s` | %s | %d | %s | %s | %s |\n",
			name, attack.Descriptions()[i], defaults.Steps, strings.Join(norms, ", "), yes[err == nil], yes[attack.SupportsEOT(name)])
	}
	return table
}

func formatRecipeTable() string {
	table := "| recipe | dataset | method | published result | cost |\n|---|---|---|---|---|\n"
	for _, name := range job.RecipeNames() {
		r := job.FindRecipe(name)
		table += fmt.Sprintf("| `%s` | %s | %s | %s | %s |\n", r.Name, r.Dataset, r.Summary, r.Published, r.Cost)
	}
	return table
}

// formatContents links to every page, in reading order.
func formatContents() string {
	table := "| part | pages |\n|---|---|\n"
	for _, part := range manualParts() {
		var links []string
		for _, t := range part.topics {
			links = append(links, fmt.Sprintf("[%s](docs/%s.md)", t.name, t.name))
		}
		table += fmt.Sprintf("| %s | %s |\n", part.title, strings.Join(links, ", "))
	}
	return table
}
