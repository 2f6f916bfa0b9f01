package grid

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"mp/internal/plain"
	"mp/run/job"
)

// A mapping expands to the Cartesian product of its entries, and a list to the union of its items.

const (
	hyperparametersKey   = "hyperparameters"
	hyperparameterPrefix = hyperparametersKey + "."
	labelKey             = "name" // labels the runs of a mapping
	excludeKey           = "exclude"
)

// setting is the value of an option or, with hyperparameterPrefix, of a hyperparameter.
type setting struct {
	key, value string
	node       *node
	namesStage bool // the value stands for the run of an earlier stage
}

// combination has one value of each axis.
type combination struct {
	settings []setting
	labels   []string // for the run's name
}

// expandGrid returns the combinations of the value of job.GridKey. The last axis varies fastest.
func expandGrid(n *node) ([]combination, error) {
	if !hasOnlyMappings(n.asList()) || len(n.items) == 0 {
		return nil, n.errorf("grid: expected indented lines such as \"seed: [0, 1, 2]\"")
	}
	if n.kind == listNode {
		return expandAlternatives(n)
	}
	return expandMapping(n, "")
}

func hasOnlyMappings(nodes []*node) bool {
	return len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n *node) bool { return n.kind != mappingNode })
}

// expandMapping returns the product of a mapping's entries, whose keys get a prefix.
func expandMapping(n *node, prefix string) ([]combination, error) {
	product := []combination{{}}
	var excluded *node
	for i, key := range n.keys {
		if prefix+key == excludeKey {
			excluded = n.items[i]
			continue
		}
		axis, err := expandEntry(prefix+key, n.items[i])
		if err != nil {
			return nil, err
		}
		if len(product)*len(axis) > maxRuns {
			return nil, newLimitError(n.items[i])
		}
		if product, err = multiply(product, axis); err != nil {
			return nil, err
		}
	}

	if excluded != nil {
		return exclude(product, excluded)
	}
	return product, nil
}

func newLimitError(n *node) error {
	return n.errorf("the grid has more than %d runs: split it into several files with different names", maxRuns)
}

func multiply(left, right []combination) (product []combination, err error) {
	for _, a := range left {
		for _, b := range right {
			for _, s := range b.settings {
				if first := a.find(s.key); first != nil {
					return nil, s.node.errorf("%s is already set for the same runs in line %d", s.key, first.node.line)
				}
			}
			product = append(product, combination{slices.Concat(a.settings, b.settings), slices.Concat(a.labels, b.labels)})
		}
	}
	return product, nil
}

// expandEntry returns the values of one axis.
func expandEntry(key string, n *node) ([]combination, error) {
	option, isOption := job.FindOption(key)
	hasFlag := isOption && !option.Hidden
	isSettable := hasFlag || key == dataKey || key == fromEpochKey || strings.HasPrefix(key, hyperparameterPrefix)
	switch {
	case key == labelKey && n.kind == scalarNode:
		return []combination{{labels: []string{n.text}}}, nil
	case key == labelKey:
		return nil, n.errorf("name: expected a single value, which labels these runs")
	case key == "include":
		return nil, n.errorf("include is not supported: to add combinations, make the grid a list of grids")
	case key == job.AttacksKey:
		return nil, n.errorf("attacks apply to all runs, unless an entry names a stage: remove the key's indentation")
	case n.kind != scalarNode && len(n.items) == 0:
		return nil, n.errorf("%s has no values", key)
	case key != hyperparametersKey && n.kind == listNode && hasOnlyMappings(n.items):
		return expandAlternatives(n)
	case !isSettable:
		return nil, newUnknownKeyError(key, n)
	}

	return expandItems(n, func(item *node) ([]combination, error) {
		switch {
		case item.kind == nullNode: // leaves the option unset
			return []combination{{}}, nil
		case key == hyperparametersKey && item.kind == mappingNode:
			return expandMapping(item, hyperparameterPrefix)
		case item.kind == listNode && !option.Has(job.AcceptsList):
			return nil, item.errorf("%s: expected a list of single values", key)
		}
		settings, err := parseValue(key, item)
		return []combination{{settings: settings}}, err
	})
}

// expandItems returns the union of the expansions of the values of an option. The values of a list label their runs.
func expandItems(n *node, expand func(*node) ([]combination, error)) (union []combination, err error) {
	for _, item := range n.asList() {
		some, err := expand(item)
		if err != nil {
			return nil, err
		}
		for _, c := range some {
			if n.kind == listNode && c.labels == nil {
				for _, s := range c.settings {
					c.labels = append(c.labels, s.formatLabel())
				}
			}
			union = append(union, c)
		}
		if len(union) > maxRuns {
			return nil, newLimitError(n)
		}
	}
	return union, nil
}

// expandAlternatives returns the union of a list of mappings. One without a name is labelled by its first single value.
func expandAlternatives(n *node) ([]combination, error) {
	return expandItems(n, func(item *node) ([]combination, error) {
		some, err := expandMapping(item, "")
		first := slices.IndexFunc(item.items, func(value *node) bool { return value.kind == scalarNode })
		if first >= 0 && item.find(labelKey) == nil {
			label := setting{key: item.keys[first], value: item.items[first].text}.formatLabel()
			for i := range some {
				some[i].labels = slices.Concat([]string{label}, some[i].labels)
			}
		}
		return some, err
	})
}

// parseValue returns the setting of one value, or the settings of hyperparameters that are written as for the flag.
func parseValue(key string, n *node) (settings []setting, err error) {
	separator := ","
	if o, _ := job.FindOption(key); o.Has(job.NamesFile) {
		separator = job.PathSeparator
	}

	text, err := n.join(key, separator)
	if err != nil {
		return nil, err
	}
	if name, isHyperparameter := strings.CutPrefix(key, hyperparameterPrefix); isHyperparameter {
		text = name + "=" + text
	} else if key != hyperparametersKey {
		return []setting{{key: key, value: text, node: n}}, nil
	}

	values, err := job.ParseHyperparameters(text)
	if err != nil {
		return nil, n.errorf("%s: %w", key, err)
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		settings = append(settings, setting{key: hyperparameterPrefix + name, value: values[name], node: n})
	}
	return settings, nil
}

func newUnknownKeyError(key string, n *node) error {
	if key == "<<" {
		return n.errorf("merge keys are not supported: put shared options at the top of the file, or repeat them")
	}
	names := []string{fromEpochKey}
	for _, o := range job.Options() {
		if !o.Hidden {
			names = append(names, o.Name)
		}
	}
	suggestion := ""
	if near := plain.Nearest(key, names); near != "" {
		suggestion = " (did you mean " + strconv.Quote(near) + "?)"
	}
	return n.errorf("unknown option %q%s: put a hyperparameter under \"hyperparameters:\", and options that vary together in a list of mappings", key, suggestion)
}

// exclude removes the combinations that match an entry of n.
func exclude(all []combination, n *node) ([]combination, error) {
	if !hasOnlyMappings(n.asList()) {
		return nil, n.errorf("exclude: expected a list of mappings, such as [{seed: 1, lr: 0.1}]")
	}

	kept := slices.Clone(all)
	for _, item := range n.asList() {
		patterns, err := expandMapping(item, "")
		if err != nil {
			return nil, err
		}
		label := item.find(labelKey)
		matches := func(c combination) bool {
			hasLabel := label == nil || slices.Contains(c.labels, label.text)
			return hasLabel && slices.ContainsFunc(patterns, c.includes)
		}
		if !slices.ContainsFunc(all, matches) {
			return nil, item.errorf("exclude: this entry matches no run: write its values as in the grid")
		}
		kept = slices.DeleteFunc(kept, matches)
	}

	if len(kept) == 0 {
		return nil, n.errorf("exclude leaves no run")
	}
	return kept, nil
}

// find returns the setting of a key, or nil.
func (c combination) find(key string) *setting {
	if i := slices.IndexFunc(c.settings, func(s setting) bool { return s.key == key }); i >= 0 {
		return &c.settings[i]
	}
	return nil
}

// includes reports whether c has all settings of part.
func (c combination) includes(part combination) bool {
	return !slices.ContainsFunc(part.settings, func(s setting) bool {
		own := c.find(s.key)
		return own == nil || own.value != s.value
	})
}

// describe returns the settings as {KEY: VALUE, ...}.
func (c combination) describe() string {
	var pairs []string
	for _, s := range c.settings {
		pairs = append(pairs, s.key+": "+s.value)
	}
	return "{" + strings.Join(pairs, ", ") + "}"
}
