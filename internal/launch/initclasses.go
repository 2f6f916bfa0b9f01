package launch

import (
	"context"
	"fmt"
	"slices"

	"mp/data/imagenet"
	"mp/internal/checkpoint"
	"mp/model/network"
)

// inspectInit is the stage of Prepare that warns if the architecture of a new job's --init is a guess,
// and sets ClassAliases. It does so only where aliases can matter, so that earlier versions can
// still read other jobs.
func (b *builder) inspectInit(context.Context) error {
	s := &b.Spec
	if s.Init == "" || b.previous != nil {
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
	saved := state.Meta.Images.Classes
	outputs := len(saved)
	mayBeImageNetHead := func(t checkpoint.Tensor) bool { return len(t.Shape) > 1 && t.Shape[0] == imagenet.Classes }
	if saved == nil && slices.ContainsFunc(state.Model, mayBeImageNetHead) {
		outputs = imagenet.Classes
	}
	datasets := [][]string{imagenet.IDs()[:2], imagenet.Names()} // examples of what the workers may have
	if b.Data.Train != nil || b.listed != nil {
		datasets = [][]string{b.trainImages().Classes()}
	}
	s.ClassAliases = slices.ContainsFunc(datasets, func(classes []string) bool {
		names, _ := imagenet.Respell(saved, outputs, classes)
		return !slices.Equal(names, saved)
	})
	return nil
}
