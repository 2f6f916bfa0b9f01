package adversarial

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"mp/internal/lists"
)

func TestIgnoredStepSizeIsNoted(t *testing.T) {
	c := planner{Config: &Config{Attacks: []string{"pgd", "rfgsm", "fast", "apgd-t", "fgsm"}, Eps: "8/255", StepSize: "1/255"}}
	if _, err := c.plans(); err != nil {
		t.Fatal(err)
	}
	want := []string{"fast chooses its own steps, and ignores --step-size", "apgd-t chooses its own steps, and ignores --step-size",
		"fgsm chooses its own steps, and ignores --step-size"}
	if !slices.Equal(c.notes, want) {
		t.Errorf("notes = %q, want %q", c.notes, want)
	}
}

func TestOneStepAttacksReportOneStep(t *testing.T) {
	for name, want := range map[string][]int{"fgsm": {1, 0, 1}, "fgsm-rs": {1, 0, 1}, "nfgsm": {1, 0, 1}, "rfgsm": {5, 0, 2, 3}} {
		t.Run(name, func(t *testing.T) {
			c := planner{Config: &Config{Attacks: []string{name}, Steps: new(5), Curve: CurveSteps, Points: "0,2,3"}}
			plans, err := c.plans()
			if err != nil {
				t.Fatal(err)
			}

			if got := lists.Map(plans, func(p plan) int { return p.describe().Steps }); !slices.Equal(got, want) {
				t.Errorf("the row and its curve have %v steps, want %v", got, want)
			}
			if isNoted := len(c.notes) == 1; isNoted != (want[0] == 1) {
				t.Errorf("got the notes %q", c.notes)
			}
		})
	}
}

func TestDefaultAttackHasTheRequestedOptions(t *testing.T) {
	for name, c := range map[string]struct {
		config       Config
		isRandomized bool
		want         string
	}{
		"no option":     {want: "fast linf 0.031 0"},
		"decimal eps":   {config: Config{Eps: "0.1"}, want: "fast linf 0.1 0"},
		"small l2 eps":  {config: Config{Norm: "l2", Eps: "0.05"}, want: "fast l2 0.05 0"},
		"several norms": {config: Config{Norm: "l1,l2", Eps: "12,1"}, want: "fast l1 12 0,fast l2 1 0"},
		"target":        {config: Config{Targeted: new(Random)}, want: "pgd linf 0.031 0"},
		"target in l1":  {config: Config{Targeted: new(Random), Norm: "l1", Eps: "12"}, want: "apgd-ce l1 12 0"},
		"EOT":           {config: Config{EOT: new(3)}, want: "pgd linf 0.031 3"},
		"smoothing":     {config: Config{Smoothing: .25}, want: "pgd linf 0.031 0"},
		"loss":          {config: Config{Loss: "cw"}, want: "pgd linf 0.031 0"},
		"step size":     {config: Config{StepSize: "1/255"}, want: "pgd linf 0.031 0"},
		"surrogate":     {config: Config{Surrogate: "other"}, want: "pgd linf 0.031 0"},
		"randomised":    {isRandomized: true, want: "pgd linf 0.031 20"},
	} {
		t.Run(name, func(t *testing.T) {
			p := planner{Config: &c.config, isRandomized: c.isRandomized, pixelsPerUnit: courseStd}
			plans, err := p.plans()
			if err != nil {
				t.Fatal(err)
			}

			got := strings.Join(lists.Map(plans, func(p plan) string {
				return fmt.Sprintf("%s %s %.2g %d", p.name, p.options.Norm, p.options.Eps, p.options.EOT)
			}), ",")
			if got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}
