package train

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"

	"mp/data/input"
	"mp/internal/checkpoint"
	"mp/internal/job"
	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/worker/train/method"
)

// teacher is the frozen network of --teacher, with its outputs in the order of the dataset's classes.
type teacher struct {
	network.Network
	input input.Spec
}

// TeacherDigest returns the SHA-256 of everything that determines a teacher's logits.
func TeacherDigest(n network.Network) string {
	architecture := n.Arch
	if n.Graph != nil {
		architecture = n.Graph.Text
	}
	text := fmt.Appendf(nil, "%s %q %q %v %v %d", n.Digest(), architecture, n.Classes, n.Input.Mean, n.Input.Std, n.Input.Size)
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

// CheckTeacher fails if a network cannot teach a job on a dataset with these classes. nil means that they are unknown.
// It returns warnings about what it had to assume.
func CheckTeacher(n network.Network, spec job.Spec, classes []string) (warnings []string, err error) {
	t, err := adaptTeacher(n, spec, classes)
	if err != nil {
		return nil, err
	}
	if n.LacksNormalisation() {
		t.Warnings = append(t.Warnings, n.DescribeDefaultNormalisation())
	}
	if !n.HasClasses() {
		t.Warnings = append(t.Warnings, n.DescribeMissingClasses())
	}
	if t.Outputs() < n.Outputs() {
		t.Warnings = append(t.Warnings, fmt.Sprintf("using only the %d of its %d logits that belong to the dataset's classes", t.Outputs(), n.Outputs()))
	}
	return t.Warnings, nil
}

func adaptTeacher(n network.Network, spec job.Spec, classes []string) (*teacher, error) {
	fail := func(format string, args ...any) (*teacher, error) {
		return nil, fmt.Errorf("%w: --teacher %s: %s", job.ErrConfig, spec.Teacher, fmt.Sprintf(format, args...))
	}
	n, err := n.ForSoftmax(classes)
	if err != nil {
		return nil, fmt.Errorf("--teacher: %w", err)
	}
	n, classes = n.MatchClasses(classes)
	hasMoreClasses := classes != nil && len(n.Classes) > len(classes)
	switch {
	case n.Output == checkpoint.OutputFeatures:
		return fail("%s: fine-tune it on this dataset", n.DescribeMissingClasses())
	case network.CheckNormalisation(n.Path, n.Arch, n.Input) != nil:
		return fail("it records no normalization: add the authors' with `mp export FILE teacher.safetensors --mean M --std S`")
	case n.Graph.Channels() != spec.Channels:
		return fail("it takes %d channels, and the job has %d", n.Graph.Channels(), spec.Channels)
	case classes != nil && n.Outputs() != len(classes) && !hasMoreClasses:
		return fail("it has %d classes, and the dataset has %d: train or fine-tune it on this dataset", n.Outputs(), len(classes))
	}
	reordered, err := n.Reorder(classes, nil)
	if err == nil && hasMoreClasses {
		reordered, err = reordered.KeepOutputs(len(classes))
	}
	if err != nil {
		return nil, fmt.Errorf("--teacher %s: %w", spec.Teacher, err)
	}
	n.Input.Channels, n.Input.Size = spec.Channels, cmp.Or(n.Input.Size, spec.TeacherSize)
	return &teacher{reordered, n.Input.WithDefaults(input.Default(0))}, nil
}

// readTeacher reads the job's teacher and checks its hash. It returns nil if the job has none.
func readTeacher(ctx context.Context, env *Env, j *Job) (_ *teacher, err error) {
	path := j.Spec.Teacher
	if path == "" {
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
	return adaptTeacher(n, j.Spec, j.Data.Train.Classes())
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
	net := method.Network{Model: m, Mean: t.input.Mean, Std: t.input.Std, Size: t.FixedSize()}
	if net.Size == 0 && t.input.Size != j.Input.Size {
		net.Size = t.input.Size
	}
	return net, nil
}
