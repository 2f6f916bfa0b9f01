package job

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"mp/internal/paragraph"
)

// sourceColumn is the width of the values before their sources. Longer ones, such as paths, overflow it.
const sourceColumn = 20

// Table formats the effective configuration for a terminal that is width characters wide; 0 means
// 80. Adversarial options are omitted in natural training. Options that differ from the recipe's
// default are marked, and listed below with that default. With sources, which may be nil, each option has
// its own line, which ends in its source.
func (s Spec) Table(width int, sources Sources) string {
	if width <= 0 {
		width = 80
	}
	d, err := Default(Spec{Recipe: s.Recipe, Model: s.Model, Conv: s.Conv, Adversarial: s.Adversarial, Init: s.Init, MethodOptions: s.MethodOptions})
	if err != nil { // unknown recipe or model: no defaults to compare with
		d = s
	}
	d = d.WithSizesOf(s) // resolve the image sizes that are auto as in s

	options := s.tableOptions(sources != nil)
	var cells, changed []string
	nameWidth := 0
	valueWidth := 0
	for _, o := range options {
		nameWidth = max(nameWidth, len(o.Name))
		if o.display != displayOwnLine {
			valueWidth = max(valueWidth, len(o.Value(s)))
		}
	}

	var fullLines strings.Builder
	if in := s.Input(); in.Size != 0 {
		fmt.Fprintf(&fullLines, "  %-*s  %s\n", nameWidth, "input", in)
	}

	for _, o := range options {
		value := o.displayValue(s)
		mark := " "
		if o.display == displayMarked && value != o.Value(d) {
			mark = "*"
			changed = append(changed, fmt.Sprintf("%s (%s)", o.Name, o.Value(d)))
		}
		switch {
		case sources != nil:
			if value != "" || mark == "*" || s.IsExplicit(o.Name) {
				fmt.Fprintf(&fullLines, "%s %-*s  %-*s  %s\n", mark, nameWidth, o.Name, sourceColumn, value, sources[o.Name])
			}
		case o.display != displayOwnLine:
			cells = append(cells, fmt.Sprintf("%s %-*s  %-*s", mark, nameWidth, o.Name, valueWidth, value))
		case value != "":
			fmt.Fprintf(&fullLines, "  %-*s  %s\n", nameWidth, o.Name, value)
		}
	}

	var b strings.Builder
	b.WriteString(fullLines.String())
	if len(cells) > 0 {
		b.WriteString(formatColumns(cells, width))
	}
	if len(changed) > 0 {
		text := fmt.Sprintf("changed from the defaults of recipe %s: %s", s.Recipe, strings.Join(changed, ", "))
		b.WriteString("* " + paragraph.Wrap(text, width, "  ") + "\n")
	}
	return b.String()
}

// tableOptions returns the options that Table prints. It omits those without a flag (Hidden) unless the run's
// summary shows them too, unset optional ones, those that the line "input" covers, and unused attack options.
func (s Spec) tableOptions(withSources bool) []Option {
	hasInputLine := s.Input().Size != 0 && !withSources
	return slices.DeleteFunc(slices.Clone(Options()), func(o Option) bool {
		internal := o.Hidden && !o.Has(InSummary)
		unset := o.Optional && o.IsZero(s) && !(withSources && s.IsExplicit(o.Name))
		inInputLine := hasInputLine && o.Has(InInputLine)
		unusedAttack := o.Group == groupAdversarial && !s.IsAdversarial() && !o.appliesTo(s)
		return internal || unset || inInputLine || unusedAttack
	})
}

// formatColumns arranges cells of equal width in as many columns as fit, in column-major order.
func formatColumns(cells []string, width int) string {
	const gap = "   "
	cell := utf8.RuneCountInString(cells[0])
	n := max(1, (width+len(gap))/(cell+len(gap)))
	rows := (len(cells) + n - 1) / n
	var b strings.Builder
	for r := range rows {
		var line []string
		for i := r; i < len(cells); i += rows {
			line = append(line, cells[i])
		}
		b.WriteString(strings.TrimRight(strings.Join(line, gap), " "))
		b.WriteByte('\n')
	}
	return b.String()
}
