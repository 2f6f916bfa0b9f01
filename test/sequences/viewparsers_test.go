package sequences

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"math"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/internal/glob"
	"mp/internal/lists"
)

// This file reads figures from the views without mp's own types, so that it also notices a renamed field.

type attackFields struct {
	Clean    float64 `json:"clean_top1"`
	Robust   float64 `json:"robust_top1"`
	Attacked float64 `json:"attacked_top1"`
}

func (f attackFields) toFigure(attack string) figure {
	return newFigure(f.Clean, f.Robust, attack).withAttacked(f.Attacked)
}

type accuracyFields struct {
	Clean float64 `json:"clean_top1"`
	Top1  float64 // robust
}

// findAttackNames returns the names of attackKinds in a label such as "fgsm (steps 1), pgd (steps 2)".
func findAttackNames(label string) (names []string) {
	words := strings.FieldsFunc(strings.ToLower(label), func(r rune) bool { return r < 'a' || r > 'z' })
	for _, kind := range attackKinds {
		if slices.Contains(words, kind.name) {
			names = append(names, kind.name)
		}
	}
	return names
}

// parsePercent returns NaN for other text, which matches no clean or robust accuracy.
func parsePercent(text string) float64 {
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return math.NaN()
	}
	return value
}

func readAttackFile(name string) (all []figure, err error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	var file struct {
		Rows []struct {
			Attack string
			attackFields
		}
	}
	err = json.Unmarshal(text, &file)
	for _, row := range file.Rows {
		all = append(all, row.toFigure(row.Attack))
	}
	return all, err
}

var (
	summaryRow = regexp.MustCompile(`(?m)^(\w+) .* ([\d.]+) +[\d.]+–[\d.]+ +([\d.]+) +[\d.]+–[\d.]+$`)
	resultRow  = regexp.MustCompile(`(?m)^\w+ +current +(\w+) +top-1 (?:([\d.]+) % robust, )?([\d.]+) % attacked, ([\d.]+) % clean`)
	tableRow   = regexp.MustCompile(`(?m)^.* (\d+\.\d\d) +(\d+\.\d\d) +1\b.*$`)
	htmlTable  = regexp.MustCompile(`(?s)<table.*?</table>`)
	htmlRow    = regexp.MustCompile(`(?s)<tr.*?</tr>`)
	htmlCell   = regexp.MustCompile(`(?s)<t[hd][ >].*?</t[hd]>`)
	htmlTag    = regexp.MustCompile(`<[^>]*>`)
)

func parseAttackSummary(text string) []figure {
	return lists.Map(summaryRow.FindAllStringSubmatch(text, -1), func(m []string) figure {
		return newFigure(parsePercent(m[2]), parsePercent(m[3]), m[1])
	})
}

func parseResultList(text string) []figure {
	return lists.Map(resultRow.FindAllStringSubmatch(text, -1), func(m []string) figure {
		robust := cmp.Or(m[2], m[3]) // it is printed only if it differs
		return newFigure(parsePercent(m[4]), parsePercent(robust), m[1]).withAttacked(parsePercent(m[3]))
	})
}

func parseTable(text string) []figure {
	_, below, _ := strings.Cut(text, "\n\n")
	caption, _, _ := strings.Cut(below, "\n")
	return lists.Map(tableRow.FindAllStringSubmatch(text, -1), func(m []string) figure {
		// The caption has the conditions that all rows share.
		return newFigure(parsePercent(m[1]), parsePercent(m[2]), findAttackNames(m[0]+" "+caption)...)
	})
}

func parseReport(page string) (all []figure) {
	for _, table := range htmlTable.FindAllString(page, -1) {
		rows := lists.Map(htmlRow.FindAllString(table, -1), func(row string) []string {
			return lists.Map(htmlCell.FindAllString(row, -1), func(cell string) string { return strings.TrimSpace(htmlTag.ReplaceAllString(cell, "")) })
		})
		if len(rows) == 0 || rows[0][0] != "attack" {
			continue
		}
		for _, row := range rows[1:] {
			read := func(column string) float64 {
				if i := slices.Index(rows[0], column); i >= 0 {
					return parsePercent(row[i])
				}
				return math.NaN()
			}
			all = append(all, newFigure(read("clean top-1"), read("robust top-1"), findAttackNames(row[0])...).withAttacked(read("attacked top-1")))
		}
	}
	return all
}

func readTensorBoard(run string) (all []figure, err error) {
	files, err := glob.In(filepath.Join(run, "tb", "results"), "*/events.*")
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		read := func(name string) float64 {
			const simpleValueField = "\x15" // of a Summary.Value, which follows its tag
			_, rest, _ := bytes.Cut(content, []byte("attack/"+name+simpleValueField))
			if len(rest) < 4 {
				return math.Inf(1)
			}
			return float64(math.Float32frombits(binary.LittleEndian.Uint32(rest)))
		}
		attack, _, _ := strings.Cut(filepath.Base(filepath.Dir(file)), "-")
		all = append(all, newFigure(read("clean_top1"), read("robust_top1"), attack).withAttacked(read("attacked_top1")))
	}
	return all, err
}

// parseMetrics reads MLflow's latest values, by key.
func parseMetrics(latest map[string]float64) (all []figure) {
	for key, robust := range latest {
		prefix, isRobust := strings.CutSuffix(key, "/robust_top1")
		if !isRobust || !strings.HasPrefix(key, "attack/") {
			continue
		}
		f := newFigure(latest[prefix+"/clean_top1"], robust, findAttackNames(path.Base(prefix))...)
		if attacked, ok := latest[prefix+"/attacked_top1"]; ok {
			f = f.withAttacked(attacked)
		}
		all = append(all, f)
	}
	return all
}
