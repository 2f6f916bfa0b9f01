package experiment

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"mp/internal/lists"
	"mp/run/result"
)

func TestColumnPerAttackOrEps(t *testing.T) {
	runs := t.TempDir()
	eps8 := fmt.Sprint(8. / 255)
	eps16 := fmt.Sprint(16. / 255)
	for seed, square := range []string{"0001111101", "0011111101", "1111100001"} {
		r := newTestRun(t, runs, fmt.Sprint("s", seed), fmt.Sprint("seed: ", seed))
		r.attack("1111100001", ":20", ":0")
		r.attack(square, "pgd", "square", ":20", ":0")
		if seed < 2 {
			r.attack("1000000000", eps8, eps16, ":20", ":0")
		}
	}

	for columns, want := range map[string][]string{
		"attack": {"runs|clean|robust|pgd|square|n|", "s0, s1, s2|80.00 ± 0.00|33.33 ± 15.28|50.00 ± 0.00|53.33 ± 5.77|3|", "s0, s1|80.00 ± 0.00|10.00 ± 0.00|10.00 ± 0.00|-|2|"},
		"eps":    {"runs|clean|linf 8/255|linf 16/255|n|", "s2|80.00|50.00|-|1|", "s0, s1|80.00 ± 0.00|25.00 ± 7.07|10.00 ± 0.00|2|linf 8/255: pgd, square; linf 16/255: pgd"},
		"attack eps": {
			"runs|clean|linf 8/255|pgd linf 8/255|square linf 8/255|linf 16/255|pgd linf 16/255|n|",
			"s2|80.00|50.00|50.00|50.00|-|-|1|", "s0, s1|80.00 ± 0.00|25.00 ± 7.07|50.00 ± 0.00|55.00 ± 7.07|10.00 ± 0.00|10.00 ± 0.00|2|",
		},
	} {
		t.Run(columns, func(t *testing.T) {
			table := readTable(t, runs, Config{Columns: strings.Fields(columns)})
			rows := table.Layout().Rows
			if len(rows) != len(want) {
				t.Fatalf("got %q, want %q", rows, want)
			}
			for i, row := range rows {
				if got := strings.Join(row, "|"); !strings.HasPrefix(got, want[i]) {
					t.Errorf("got %s, want %s", got, want[i])
				}
			}
		})
	}

	table := readTable(t, runs, Config{Columns: []string{byEps}})
	for format, want := range map[string]string{
		"csv": "images,25,7.0710678118654755,10,0\n", "json": `"linf 16/255": 10`, "latex": `25.00 $\pm$ 7.07 & 10.00`, "markdown": "25.00 ± 7.07 | 10.00",
	} {
		text, err := table.Encode(format)
		check(t, err)
		if !strings.Contains(text, want) {
			t.Errorf("want %q in\n%s", want, text)
		}
	}
}

func TestColumnPerEpsKeepsOtherConditionsApart(t *testing.T) {
	runs := t.TempDir()
	r := newTestRun(t, runs, "a", "")
	r.attack(half)
	r.attack(half, "linf", "l2", "first", "second")
	r.attack(half, "linf", "l1", ":32", ":16")
	checkRows(t, readTable(t, runs, Config{Columns: []string{byEps}}), "[1 1 1]", "eps at 16 px")
}

func TestColumnPerDataset(t *testing.T) {
	runs := t.TempDir()
	for seed, pets := range []string{"1100000000", "1111000000"} {
		r := newTestRun(t, runs, fmt.Sprint("s", seed), fmt.Sprint("seed: ", seed))
		r.images = result.ImagesUsed{Dataset: "pets", Selection: "trial"}
		r.attack("1111111100", "first", "trial")
		r.images.Selection = "all"
		r.attack(pets)
		r.attack("1000000000", "linf", "l2")
		r.images = result.ImagesUsed{Dataset: "cars", Selection: "cars"}
		r.attack("1111110000", "first", "cars")
	}

	table := readTable(t, runs, Config{Columns: []string{byDataset}})
	got := lists.Map(table.Layout().Rows, func(row []string) string { return strings.Join(row[2:6], "|") })
	want := []string{"cars|pets|mean|n", "60.00 ± 0.00|30.00 ± 14.14|45.00 ± 7.07|2", "-|10.00 ± 0.00|10.00 ± 0.00|2"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	for _, want := range []string{"results on pets, only the newest counts", "a row lacks some datasets"} {
		if notes := fmt.Sprint(table.Notes); !strings.Contains(notes, want) {
			t.Errorf("want %q in %s", want, notes)
		}
	}
}
