package report

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"

	"mp/internal/chart"
)

// parseColors returns the light and the dark value of each colour variable of a style sheet.
func parseColors(css string) map[string][]string {
	colors := map[string][]string{}
	for _, m := range regexp.MustCompile(`--([\w-]+): ?(#[0-9a-f]{6})`).FindAllStringSubmatch(css, -1) {
		colors[m[1]] = append(colors[m[1]], m[2])
	}
	return colors
}

func TestColorsAreThoseOfTheWebPage(t *testing.T) {
	css, err := os.ReadFile("../web/static/style.css")
	if err != nil {
		t.Fatal(err)
	}
	web, page := parseColors(string(css)), parseColors(pageStyle)
	if len(page) == 0 {
		t.Fatal("the report defines no colours")
	}
	for name, got := range page {
		if !slices.Equal(got, web[name]) {
			t.Errorf("--%s: got %s, want %s", name, got, web[name])
		}
	}
	ofChart := func(c chart.ThemeColor) rgb { return rgb{int(c.RGB().R), int(c.RGB().G), int(c.RGB().B)} }
	curves := new(Run).epochCurves(chart.SeriesColor(0), "")[0].figure.Curves
	drawn := map[string]rgb{
		"ink": textColor(), "soft": mutedColor(), "line": ruleColor(), "faint": shadeColor(), "warn": warningColor(), "warn-ground": warningShadeColor(),
		"val": ofChart(curves[0].Color), "train": ofChart(curves[1].Color),
	}
	for i := range 6 {
		drawn[fmt.Sprint("run-", i+1)] = ofChart(chart.SeriesColor(i))
	}
	for name, c := range drawn {
		if got := fmt.Sprintf("#%02x%02x%02x", c.r, c.g, c.b); got != web[name][0] {
			t.Errorf("%s in plots and the PDF: got %s, want %s", name, got, web[name][0])
		}
	}
}
