package grid

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mp/run/job"
	"mp/worker/train"
)

// trainingEps is the value of epsKey that stands for the threat model of a run's training.
const trainingEps = "training"

// isAttackAxis reports whether a list under key is an axis. For other flags, such as mean, a list is one value.
func isAttackAxis(key string) bool {
	const axes = `eps steps step-size restarts loss eot seed targeted target fixed-target ascend smoothing smoothing-n0 shared
		surrogate teacher classifier weights precision data split images image-list logits val-size scale interpolation orientation original-pixels`
	return slices.Contains(strings.Fields(axes), key) || strings.HasPrefix(key, hyperparameterPrefix)
}

// joinValuesPerNorm returns an entry in which each list with a value per norm is a scalar, and so no axis.
func joinValuesPerNorm(entry *node) (*node, error) {
	norm := entry.find(normKey)
	if norm == nil {
		return entry, nil
	}
	norms, err := norm.join(normKey, ",")
	if !strings.Contains(norms, ",") {
		return entry, err
	}

	joined := *entry
	joined.items = slices.Clone(entry.items)
	for i, key := range entry.keys {
		if key != epsKey && key != "step-size" {
			continue
		}
		if joined.items[i], err = joinInnerLists(key, entry.items[i]); err != nil {
			return nil, err
		}
	}

	if eps := joined.find(epsKey); eps != nil && strings.Contains(eps.text, trainingEps) {
		return nil, eps.errorf("eps: %s stands for one norm: set a value for each of %s", trainingEps, norms)
	}
	return &joined, nil
}

// joinInnerLists turns a list of values into a scalar, and a list of such lists into a list of scalars.
func joinInnerLists(key string, n *node) (joined *node, err error) {
	joined = new(*n)
	isAxis := slices.ContainsFunc(n.items, func(item *node) bool { return item.kind == listNode })
	if !isAxis {
		joined.kind = scalarNode
		joined.text, err = n.join(key, ",")
		return joined, err
	}

	joined.items = slices.Clone(n.items)
	for i, item := range n.items {
		if item.kind != listNode {
			continue
		}
		if joined.items[i], err = joinInnerLists(key, item); err != nil {
			return nil, err
		}
	}
	return joined, nil
}

// expandAttackEntry returns the product of the axes of a mapping, whose keys get a prefix.
func expandAttackEntry(n *node, prefix string) (product []combination, err error) {
	product = []combination{{}}
	for i, key := range n.keys {
		axis, err := expandAttackFlag(prefix+key, n.items[i])
		if err != nil {
			return nil, err
		}
		if len(product)*len(axis) > maxAttacks {
			return nil, newAttackLimitError(n.items[i])
		}
		if product, err = multiply(product, axis); err != nil {
			return nil, err
		}
	}
	return product, nil
}

func expandAttackFlag(key string, n *node) (axis []combination, err error) {
	if name, _, _ := strings.Cut(key, "="); slices.Contains(strings.Fields(reservedKeys), name) {
		return nil, n.errorf("attacks: remove %s, which the grid sets for each run", key)
	}
	if key == hyperparametersKey && n.kind == mappingNode && len(n.items) > 0 {
		return expandAttackEntry(n, hyperparameterPrefix)
	}
	if !isAttackAxis(key) || len(n.asList()) < 2 {
		value, err := formatFlagValue(key, n)
		return []combination{{settings: []setting{{key: key, value: value, node: n}}}}, err
	}

	for _, item := range n.items {
		switch item.kind {
		case nullNode: // leaves the flag unset
			axis = append(axis, combination{labels: []string{key + "-default"}})
		case scalarNode:
			s := setting{key: key, value: item.text, node: item}
			axis = append(axis, combination{settings: []setting{s}, labels: []string{s.formatLabel()}})
		default:
			return nil, item.errorf("%s: expected a list of single values", key)
		}
	}
	return axis, nil
}

func newAttackLimitError(n *node) error {
	return n.errorf("attacks: at most %d entries are supported, counting each combination of their axes", maxAttacks)
}

// withOutputLabel returns a copy of the attack whose outputs are apart from those of the entry's other combinations.
func (a attack) withOutputLabel(label string) attack {
	a.flags = maps.Clone(a.flags)
	for name, path := range a.flags {
		if isOutputFlag(name) && label != "" {
			a.flags[name] = extendOutput(path, sanitize(label))
		}
	}
	return a
}

// threatModel is what a run trains against. norm is empty if only the run's method knows it.
type threatModel struct{ norm, eps string }

// findThreatModel returns zero for a job that does not train against an attack.
func findThreatModel(s job.Spec) threatModel {
	if s.TrainingMethod != "" {
		if m, err := train.ReadMethod(s, nil); err == nil && m.Hyperparameters[epsKey] != "" { // Prepare has reported errors.
			return threatModel{norm: s.AdvNorm, eps: formatDistance(m.Hyperparameters[epsKey])}
		}
	}
	if !s.MeasuresRobustness() {
		return threatModel{}
	}
	return threatModel{norm: s.AttackNorm(), eps: formatDistance(s.AdvEps)}
}

// formatDistance gives equal distances one spelling, which is N/255 if that is exact.
func formatDistance(text string) string {
	distance, err := job.ParseDistance(text)
	if err != nil {
		return text
	}
	fraction := fmt.Sprintf("%.0f/255", 255*distance)
	if rounded, _ := job.ParseDistance(fraction); rounded == distance {
		return fraction
	}
	if strings.Contains(text, "/") {
		return text
	}
	return fmt.Sprint(distance)
}

// bindThreatModel returns the entry for c, with values for trainingEps. A baseline, which has no threat model, is
// attacked under each of the other runs'.
func (g *Grid) bindThreatModel(entry attack, c *cell) (bound []attack, err error) {
	if entry.flags[epsKey] != trainingEps {
		return []attack{entry}, nil
	}
	if c.threat.eps != "" {
		a, err := entry.withThreatModel(c.threat)
		return []attack{a}, err
	}

	isBound := map[threatModel]bool{}
	for _, other := range g.cells {
		if other.threat.eps == "" || isBound[other.threat] {
			continue
		}
		isBound[other.threat] = true
		a, err := entry.withThreatModel(other.threat)
		if err != nil {
			return nil, err
		}
		bound = append(bound, a.withOutputLabel(a.flags[normKey]+"-eps"+other.threat.eps))
	}
	if bound == nil {
		return nil, entry.node.errorf("eps: %s needs a run with adversarial training, or with a method that has the hyperparameter eps: "+
			"set a value, such as 8/255", trainingEps)
	}
	return bound, nil
}

func (a attack) withThreatModel(t threatModel) (attack, error) {
	norm := cmp.Or(a.flags[normKey], t.norm, job.AdvLinf)
	if t.norm != "" && norm != t.norm {
		return a, a.node.errorf("eps: %s is %s in %s, but the attack has the norm %s: remove norm, or set a value for eps", trainingEps, t.eps, t.norm, norm)
	}
	a.flags = maps.Clone(a.flags)
	a.flags[epsKey] = t.eps
	a.flags[normKey] = norm
	return a, nil
}
