package cmd

import (
	"cmp"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/paragraph"
)

// newHelpCommand returns `mp help`.
func newHelpCommand(e *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "help [COMMAND|TOPIC]",
		Short:   "Show help for a command or topic",
		Long:    "Show the full help of a command, or a page of the manual.\n\nTopics:\n" + formatTopics(),
		Example: "  mp help train\n  mp help quickstart",
		RunE: func(c *cobra.Command, args []string) error {
			if t, ok := findTopic(strings.Join(args, " ")); ok {
				return t.print(e, c)
			}

			var names []string
			for _, t := range topics() {
				names = append(names, t.name)
			}
			target, rest, err := c.Root().Find(args)
			if err == nil && len(rest) > 0 {
				if target.HasParent() {
					names = nil
				}
				err = cli.UnknownCommand(target, rest[0], names...)
			}
			if err != nil {
				return cli.UsageError{Command: target.CommandPath(), Err: err}
			}

			target.InitDefaultHelpFlag()
			target.InitDefaultVersionFlag()
			printHelp(e, target, false)
			return nil
		},

		ValidArgsFunction: func(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			target, _, err := c.Root().Find(args)
			if err != nil {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			var names []string
			for _, child := range target.Commands() {
				if !child.Hidden {
					names = append(names, cobra.CompletionWithDesc(child.Name(), child.Short))
				}
			}
			if target == c.Root() {
				for _, t := range topics() {
					names = append(names, cobra.CompletionWithDesc(t.name, t.short))
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
	}
}

// formatTopics returns one line for each help topic, under the title of its part.
func formatTopics() string {
	var b strings.Builder
	for _, part := range manualParts() {
		fmt.Fprintf(&b, "  %s\n", part.title)
		for _, t := range part.topics {
			fmt.Fprintf(&b, "    %-21s %s\n", t.name, t.short)
		}
	}
	return b.String()
}

// helpWriter formats the help of a command for a terminal.
type helpWriter struct {
	strings.Builder
	width int
	short bool // for -h: at most 50 lines
}

// shortExamples is the number of examples that -h shows.
const shortExamples = 4

// printHelp prints the help of c. The short form has only the first paragraph of the description, the first examples and the common flags.
func printHelp(e *cli.Env, c *cobra.Command, short bool) {
	out := c.OutOrStdout()
	h := helpWriter{width: min(max(e.Width(out), 60), 120), short: short}
	description := cmp.Or(c.Long, c.Short+".")
	examples := strings.Split(strings.TrimRight(c.Example, "\n"), "\n")
	if short {
		description, _, _ = strings.Cut(description, "\n\n")
		description, _, _ = strings.Cut(description, "\n  ")
		examples = examples[:min(len(examples), shortExamples)]
	}

	h.writeText(description)
	h.WriteString("\nUsage:\n")
	common, _ := splitFlags(c)
	onlyGroups := c.HasAvailableSubCommands() && (!c.HasParent() || len(common) == 0)
	if !onlyGroups {
		fmt.Fprintf(&h, "  %s\n", c.UseLine())
	}
	if c.HasAvailableSubCommands() {
		fmt.Fprintf(&h, "  %s COMMAND [flags]\n", c.CommandPath())
	}
	if c.HasExample() {
		fmt.Fprintf(&h, "\nExamples:\n%s\n", strings.Join(examples, "\n"))
	}

	h.writeCommands(c)
	if c.HasParent() || !short {
		h.writeFlags(c)
	}
	if !c.HasParent() && !short {
		fmt.Fprintf(&h, "\nTopics (mp help TOPIC):\n%s\nShell completion: source <(mp completion bash), or zsh, fish, powershell.\n", formatTopics())
	}

	var more []string
	if c.HasAvailableSubCommands() {
		more = append(more, fmt.Sprintf("Run `%s COMMAND -h` for help on a command.", c.CommandPath()))
	}
	if short {
		more = append(more, fmt.Sprintf("Run `%s --help` for all flags and details.", c.CommandPath()))
	}
	if more != nil {
		fmt.Fprintf(&h, "\n%s\n", strings.Join(more, "\n"))
	}
	io.WriteString(out, h.String())
}

// writeText reflows paragraphs. Indented lines are kept, and wrap at their second column.
func (h *helpWriter) writeText(text string) {
	secondColumn := regexp.MustCompile(`^ +\S+ +`)
	text = regexp.MustCompile(`(?m)^\S.*(\n\S.*)+`).ReplaceAllStringFunc(text, func(lines string) string { return strings.ReplaceAll(lines, "\n", " ") })
	for line := range strings.SplitSeq(strings.TrimSpace(text), "\n") {
		head := secondColumn.FindString(line)
		h.writeWrapped(head, line[len(head):])
	}
}

// writeWrapped writes head, then text with a hanging indent.
func (h *helpWriter) writeWrapped(head, text string) {
	h.WriteString(head + paragraph.Wrap(text, h.width, strings.Repeat(" ", len(head))) + "\n")
}

// writeRows writes names and descriptions under a title, unless there are none. The names take at least width columns.
func (h *helpWriter) writeRows(title string, rows [][2]string, width int) {
	if len(rows) == 0 {
		return
	}
	fmt.Fprintf(h, "\n%s\n", title)
	for _, row := range rows {
		width = max(width, len(row[0]))
	}
	for _, row := range rows {
		h.writeWrapped(fmt.Sprintf("  %-*s  ", width, row[0]), row[1])
	}
}

// sortCommands returns the subcommands of c. The root's keep the order of commands().
func sortCommands(c *cobra.Command) []*cobra.Command {
	return slices.SortedStableFunc(slices.Values(c.Commands()), func(a, b *cobra.Command) int {
		return strings.Compare(a.Annotations[helpOrder], b.Annotations[helpOrder])
	})
}

// writeCommands lists the subcommands of c, by group if it has groups.
func (h *helpWriter) writeCommands(c *cobra.Command) {
	children := sortCommands(c)
	for _, g := range append(slices.Clone(c.Groups()), &cobra.Group{Title: "Commands:"}) {
		var rows [][2]string
		for _, child := range children {
			if child.GroupID == g.ID && (child.IsAvailableCommand() || child.Name() == "help") {
				rows = append(rows, [2]string{child.Name(), child.Short})
			}
		}
		h.writeRows(g.Title, rows, len("coordinator"))
	}
}

// helpOrder is the annotation by which the help sorts commands.
const helpOrder = "mp_order"
