package stored

import (
	"slices"
	"strings"

	"mp/run/job"
)

// stage is the training within one run directory. Its JSON is part of a parentRecord.
type stage struct {
	Spec    job.Spec `json:"job"`     // without its graphs
	Options Values   `json:"options"` // equal for the seeds of an experiment
	Content Values   `json:"content"` // explains why the hashes in Options differ

	prefix string // of its options in a table, such as "parent."; empty for the run itself
}

// The keys of stage.Content.
const (
	trainContent   = "train"
	valContent     = "val"
	extraContent   = "extra"
	methodTemplate = "method-template" // see hashTemplate
)

func newStage(spec job.Spec) stage {
	s := stage{Options: listOptions(spec), Content: Values{}}
	if spec.TrainingMethod != "" {
		method := readMethodFile(spec)
		s.Options["training-method"] = method.Name
		for name, value := range method.Hyperparameters {
			s.Options[hyperparameterPrefix+name] = shortenFraction(value)
		}
		s.Content[methodTemplate] = method.hashTemplate()
	}

	s.Spec = spec
	s.Spec.Graph = ""
	s.Spec.MethodGraph = ""
	return s
}

// origin is why an option has its value.
type origin int

const (
	originDerived origin = iota // today's default for the other options, or a choice of kernels
	originInput                 // the model, the dataset, the method or an earlier version set it
	originUser
)

// kernelOptions returns the options that change only the speed and the rounding. Jobs do not record who set them.
func kernelOptions() []string {
	return strings.Fields("channels-last layers gpu-layers skip-gpu-check")
}

// usualValues returns the values that need no mention, of other options for which jobs do not record who set them.
func usualValues() Values {
	return Values{"conv": job.ConvLibrary, "recipe": job.RecipeBest, "precision": "fp32"}
}

func (s stage) findOrigin(name string) origin {
	if parameter, ok := strings.CutPrefix(name, hyperparameterPrefix); ok {
		return s.findHyperparameterOrigin(parameter)
	}

	o, isJobOption := job.FindOption(name)
	switch {
	case s.Spec.IsExplicit(name):
		return originUser
	case s.Options[name] == "", slices.Contains(kernelOptions(), name):
		return originDerived
	case isHash(name), s.isSetByModel(name):
		return originInput
	case !isJobOption, name == "data":
		return originUser
	case o.Hidden, s.Spec.IsDerived(o):
		return originDerived
	case s.isUnmarked(o):
		return originInput
	case o.IsZero(s.Spec), s.Options[name] == usualValues()[name]:
		return originDerived
	}
	return originUser
}

func (s stage) findHyperparameterOrigin(parameter string) origin {
	given, _ := job.ParseHyperparameters(s.Spec.Hyperparameters) // validated before training
	_, function := s.Spec.MethodFile()
	isExported := function == "" // which does not record what was given
	switch {
	case s.Options[hyperparameterPrefix+parameter] == "":
		return originDerived
	case given[parameter] != "" || isExported:
		return originUser
	}
	return originInput
}

// isSetByModel reports whether an option only names the weights that came with --model.
func (s stage) isSetByModel(name string) bool {
	if !job.IsExported(s.Spec.Model) {
		return false
	}
	isModelFile := name == "init" && job.IsExported(s.Options["init"])
	return isModelFile || name == "pretrained"
}

// isUnmarked reports whether the job would have marked the option as explicit if the user had set it.
func (s stage) isUnmarked(o job.Option) bool {
	var marked job.Spec
	marked.MarkExplicit(o)
	return marked.IsExplicit(o.Name)
}

// listChosen returns the options that the user set, with the last elements of their paths.
func (s stage) listChosen() Values {
	chosen := Values{}
	for name, value := range s.Options {
		if value != "" && s.findOrigin(name) == originUser {
			chosen[name] = shortenOption(name, value)
		}
	}
	return chosen
}
