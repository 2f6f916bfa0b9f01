package adversarial

import (
	"fmt"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/run/result"
)

func TestDefaultsFollowTrainingThreatModel(t *testing.T) {
	const (
		released = `{"recipe":"robust","adversarial":"pgd","adv-eps":"4/255"}`
		linf     = `{"recipe":"salman2020","adversarial":"pgd","adv-eps":"4/255"}`
		weaker   = `{"adversarial":"pgd","adv-eps":"2/255","adv-norm":"linf"}`
		l2       = `{"adversarial":"pgd","adv-eps":"0.5","adv-norm":"l2"}`
	)
	for _, c := range []struct {
		jobs                    []string
		attack, norm, eps, want string
	}{
		{[]string{""}, "autoattack", "", "", "linf 8/255"},
		{[]string{released}, "autoattack", "", "", "linf 4/255"},
		{[]string{`{"recipe":"robust32","adversarial":"nfgsm","adv-eps":"7/255"}`}, "autoattack", "", "", "linf 7/255"},
		{[]string{released}, "pgd", "l2", "", "set --eps"},
		{[]string{linf}, "autoattack", "", "", "linf 4/255"},
		{[]string{linf}, "fgsm-rs", "", "", "linf 4/255 step 5/255"},
		{[]string{linf}, "pgd", "", "1/255", "linf 1/255"},
		{[]string{linf}, "pgd", "l2", "", "set --eps"},
		{[]string{linf}, "course", "", "", "linf 0.1"},
		{[]string{linf}, "cw", "", "", "l2 3"},
		{[]string{linf}, "deepfool", "", "2", "l2 2"},
		{[]string{l2}, "autoattack", "", "", "l2 0.5"},
		{[]string{l2}, "autoattack", "l2", "", "l2 0.5"},
		{[]string{l2}, "autoattack", "linf", "", "linf 8/255"},
		{[]string{l2}, "pgd", "", "2", "l2 2"},
		{[]string{l2}, "pgd", "", "128/255", "l2 128/255"},
		{[]string{l2}, "pgd", "", "8/255", "l2 8/255"},
		{[]string{l2}, "fast", "", "0.05", "l2 0.05"},
		{[]string{linf}, "deepfool", "", "", "l2 3"},
		{[]string{""}, "cw", "", "0.05", "l2 0.05"},
		{[]string{l2}, "mifgsm", "", "", "linf 8/255"},
		{[]string{"", linf}, "pgd", "", "", "linf 4/255"},
		{[]string{linf, weaker}, "pgd", "", "", "different attacks"},
		{[]string{linf, weaker}, "pgd", "", "3/255", "linf 3/255"},
		{[]string{linf, l2}, "pgd", "", "0.5", "different attacks"},
		{[]string{linf, l2}, "pgd", "l2", "1", "l2 1"},
	} {
		networks := make([]eval.Network, len(c.jobs))
		for i, text := range c.jobs {
			networks[i].Meta.Job = []byte(text)
		}
		p := planner{Config: &Config{Attacks: []string{c.attack}, Norm: c.norm, Eps: c.eps}, trainingThreats: trainingThreatModels(networks)}
		plans, err := p.plans()
		got := fmt.Sprint(err)
		if err == nil {
			o := plans[0].options
			got = fmt.Sprintf("%s %s step %s", o.Norm, result.FormatEps(o.Eps), result.FormatEps(o.StepSize))
		}
		if !strings.Contains(got+" ", c.want+" ") {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
