package grid

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Keys of a stage, besides labelKey and the options.
const (
	resumeKey    = "resume"
	initKey      = "init"
	teacherKey   = "teacher"
	fromEpochKey = "from-epoch"
)

// stage is an item of job.StagesKey. A grid without that key has one, which has no name.
type stage struct {
	name         string
	node         *node
	combinations []combination
}

// parseStages reads the value of job.StagesKey, which may be nil.
func parseStages(n *node) ([]stage, error) {
	if n == nil {
		return []stage{{combinations: []combination{{}}}}, nil
	}
	if n.kind != listNode || !hasOnlyMappings(n.items) {
		return nil, n.errorf("stages: expected a list, such as [{name: first}, {name: tuned, epochs: 30, lr: 0.01}]")
	}

	var stages []stage
	for i, item := range n.items {
		s := stage{name: fmt.Sprint("stage", i+1), node: item}
		if label := item.find(labelKey); label != nil {
			s.name = label.text
		}
		if s.name == "" || hasStage(stages, s.name) {
			return nil, item.errorf("stages: each stage needs a name of its own")
		}
		var err error
		if s.combinations, err = expandMapping(item.without(labelKey), ""); err != nil {
			return nil, err
		}
		stages = append(stages, s)
	}
	return stages, nil
}

func hasStage(stages []stage, name string) bool {
	return slices.ContainsFunc(stages, func(s stage) bool { return s.name != "" && s.name == name })
}

// expandStages returns the cells of all stages, each after its parent. axes are the combinations of job.GridKey.
func expandStages(axes []combination, stages []stage) (cells []*cell, err error) {
	for i, s := range stages {
		for _, own := range s.combinations {
			own, parentStage, err := linkStage(own, stages, i)
			if err != nil {
				return nil, err
			}

			var added []*cell
			if i == 0 {
				added, err = s.newFirstCells(own, axes)
			} else {
				added, err = s.newChildren(own, listCellsOf(parentStage, cells))
			}
			if err != nil {
				return nil, err
			}
			cells = append(cells, added...)
			if len(cells) > maxRuns {
				return nil, newLimitError(s.node)
			}
		}
	}
	return cells, nil
}

func listCellsOf(stage string, cells []*cell) []*cell {
	return slices.DeleteFunc(slices.Clone(cells), func(c *cell) bool { return c.stage != stage })
}

// linkStage marks the settings of a combination of stages[index] that name an earlier stage, and returns that stage.
// Without such a setting, it adds one that resumes the previous stage.
func linkStage(own combination, stages []stage, index int) (linked combination, parent string, err error) {
	own.settings = slices.Clone(own.settings)
	for i, s := range own.settings {
		if !takesRun(s.key) || !hasStage(stages, s.value) {
			continue
		}
		if !hasStage(stages[:index], s.value) {
			return own, "", s.node.errorf("%s: %s is not an earlier stage", s.key, s.value)
		}
		if parent != "" && parent != s.value {
			return own, "", s.node.errorf("%s: a run can use only one earlier stage, and this one uses %s", s.key, parent)
		}
		own.settings[i].namesStage = true
		parent = s.value
	}
	if index == 0 || parent != "" {
		return own, parent, nil
	}

	parent = stages[index-1].name
	for _, key := range []string{resumeKey, initKey} {
		if s := own.find(key); s != nil {
			return own, "", s.node.errorf("%s %q: expected the name of an earlier stage, such as %s", key, s.value, parent)
		}
	}
	own.settings = append(own.settings, setting{key: resumeKey, value: parent, node: stages[index].node, namesStage: true})
	return own, parent, nil
}

func takesRun(key string) bool { return key == resumeKey || key == initKey || key == teacherKey }

func (s stage) newFirstCells(own combination, axes []combination) (cells []*cell, err error) {
	product, err := multiply(axes, []combination{own})
	if err != nil {
		return nil, err
	}
	for i, values := range product {
		c := &cell{combination: values, stage: s.name, axes: axes[i], own: values}
		if err := c.parseFromEpoch(); err != nil {
			return nil, err
		}
		cells = append(cells, c)
	}
	return cells, nil
}

func (s stage) newChildren(own combination, parents []*cell) (cells []*cell, err error) {
	for _, parent := range parents {
		c := &cell{stage: s.name, parent: parent, axes: parent.axes, own: own}
		if err := c.parseFromEpoch(); err != nil {
			return nil, err
		}
		if err := c.inheritSettings(); err != nil {
			return nil, err
		}
		c.labels = slices.Concat(parent.labels, own.labels)
		parent.children = append(parent.children, c)
		cells = append(cells, c)
	}
	return cells, nil
}

// inheritSettings gives a resumed run the settings of its parent, and any other those of the grid and the parent's seed.
func (c *cell) inheritSettings() error {
	if seed := c.own.find("seed"); seed != nil && c.parent.find("seed") != nil {
		return seed.node.errorf("seed: a stage has the seeds of the stage that it continues: remove it")
	}
	if init := c.own.find(initKey); init != nil && c.own.find(resumeKey) != nil {
		return init.node.errorf("init cannot be used with resume: remove one of them")
	}

	inherited := c.axes.settings
	if c.resumesParent() {
		inherited = c.parent.settings
	} else if seed := c.parent.find("seed"); seed != nil && c.axes.find("seed") == nil {
		inherited = append(slices.Clone(inherited), *seed)
	}
	startsFromParent := c.resumesParent() || c.own.namesStage(initKey)
	for _, s := range inherited {
		selectsStart := s.key == resumeKey || s.key == initKey || s.key == fromEpochKey
		isReplacedStart := startsFromParent && selectsStart
		if c.own.find(s.key) == nil && !isReplacedStart {
			c.settings = append(c.settings, s)
		}
	}
	c.settings = append(c.settings, c.own.settings...)
	return nil
}

func (c *cell) parseFromEpoch() (err error) {
	s := c.own.find(fromEpochKey)
	if s == nil {
		return nil
	}
	if !c.resumesParent() {
		return s.node.errorf("%s applies only to a stage that resumes an earlier one", s.key)
	}
	if c.fromEpoch, err = strconv.Atoi(s.value); err != nil || c.fromEpoch < 1 {
		return s.node.errorf("%s %q: expected the number of completed epochs, at least 1", s.key, s.value)
	}
	return nil
}

// resumesParent reports whether c continues with the options and the optimizer state of its parent.
func (c *cell) resumesParent() bool { return c.own.namesStage(resumeKey) }

// namesStage reports whether the value of key is an earlier stage.
func (c combination) namesStage(key string) bool {
	s := c.find(key)
	return s != nil && s.namesStage
}

func (c combination) hasHyperparameters() bool {
	return slices.ContainsFunc(c.settings, func(s setting) bool { return strings.HasPrefix(s.key, hyperparameterPrefix) })
}
