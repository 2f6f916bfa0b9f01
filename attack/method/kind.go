package method

import (
	"fmt"
	"slices"

	"mp/attack"
)

// Kind is the purpose of a function.
type Kind string

// The kinds of functions.
const (
	Training Kind = ""       // returns the losses that training minimizes
	Loss     Kind = "loss"   // returns the losses that a built-in attack maximizes
	Attack   Kind = "attack" // returns adversarial images
)

// describe names the kind, and the flag that takes it.
func (k Kind) describe() string {
	switch k {
	case Training:
		return "a training method (--training-method)"
	case Loss:
		return "the loss of an attack (--loss)"
	case Attack:
		return "an attack (--attack)"
	}
	return fmt.Sprintf("a function of the unknown kind %q", string(k))
}

// errInvalid returns the error that those about a function of this kind wrap.
func (k Kind) errInvalid() error {
	if k == Training {
		return ErrInvalid
	}
	return attack.ErrConfig
}

// lastOp returns the operation of a function's last value.
func (k Kind) lastOp() string {
	if k == Training {
		return opResult
	}
	return opOutput
}

// allows reports whether a function of this kind may have an operation.
func (k Kind) allows(op string) bool {
	switch op {
	case opProgress, opStep, opEpoch, opEMA, opAscend, opTable, opMeanByClass, opRows, opStore, opLog, opResult:
		return k == Training
	case opEps, opTargetClass, opOutput:
		return k != Training
	case opAdversarial:
		return k == Loss
	}
	return true
}

// Sizes are the properties of the data and the networks that tracing fixes. A zero field is unknown or, in a Method,
// does not affect its operations.
type Sizes struct {
	Classes         int    `json:"classes,omitempty"`
	Channels        int    `json:"channels,omitempty"`
	ImageSize       int    `json:"image_size,omitempty"`
	Features        int    `json:"features,omitempty"` // inputs of the network's head
	TeacherFeatures int    `json:"teacher_features,omitempty"`
	Norm            string `json:"norm,omitempty"` // of an attack
}

// CheckSizes fails if m was traced for other sizes, or reads features that a network lacks. A number of features of 0
// means that there are none.
func (m *Method) CheckSizes(actual Sizes) error {
	netLacksHead := m.readsFeaturesOf(opNet, opEMA) && actual.Features == 0
	teacherLacksHead := m.readsFeaturesOf(opTeacher) && actual.TeacherFeatures == 0
	if netLacksHead || teacherLacksHead {
		return fmt.Errorf("%w: %s reads the features of a network that has no head: it must end with a linear layer or convolution", m.errInvalid(), m.Name)
	}

	for _, size := range []struct {
		name           string
		traced, actual any
	}{
		{"classes", m.Classes, actual.Classes}, {"channels", m.Channels, actual.Channels}, {"image_size", m.ImageSize, actual.ImageSize},
		{"features", m.Features, actual.Features}, {"teacher_features", m.TeacherFeatures, actual.TeacherFeatures}, {"norm", m.Norm, actual.Norm},
	} {
		unset := []any{0, ""}
		if size.traced != size.actual && !slices.Contains(unset, size.traced) && !slices.Contains(unset, size.actual) {
			return fmt.Errorf("%w: %s was traced for %s=%v: pass it as FILE.py:NAME, or export it with %[3]s=%[5]v",
				m.errInvalid(), m.Name, size.name, size.traced, size.actual)
		}
	}
	return nil
}
