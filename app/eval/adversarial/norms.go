package adversarial

import (
	"slices"
	"strings"

	"mp/app/eval"
	"mp/attack"
)

// This file plans a command with several norms, each of which has its own eps.

const severalNormsExample = "--norm linf,l2,l1 --eps 8/255,0.5,12"

// HasSeveralNorms reports whether Norm is a list.
func (c *Config) HasSeveralNorms() bool { return strings.Contains(c.Norm, ",") }

// splitList splits the value of a flag at its commas. It returns nil if that is empty.
func splitList(value string) (items []string) {
	if value == "" {
		return nil
	}
	for item := range strings.SplitSeq(value, ",") {
		items = append(items, strings.TrimSpace(item))
	}
	return items
}

// checkNorms rejects lists that do not match, and the options that need a single norm.
func (c *Config) checkNorms() error {
	if !c.HasSeveralNorms() {
		if strings.Contains(c.Eps, ",") {
			return eval.Invalid("--eps %q: a list needs a norm for each value, as in %s; for one norm, use --curve eps --points", c.Eps, severalNormsExample)
		}
		return nil
	}

	norms := splitList(c.Norm)
	for i, norm := range norms {
		if _, err := attack.ParseNorm(norm); err != nil {
			return err
		}
		if slices.Contains(norms[:i], norm) {
			return eval.Invalid("--norm %s repeats %s: for several eps in one norm, use --curve eps --points", c.Norm, norm)
		}
	}

	hasValuePerNorm := func(list string) bool {
		values := splitList(list)
		return len(values) == len(norms) && !slices.Contains(values, "")
	}
	switch {
	case c.Universal != "":
		return eval.Invalid("--shared supports only linf: remove --norm")
	case !hasValuePerNorm(c.Eps):
		return eval.Invalid("--norm %s needs %d values of --eps in the same order, as in %s", c.Norm, len(norms), severalNormsExample)
	case c.StepSize != "" && !hasValuePerNorm(c.StepSize):
		return eval.Invalid("--norm %s needs %d values of --step-size in the same order, or none", c.Norm, len(norms))
	case c.Curve != "":
		return eval.Invalid("--curve supports one norm, not %d: run a command for each", len(norms))
	case c.Save != "":
		return eval.Invalid("--save supports one norm, not %d: run a command for each", len(norms))
	}
	return nil
}

// planEachNorm returns the plans of a separate command for each norm. checkNorms must have passed.
func (c *planner) planEachNorm() (all []plan, err error) {
	for i, norm := range splitList(c.Norm) {
		single := *c
		single.Config = new(*c.Config)
		single.Norm = norm
		single.Eps = splitList(c.Eps)[i]
		if c.StepSize != "" {
			single.StepSize = splitList(c.StepSize)[i]
		}

		plans, err := single.plans()
		if err != nil {
			return nil, err
		}
		all = append(all, plans...)
		c.notes = single.notes
	}
	return all, nil
}
