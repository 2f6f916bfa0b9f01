package launch

import (
	"cmp"
	"context"

	"mp/attack/method"
	"mp/data"
	"mp/data/layout/reading"
	"mp/model"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker/train"
)

// This file decides whether a job is unsupervised: its method reads no labels, and it has unlabelled images or an encoder.
// Distillation into a classifier of the dataset's classes is not, so that accuracy still selects its checkpoint.

// lacksLabels reports whether the job's images are known to be unlabelled.
func (b *builder) lacksLabels() bool {
	if b.hasDataset() {
		return data.IsUnlabeled(b.trainImages().Classes())
	}
	return b.Spec.Labels == reading.None
}

// mayIgnoreLabels reports whether a new job that names no labels has a method that reads none. It is false if the method
// cannot be traced without the dataset.
func (b *builder) mayIgnoreLabels(ctx context.Context) bool {
	s := b.Spec
	if s.TrainingMethod == "" || s.Labels+s.LabelColumn != "" || b.previous != nil {
		return false
	}
	m, err := train.UnpackMethod(s)
	if s.MethodSource != s.MethodRequest() {
		m, err = b.loadMethod(ctx, method.Sizes{Channels: s.Channels, Features: train.CountFeatures(s)})
	}
	return err == nil && !m.UsesLabels()
}

// readInitialOutputs returns the outputs of the job's initial network, and whether it is an encoder. Without initial
// weights, it gets a placeholder head.
func (b *builder) readInitialOutputs() (o job.Outputs, isEncoder bool, err error) {
	path := cmp.Or(b.Spec.Init, b.Spec.Resume)
	placeholder := job.Outputs{Count: 1, Kind: checkpoint.OutputFeatures}
	if path == "" {
		return placeholder, false, nil
	}
	state, err := checkpoint.Open(path)
	if err != nil {
		return o, false, err
	}
	defer state.Close()

	n, err := train.ReadInit(b.Spec, state.State)
	if err != nil || n.Outputs() == 0 {
		return placeholder, true, err
	}
	return describeOutputs(n), isEncoderNetwork(n), nil
}

func describeOutputs(n network.Network) job.Outputs {
	return job.Outputs{Count: n.Outputs(), Kind: n.Output, Classes: n.Classes}
}

// isEncoderNetwork reports whether n has a placeholder head, or neither a head nor class names.
func isEncoderNetwork(n network.Network) bool {
	lacksHead := model.Head(n.Arch, n.Graph) == "" && n.Classes == nil
	return n.Output == checkpoint.OutputFeatures || lacksHead
}

// chooseOutputs sets Spec.Outputs for the method m, which is nil before it is traced. An existing run keeps its outputs.
// teacher is zero if the job has none.
func (b *builder) chooseOutputs(m *method.Method, teacher network.Network) error {
	s := &b.Spec
	if b.previous != nil || s.Replay != "" {
		return nil
	}
	s.Outputs = ""
	if m != nil && m.UsesLabels() {
		return nil
	}
	outputs, isEncoder, err := b.readInitialOutputs()
	if err != nil {
		return err
	}

	if distills := m != nil && m.UsesTeacherLogits() && teacher.Path != "" && !isEncoderNetwork(teacher); distills {
		outputs = describeOutputs(teacher)
		isEncoder = false
	}
	// Before tracing, assume that a method reads the labels that there are.
	if b.lacksLabels() || isEncoder && m != nil {
		s.Outputs = outputs.String()
	}
	return nil
}

// adoptInitialTeacher makes the initial network the teacher of a recipe that has a training method, unless the user
// has named one.
func (b *builder) adoptInitialTeacher(m *method.Method) (err error) {
	s := &b.Spec
	if s.Teacher != "" || s.Init == "" || !m.UsesTeacher() || !job.FindRecipe(s.Recipe).HasMethod() {
		return nil
	}
	s.Teacher, err = locateTeacher(s.Init)
	s.IsOwnTeacher = true
	return err
}
