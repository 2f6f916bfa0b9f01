package train

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	"mp/attack/method"
	"mp/data/input"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// teacher is the frozen network of --teacher, after AdaptTeacher.
type teacher struct{ network.Network }

// TeacherDigest returns the SHA-256 of everything that determines a teacher's logits.
func TeacherDigest(n network.Network) string {
	architecture := n.Arch
	if n.Graph != nil {
		architecture = n.Graph.Text
	}
	text := fmt.Appendf(nil, "%s %q %q %v %v %d", n.Digest(), architecture, n.Classes, n.Input.Mean, n.Input.Std, n.Input.Size)
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// TeacherUse is what a training method or an attack needs of its teacher.
type TeacherUse struct {
	Classes  []string // of the dataset; nil if they are unknown
	Channels int
	Size     int  // for a teacher whose file records none
	Logits   bool // false: only the features are read, so the classes do not matter
	Outputs  int  // if not 0, only the width of its output matters, which must be this
}

// TeacherUseOf returns what the method m of a job needs of its teacher.
func TeacherUseOf(m *method.Method, spec job.Spec, classes []string) TeacherUse {
	use := TeacherUse{Classes: classes, Channels: spec.Channels, Size: spec.TeacherSize, Logits: m.UsesTeacherLogits()}
	if use.Logits && spec.IsUnsupervised() {
		use.Logits = false
		use.Outputs = CountMethodOutputs(spec, 0, CountFeatures(spec))
	}
	return use
}

// AdaptTeacher returns n with its outputs in the order of the classes, defaults in its Input, and Warnings about what it
// had to assume. It fails if n does not suit the use.
func AdaptTeacher(n network.Network, use TeacherUse) (t network.Network, err error) {
	t = n
	outputs := n.Outputs()
	if n.Output == checkpoint.OutputFeatures {
		outputs = model.FeatureCount(n.Arch, n.Graph)
	}
	switch {
	case network.CheckNormalization(n.Path, n.Arch, n.Input) != nil:
		err = fmt.Errorf("%w: it records no normalization: add the authors' with `mp export FILE teacher.safetensors --mean M --std S`", job.ErrConfig)
	case n.Graph.Channels() != use.Channels:
		err = fmt.Errorf("%w: it takes %d channels, and the job has %d", job.ErrConfig, n.Graph.Channels(), use.Channels)
	case use.Outputs != 0 && use.Outputs != outputs:
		err = fmt.Errorf("%w: it has %d outputs, and the network has %d: read only its s.features", job.ErrConfig, outputs, use.Outputs)
	case use.Logits:
		t, err = matchTeacherClasses(n, use.Classes)
	}
	if err != nil {
		return t, fmt.Errorf("--teacher %s: %w", n.Path, err)
	}
	if n.LacksNormalization() {
		t.Warnings = append(t.Warnings, n.DescribeDefaultNormalization())
	}
	if !n.HasClasses() && use.Logits {
		t.Warnings = append(t.Warnings, n.DescribeMissingClasses())
	}
	if t.Outputs() < n.Outputs() {
		t.Warnings = append(t.Warnings, fmt.Sprintf("using only the %d of its %d logits that belong to the dataset's classes", t.Outputs(), n.Outputs()))
	}
	t.Input.Channels = use.Channels
	t.Input.Size = cmp.Or(t.Input.Size, use.Size)
	t.Input = t.Input.WithDefaults(input.Default(0))
	return t, nil
}

// matchTeacherClasses returns n with one output for each of the classes, in their order.
func matchTeacherClasses(n network.Network, classes []string) (network.Network, error) {
	n, err := n.ForSoftmax(classes)
	if err != nil {
		return n, err
	}
	n, classes = n.MatchClasses(classes)
	hasMoreClasses := classes != nil && len(n.Classes) > len(classes)
	switch {
	case n.Output == checkpoint.OutputFeatures:
		return n, fmt.Errorf("%w: %s: fine-tune it on this dataset, or read only its s.features", job.ErrConfig, n.DescribeMissingClasses())
	case classes != nil && n.Outputs() != len(classes) && !hasMoreClasses:
		return n, fmt.Errorf("%w: it has %d classes, and the dataset has %d: train or fine-tune it on this dataset", job.ErrConfig, n.Outputs(), len(classes))
	}
	if n, err = n.Reorder(classes, nil); err == nil && hasMoreClasses {
		return n.KeepOutputs(len(classes))
	}
	return n, err
}

// readTeacher reads the job's teacher and checks its hash. It returns nil if the job has none.
func readTeacher(ctx context.Context, env *Env, j *Job) (_ *teacher, err error) {
	path := j.Spec.Teacher
	if path == "" || j.method == nil {
		return nil, nil
	}
	if env.LocalPath != nil {
		if path, err = env.LocalPath(ctx, path); err != nil {
			return nil, err
		}
	}
	n, err := network.Read(network.File{Path: path})
	if err != nil {
		return nil, fmt.Errorf("--teacher: %w", err)
	}
	if digest := TeacherDigest(n); digest != j.Spec.TeacherSHA256 {
		return nil, fmt.Errorf("%w: --teacher %s has SHA-256 %.12s, but the job was started with %.12s: restore that file",
			job.ErrConfig, j.Spec.Teacher, digest, j.Spec.TeacherSHA256)
	}
	n = NumberClasses(n, j.Data.Train)
	n, err = AdaptTeacher(n, TeacherUseOf(j.method, j.Spec, j.Data.Train.Classes()))
	return &teacher{n}, err
}

// build creates the teacher's model, which the caller must free. A teacher for the job's image size gets the training
// images as they are, also under a schedule of sizes. For any other they are resized.
func (t *teacher) build(s *ops.Scope, st *State) (method.Network, error) {
	j := st.Job
	o := model.Options{ChannelsLast: j.Spec.ChannelsLast, Kernels: network.SelectKernels(j.Spec, network.ForTeacher)}
	if st.env.Float64 {
		o.DType = ops.Float64
	}
	m, err := t.Build(s, o)
	if err != nil {
		return method.Network{}, fmt.Errorf("--teacher %s: %w", j.Spec.Teacher, err)
	}
	m.FreezeWeights()
	net := method.Network{Model: m, Mean: t.Input.Mean, Std: t.Input.Std, Size: t.FixedSize(), IsEncoder: t.Output == checkpoint.OutputFeatures}
	if j.Spec.IsOwnTeacher {
		net.Mean = j.Input.Mean
		net.Std = j.Input.Std
	} else if net.Size == 0 && t.Input.Size != j.Input.Size {
		net.Size = t.Input.Size
	}
	return net, nil
}
