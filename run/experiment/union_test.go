package experiment

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"mp/run/result"
)

const unionTitle = "union of linf 8/255, l2 8/255"

func (r *testRun) requestUnion() {
	r.unions = []result.Union{{Threats: []result.WorstCase{{Norm: "l2", Eps: 8. / 255}, {Norm: "linf", Eps: 8. / 255}}}}
}

func listUnionMeans(table *Table) (means []float64) {
	for _, row := range table.Rows {
		if strings.HasPrefix(row.Threat, "union") {
			means = append(means, row.Robust.Mean)
		}
	}
	return means
}

func TestUnionNeedsEqualConditions(t *testing.T) {
	for _, c := range []struct {
		name    string
		changes []string // of the attack in l2
		want    []float64
	}{
		{name: "equal", want: []float64{20}},
		{name: "another attack", changes: []string{"pgd", "square"}, want: []float64{20}},
		{name: "images", changes: []string{"first", "second"}},
		{name: "weights", changes: []string{"best", "last"}},
		{name: "resolution", changes: []string{":32", ":16"}},
		{name: "eps", changes: []string{fmt.Sprint(8. / 255), "1"}},
		{name: "randomized", changes: []string{`ised":false`, `ised":true`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			runs := t.TempDir()
			r := newTestRun(t, runs, "a", "")
			r.requestUnion()
			r.attack("1111100001")
			r.attack("0001111101", append(c.changes, "linf", "l2")...)

			if got := listUnionMeans(readTable(t, runs, Config{})); !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestRequestedUnionNeedsAllItsNorms(t *testing.T) {
	for _, c := range []struct {
		name  string
		norms []string
		want  []float64
	}{
		{name: "all", norms: []string{"l2", "l1"}, want: []float64{20}},
		{name: "two of three", norms: []string{"l2"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			runs := t.TempDir()
			r := newTestRun(t, runs, "a", "")
			r.requestUnion()
			r.unions[0].Threats = append(r.unions[0].Threats, result.WorstCase{Norm: "l1", Eps: 8. / 255})
			r.attack("1111100001")
			for _, norm := range c.norms {
				r.attack("0001111101", "linf", norm)
			}

			if got := listUnionMeans(readTable(t, runs, Config{})); !slices.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestUnionOfReplacedWeightsIsNotRequested(t *testing.T) {
	runs := t.TempDir()
	r := newTestRun(t, runs, "a", "")
	r.requestUnion()
	r.attack("1111100001")
	r.save("later")
	r.unions = nil
	r.attack("1111100001")
	r.attack("0001111101", "linf", "l2")

	if got := listUnionMeans(readTable(t, runs, Config{})); got != nil {
		t.Errorf("got the rows %v, want none", got)
	}
}

func TestUnionIsAveragedOverSeedsWithEqualAttacks(t *testing.T) {
	runs := t.TempDir()
	for seed, l2 := range []string{"0001111100", "0011111100", "0000111100"} {
		r := newTestRun(t, runs, fmt.Sprint(seed), fmt.Sprint("seed: ", seed))
		r.requestUnion()
		r.attack("1111100000", "pgd", "bim")
		r.attack(l2, "linf", "l2", "pgd", "square")
		r.attack("1111111100", "linf", []string{"linf", "linf", "l2"}[seed])
	}

	table := readTable(t, runs, Config{})
	got := listUnionMeans(table)
	slices.Sort(got)
	if want := []float64{10, 25}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for _, format := range Formats() {
		text, err := table.Encode(format)
		check(t, err)
		text = strings.NewReplacer(`$\ell_\infty$`, "linf", `$\ell_2$`, "l2", `\\`, " ").Replace(text) // of LaTeX
		if !strings.Contains(text, unionTitle) {
			t.Errorf("want %q in\n%s", unionTitle, text)
		}
	}
}

func TestUnionOfSeparateCommandsIsOnlyAColumn(t *testing.T) {
	runs := t.TempDir()
	r := newTestRun(t, runs, "a", "")
	r.attack("1111100001")
	r.attack("0001111101", "linf", "l2")
	if got := listUnionMeans(readTable(t, runs, Config{})); got != nil {
		t.Errorf("got the rows %v, want none", got)
	}

	perEps := Config{Columns: []string{byEps}}
	if got := readTable(t, runs, perEps).Rows[0].Columns[unionTitle].format(); got != "20.00" {
		t.Errorf("got %q, want 20.00", got)
	}

	r.attack(half, fmt.Sprint(8./255), "0.1")
	if got := readTable(t, runs, perEps).Columns; len(got) != 3 {
		t.Errorf("with two eps in linf: got %q, want no union", got)
	}
}
