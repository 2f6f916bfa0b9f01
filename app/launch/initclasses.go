package launch

import (
	"context"
	"fmt"

	"mp/data/imagenet"
	"mp/data/input"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/worker/train"
)

// inspectInit is the stage of Prepare that chooses how the classes of a new job's --init are matched, and gives the
// warnings that evaluating it would give.
func (b *builder) inspectInit(context.Context) error {
	s := &b.Spec
	if b.previous != nil {
		return nil
	}
	if s.Init == "" {
		s.InitBySeed = false // the job file of another run may have it
		return nil
	}

	state, err := checkpoint.Open(s.Init)
	if err != nil {
		return fmt.Errorf("--init: %w", err)
	}
	defer state.Close()
	if guessed, _ := network.GuessArch(state.State); b.Explicit.Model == "" && guessed == s.Model {
		b.host.warn(network.FormatActivationWarning(s.Init, guessed, state.Meta))
	}

	n, err := train.ReadInit(*s, state.State)
	if err != nil {
		return err
	}
	s.InitBySeed = state.HasSeeds()
	s.ClassAliases = true
	s.ClassIndices = true
	b.checkInitInput(n)
	if !s.LinearProbe { // which replaces the head
		b.host.warn(b.formatOrderWarning(n))
	}
	return nil
}

// hasDataset reports whether the job's dataset is on this machine.
func (b *builder) hasDataset() bool { return b.Data.Train != nil || b.listed != nil }

// checkInitInput reports where the job's preprocessing is a guess, or differs from that with which n would be evaluated.
func (b *builder) checkInitInput(n network.Network) {
	in := b.Spec.Input()
	b.host.warn(n.FormatOverrideWarning(in.Mean, in.Std))
	if n.LacksNormalization() && b.Explicit.Mean == "" && n.HasNormalization(in.Mean, in.Std) {
		b.addNote(n.DescribeDefaultNormalization() + "; override with --mean and --std")
	}
	hasUsualInput := in.Size == imagenet.Size && in.Resize == imagenet.Resize
	if n.IsPlainImageNetCheckpoint() && !hasUsualInput && b.Explicit.Scale == "" && !b.hasSmallImages() {
		b.host.warn(fmt.Sprintf("%s records no input size: most ImageNet models need --image-size %d --scale %d", n.Path, imagenet.Size, imagenet.Resize))
	}
}

// hasSmallImages reports whether the dataset is known to be too small for a network's UsualSize.
func (b *builder) hasSmallImages() bool {
	return b.hasDataset() && input.DefaultSize(b.trainImages().DatasetInfo()) < input.MiniPlacesSize
}

// formatOrderWarning returns the network's warning if its outputs will stand for the dataset's classes, and otherwise "".
func (b *builder) formatOrderWarning(n network.Network) string {
	if !b.hasDataset() {
		return ""
	}
	images := b.trainImages()
	if b.lacksLabels() || n.Outputs() != len(images.Classes()) || images.DatasetInfo().MiniPlaces { // MiniPlaces numbers its classes
		return ""
	}
	return n.FormatOrderWarning(images.Classes())
}
