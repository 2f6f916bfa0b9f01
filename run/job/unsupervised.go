package job

import (
	"encoding/json"
	"strings"
)

// MethodFARE is the --training-method that mp_trainer includes.
const MethodFARE = "fare"

// Outputs describes the outputs of a network in an unsupervised job. They are unrelated to the dataset's classes.
type Outputs struct {
	Count   int      `json:"count"`
	Kind    string   `json:"kind,omitempty"`    // see checkpoint.Images.Output
	Classes []string `json:"classes,omitempty"` // nil if they have no names
}

// String returns o as the value of Spec.Outputs.
func (o Outputs) String() string {
	text, _ := json.Marshal(o) // It has only numbers and strings.
	return string(text)
}

// IsUnsupervised reports whether the job ignores the dataset's labels and classes. The loss of its training method then
// replaces the accuracy.
func (o MethodOptions) IsUnsupervised() bool { return o.Outputs != "" }

// ParseOutputs returns the outputs of an unsupervised job's network, and zero for any other job.
func (o MethodOptions) ParseOutputs() (outputs Outputs) {
	_ = json.Unmarshal([]byte(o.Outputs), &outputs) // A model without outputs cannot be built.
	return outputs
}

// DropLabelDefaults removes the defaults that need labels from an unsupervised job.
func (s *Spec) DropLabelDefaults() {
	s.DropDefaults("adv-watch-images", "adv-eps", "adv-norm", "held-out-ids")
	s.Pictures = false // They show predictions.
}

// checkUnsupervised reports the options that need labels.
func (s Spec) checkUnsupervised(report func(string, ...any)) {
	var flags []string
	for _, o := range Options() {
		switch o.Name {
		case "adv-watch-images", "best-metric", "linear-probe":
			if !o.IsZero(s) {
				flags = append(flags, "--"+o.Name)
			}
		}
	}
	if flags != nil {
		report("the training method reads no labels, and its loss selects the best checkpoint: remove %s", strings.Join(flags, ", "))
	}
}
