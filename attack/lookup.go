package attack

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

// Names returns the names that New accepts.
func Names() []string {
	var names []string
	for _, def := range table() {
		names = append(names, def.name)
	}
	return names
}

// Descriptions returns a one-line description of each attack, in the order of Names.
func Descriptions() []string {
	var lines []string
	for _, def := range table() {
		lines = append(lines, def.description)
	}
	return lines
}

func lookup(name string) (definition, error) {
	if name == Custom {
		return customDefinition(), nil
	}
	for _, def := range table() {
		if def.name == name {
			return def, nil
		}
	}
	return definition{}, fmt.Errorf("%w: unknown attack %q: choose one of %s", ErrConfig, name, strings.Join(Names(), ", "))
}

// propertiesOf returns the properties of an attack or of a kind of UniversalPerturbation. For any other name, all are unstated.
func propertiesOf(name string) properties {
	switch name {
	case Universal:
		return universalProperties(withinEps)
	case Patch:
		return universalProperties(withinArea)
	}
	def, _ := lookup(name) // New reports an unknown name
	return def.properties
}

// Defaults returns the named attack's published options. The l-infinity radius is 8/255.
func Defaults(name string) (Options, error) {
	def, err := lookup(name)
	return def.defaults, err
}

// SupportsNorm reports whether the named attack can run in a norm.
func SupportsNorm(name string, norm Norm) bool {
	def, _ := lookup(name) // New reports an unknown name
	return slices.Contains(def.norms, norm)
}

// New validates o and returns the named attack.
func New(name string, o Options) (Attack, error) {
	def, err := lookup(name)
	if err != nil {
		return nil, err
	}
	if err := def.validate(o); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return def.build(o), nil
}

// validate returns an error for options that the attack does not support.
func (def definition) validate(o Options) error {
	positive := func(v float64) bool { return v > 0 && !math.IsInf(v, 0) }
	switch {
	case !positive(o.Eps):
		return fmt.Errorf("%w: eps %g: want a positive number such as 8/255", ErrConfig, o.Eps)
	case o.Steps < 1:
		return fmt.Errorf("%w: %d steps: want at least 1", ErrConfig, o.Steps)
	case o.StepSize < 0 || math.IsInf(o.StepSize, 0) || math.IsNaN(o.StepSize):
		return fmt.Errorf("%w: step size %g: want a positive number, or 0 for 2.5 eps / steps", ErrConfig, o.StepSize)
	case o.Restarts < 0 || o.EOT < 0 || o.Classes < 0:
		return fmt.Errorf("%w: %d restarts, %d averaged gradients, %d classes: none may be negative",
			ErrConfig, o.Restarts, o.EOT, o.Classes)
	case !slices.Contains(def.norms, o.Norm):
		return fmt.Errorf("%w: norm %s is not supported", ErrConfig, o.Norm)
	case !slices.Contains(def.goals, o.Goal):
		return fmt.Errorf("%w: goal %s is not supported: the attack cannot be targeted", ErrConfig, o.Goal)
	case o.Loss == KL && o.Goal != Untargeted:
		return fmt.Errorf("%w: loss kl cannot be targeted", ErrConfig)
	}
	return nil
}
