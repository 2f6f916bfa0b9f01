package job

import (
	"slices"

	"github.com/goccy/go-yaml/ast"
)

// The keys that make a job file a grid; see package grid.
const (
	GridKey    = "grid"
	StagesKey  = "stages"
	AttacksKey = "attacks"
)

// IsGridKey reports whether key is GridKey, StagesKey or AttacksKey.
func IsGridKey(key string) bool { return key == GridKey || key == StagesKey || key == AttacksKey }

// CommonOptions is like File, but also accepts a grid, of which it sets the options that all runs share.
func CommonOptions(name string, content []byte) Layer {
	mapping, err := ParseFile(name, content)
	if mapping != nil {
		mapping.Values = slices.DeleteFunc(mapping.Values, func(v *ast.MappingValueNode) bool { return IsGridKey(v.Key.GetToken().Value) })
	}
	return func(s *Spec) error {
		if mapping == nil {
			return err
		}
		return applyFile(s, name, mapping)
	}
}

// OnlyReports reports whether the option decides what a run prints and saves, and not what it computes.
func (o Option) OnlyReports() bool { return o.Group == groupReport }

// FindOption returns the option with the given name.
func FindOption(name string) (o Option, found bool) {
	i, found := optionIndex()[name]
	if !found {
		return o, false
	}
	return Options()[i], true
}
