package experiment

import (
	"regexp"
	"slices"
	"strings"

	"mp/internal/lists"
	"mp/internal/table"
	"mp/run/result"
	"mp/run/stored"
)

// maxPaperOptions is the number of options that get their own columns on a printed page.
const maxPaperOptions = 3

// layOutForPaper returns Layout with the norms as symbols, and without redundant columns.
func (t *Table) layOutForPaper() table.Layout {
	l := t.layOut(len(t.Options) > maxPaperOptions)
	if !slices.ContainsFunc(t.Rows, func(r Row) bool { return r.Count != 1 }) {
		removeColumn(&l, "n")
		l.Notes[0] = strings.Replace(l.Notes[0], captionOfSeeds, "", 1)
	}
	if grid := t.findCommonGrid(); grid != "" {
		for _, row := range l.Rows[1:] {
			row[0] = strings.ReplaceAll(row[0], grid+"--", "")
		}
		hasOptionColumns := 0 < len(t.Options) && len(t.Options) <= maxPaperOptions
		if hasOptionColumns && !slices.ContainsFunc(t.Rows, func(r Row) bool { return r.hasOwnName(grid) }) {
			removeColumn(&l, "runs")
		}
	}

	mergeConditions(&l)

	l.Notes[0] = typesetNorms(l.Notes[0])
	for i, title := range l.Rows[0] {
		hasNorms := l.Numeric[i] || title == stored.ThreatKey || title == "attacks" || title == "conditions"
		for _, row := range l.Rows {
			if row[i] == "-" {
				row[i] = "–"
			} else if hasNorms {
				row[i] = typesetNorms(row[i])
			} else if title == "options" {
				row[i] = strings.NewReplacer(", --", ", ", " --", ", ").Replace(strings.TrimPrefix(row[i], "--"))
			}
		}
	}
	return l
}

// findCommonGrid returns the grid of all rows, or "" if there is none.
func (t *Table) findCommonGrid() string {
	var grids []string
	for _, r := range t.Rows {
		grids = append(grids, lists.Map(r.group.Runs, func(run *stored.Run) string { return result.ParseGridRun(run.Spec.Name).Grid })...)
	}
	if grids = slices.Compact(grids); len(grids) != 1 {
		return ""
	}
	return grids[0]
}

// hasOwnName reports whether a label of the row has more than an option's name or value, as one that the user wrote does.
func (r Row) hasOwnName(grid string) bool {
	var known []string
	for name, value := range r.Options {
		known = append(known, word.FindAllString(name+" "+value, -1)...)
	}
	labels := strings.TrimPrefix(r.label, grid)
	return slices.ContainsFunc(word.FindAllString(labels, -1), func(w string) bool { return !slices.Contains(known, w) })
}

var word = regexp.MustCompile(`[A-Za-z]+`)

// mergeConditions joins the columns of the conditions, except the threat model, if there are several.
func mergeConditions(l *table.Layout) {
	names := slices.DeleteFunc(conditionNames(), func(name string) bool { return name == stored.ThreatKey || !slices.Contains(l.Rows[0], name) })
	if len(names) < 2 {
		return
	}

	header := slices.Clone(l.Rows[0])
	for k, row := range l.Rows {
		cells := lists.Map(names, func(name string) string { return row[slices.Index(header, name)] })
		l.Rows[k] = append(row, strings.Join(slices.DeleteFunc(cells, func(cell string) bool { return cell == "-" }), "; "))
	}
	l.Rows[0][len(header)] = "conditions"
	l.Numeric = append(l.Numeric, false)
	for _, name := range names {
		removeColumn(l, name)
	}
}

func removeColumn(l *table.Layout, title string) {
	i := slices.Index(l.Rows[0], title)
	l.Numeric = slices.Delete(l.Numeric, i, i+1)
	for k, row := range l.Rows {
		l.Rows[k] = slices.Delete(row, i, i+1)
	}
}

var normName = regexp.MustCompile(`\bl(inf|2|1) \d`)

// typesetNorms replaces the name of each norm that precedes an eps by its symbol.
func typesetNorms(text string) string {
	return normName.ReplaceAllStringFunc(text, strings.NewReplacer("linf", "ℓ∞", "l2", "ℓ₂", "l1", "ℓ₁").Replace)
}
