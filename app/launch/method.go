package launch

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"strings"

	"mp/attack/method"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/model"
	"mp/model/hub"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/worker/train"
)

// locateMethodFiles makes the paths of the training method and the teacher absolute, and fails early if a file that will
// be read is missing. It replaces a teacher's run or hub name by its checkpoint.
func (r resolver) locateMethodFiles(ctx context.Context, s *job.Spec) (err error) {
	if s.TrainingMethod == "" {
		return nil
	}
	if path, _ := s.MethodFile(); path != "" && s.MethodSource != s.MethodRequest() {
		if !fspath.Exists(path) {
			return fmt.Errorf("%w: --training-method %s: no such file: expected FILE.py:NAME, or a file from mp_trainer.export_method", job.ErrConfig, path)
		}
		if s.TrainingMethod, err = filepath.Abs(s.TrainingMethod); err != nil {
			return err
		}
	}

	if s.Teacher == "" {
		return nil
	}
	if s.TeacherSHA256 == "" && hub.IsModel(s.Teacher) && r.host.FetchModel != nil {
		m, err := r.host.FetchModel(ctx, s.Teacher, 0)
		if err != nil {
			return fmt.Errorf("--teacher: %w", err)
		}
		s.Teacher = m.Path
	}

	if !fspath.Exists(s.Teacher) {
		return fmt.Errorf("%w: --teacher %s: no such run or checkpoint; if it has moved, pass --teacher again", job.ErrConfig, s.Teacher)
	}
	s.Teacher, err = locateTeacher(s.Teacher)
	return err
}

// locateTeacher returns the absolute path of a checkpoint, or of a run's best one.
func locateTeacher(path string) (string, error) {
	selected, err := checkpoint.Select(path, "", checkpoint.WeightsBest)
	if err != nil {
		return "", fmt.Errorf("--teacher: %w", err)
	}
	return filepath.Abs(selected.Path)
}

// resolveMethod is the stage of Prepare that embeds the training method in the job, identifies the teacher by its hash,
// and checks both against the options and the dataset.
func (b *builder) resolveMethod(ctx context.Context) error {
	s := &b.Spec
	s.Objective = ""
	if s.TrainingMethod == "" {
		return nil
	}

	var classes []string // nil if the dataset is not on this machine
	sized := *s
	if b.hasDataset() {
		classes = b.trainImages().Classes()
		sized = s.ForData(b.trainImages().DatasetInfo())
	}
	imageSizes, _ := job.ParseSizes(sized.ImageSize) // nil for auto
	sizes := method.Sizes{Channels: sized.Channels, ImageSize: imageSizes.Only(), Features: train.CountFeatures(sized)}
	teacher, err := b.traceMethod(ctx, len(classes), &sizes)
	if err != nil {
		return err
	}

	sized.MethodOptions = s.MethodOptions
	sized.DropDefaults("label-smoothing", "mixup", "cutmix") // only explicit values conflict with a method
	m, err := train.ReadMethod(sized, classes)
	if err == nil {
		err = m.CheckSizes(sizes)
	}
	if err != nil {
		return err
	}

	s.Objective = describeObjective(*s, m)
	b.fitRecipeToMethod(m)
	if s.IsUnsupervised() {
		s.DropLabelDefaults()
		if err := s.Validate(); err != nil {
			return err
		}
	}
	if len(m.Hyperparameters) > 0 {
		b.addNote(plain.Escape(fmt.Sprintf("hyperparameters of %s: %s", m.Name, m.FormatHyperparameters())))
	}
	if err := b.identifyTeacher(teacher, m, classes); err != nil {
		return err
	}
	return b.checkAutoResumedMethod()
}

// traceMethod embeds the method unless the job has it, and completes sizes. It returns the teacher, which may be zero.
func (b *builder) traceMethod(ctx context.Context, classes int, sizes *method.Sizes) (teacher network.Network, err error) {
	s := &b.Spec
	// measure sets the sizes that depend on what m reads. m is nil if that is not known yet.
	measure := func(m *method.Method) (err error) {
		if m != nil {
			if err := b.adoptInitialTeacher(m); err != nil {
				return err
			}
		}
		if s.Teacher != "" && teacher.Path == "" {
			if teacher, err = network.Read(network.File{Path: s.Teacher}); err != nil {
				return fmt.Errorf("--teacher: %w", err)
			}
			sizes.TeacherFeatures = model.FeatureCount(teacher.Arch, teacher.Graph)
		}
		err = b.chooseOutputs(m, teacher)
		sizes.Classes = train.CountMethodOutputs(*s, classes, sizes.Features)
		return err
	}

	if s.MethodSource == s.MethodRequest() {
		m, err := train.UnpackMethod(*s)
		if err == nil {
			err = measure(m)
		}
		return teacher, err
	}

	if err := measure(nil); err != nil {
		return teacher, err
	}
	m, err := b.loadMethod(ctx, *sizes)
	if err == nil {
		err = measure(m)
	}
	if err == nil && m.Classes != 0 && m.Classes != sizes.Classes {
		m, err = b.loadMethod(ctx, *sizes)
	}
	if err != nil {
		return teacher, err
	}

	for _, text := range m.Warnings {
		b.host.warn(plain.Escape(text))
	}
	b.dropUnknownHyperparameters(m)
	return teacher, train.EmbedMethod(s, m)
}

// fitRecipeToMethod drops the defaults that cannot reach m, and reports how the job then differs from its recipe.
func (b *builder) fitRecipeToMethod(m *method.Method) {
	s := &b.Spec
	name := plain.Escape(m.Name)
	if replaced := s.ListReplacedByMethod(); replaced != nil && b.previous == nil {
		b.addNote(fmt.Sprintf("note: the training method %s replaces these settings of recipe %s: %s", name, s.Recipe, strings.Join(replaced, ", ")))
	}

	var dropped []string
	var reason string
	switch {
	case !m.UsesTargets():
		dropped = s.DropDefaults("label-smoothing", "mixup", "cutmix")
		reason = "never reads s.targets"
	case m.Views > 1:
		dropped = s.DropDefaults("mixup", "cutmix")
		reason = "has several views"
	}
	if dropped == nil {
		return
	}

	text := fmt.Sprintf("the training method %s %s, so it trains without the recipe's %s", name, reason, strings.Join(dropped, ", "))
	if wasRequested := b.Explicit.Recipe != "" || b.Explicit.Augment == job.AugmentStrong; wasRequested {
		b.host.warn(text)
	} else {
		b.addNote("note: " + text)
	}
}

// loadMethod traces or reads the training method.
func (b *builder) loadMethod(ctx context.Context, sizes method.Sizes) (*method.Method, error) {
	s := &b.Spec
	path, function := s.MethodFile()
	set := b.Request.Flags.Set
	isRequested := set["training-method"] || set["hyperparameters"] || len(b.Request.JobFiles) > 0
	if path != "" && function != "" && !isRequested {
		// Resuming or verifying someone else's run must not execute the code that it names.
		return nil, fmt.Errorf("%w: the run's job does not match its stored training method: to trace %s again, pass it as --training-method", job.ErrConfig, s.TrainingMethod)
	}

	inherited, err := b.listInheritedHyperparameters()
	if err != nil {
		return nil, err
	}
	hyperparameters, _ := job.ParseHyperparameters(s.Hyperparameters) // The job has been validated.
	m, err := method.Source{Path: path, Function: function, Hyperparameters: hyperparameters, Optional: inherited, Sizes: sizes}.Load(ctx, b.host.RunPython)
	if err != nil {
		return nil, fmt.Errorf("--training-method: %w", err)
	}
	if function == "" && s.Hyperparameters != "" {
		return nil, fmt.Errorf("%w: --hyperparameters: those of %s were fixed when it was exported (%s): "+
			"pass --training-method FILE.py:NAME, or export it with other values", job.ErrConfig, path, plain.Escape(cmp.Or(m.FormatHyperparameters(), "none")))
	}
	return m, nil
}

// identifyTeacher checks n, the job's teacher if it has one, and records its hash.
func (b *builder) identifyTeacher(n network.Network, m *method.Method, classes []string) error {
	s := &b.Spec
	if s.Teacher == "" {
		return nil
	}
	digest := train.TeacherDigest(n)
	if s.TeacherSHA256 != "" && s.TeacherSHA256 != digest {
		return fmt.Errorf("%w: %s is not the teacher that the job was started with: restore that file, or pass --teacher to use another", job.ErrConfig, s.Teacher)
	}

	wasUsedBefore := b.previous != nil && b.previous.spec.TeacherSHA256 == digest
	isNewTeacher := s.TeacherSHA256 == "" && !wasUsedBefore
	if isNewTeacher {
		s.IsOwnTeacher = s.IsOwnTeacher && !b.Request.Flags.Set["teacher"]
		s.TeacherSize = 0
		if n.UsualSize() != 0 && !b.hasSmallImages() {
			s.TeacherSize = n.UsualSize()
			b.addNote(fmt.Sprintf("--teacher: %s records no input size: using the usual %d px; `mp export` records another", n.Path, s.TeacherSize))
		}
	}
	s.TeacherSHA256 = digest

	if m.UsesTeacherLogits() {
		b.host.warn(b.formatOrderWarning(n))
	}
	n, err := train.AdaptTeacher(b.numberClasses(n), train.TeacherUseOf(m, *s, classes))
	if err != nil {
		return err
	}
	for _, text := range n.Warnings {
		b.host.warn("--teacher: " + text)
	}
	return nil
}

// checkAutoResumedMethod fails if --resume auto has found a run by the names of its method and teacher, but their content differs.
func (b *builder) checkAutoResumedMethod() error {
	if b.previous == nil || b.Request.Flags.Values.Resume != resumeAuto {
		return nil
	}
	if old := b.previous.spec; old.MethodSHA256 == b.Spec.MethodSHA256 && old.TeacherSHA256 == b.Spec.TeacherSHA256 {
		return nil
	}
	return fmt.Errorf("%w: --resume auto: the training method or the teacher has changed since %s was started: "+
		"remove --resume to start a new run, or pass --resume %[2]s to continue that one", job.ErrConfig, b.previous.dir)
}

// numberClasses is train.NumberClasses, if the job's dataset is on this machine.
func (b *builder) numberClasses(n network.Network) network.Network {
	if !b.hasDataset() {
		return n
	}
	return train.NumberClasses(n, b.trainImages())
}
