package eval

import (
	"context"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/run/job"
)

// This file repeats the reading of a run whose dataset the rules do not read as it did.

// openAsRun opens the session's dataset with the flags and conventions of a job. If that fails for the run's own dataset, it
// uses the run's description. A run of an earlier release has none, so its reading is recovered from its training images.
func (s *Session) openAsRun(ctx context.Context, spec job.Spec, explicit reading.Choices) (*layout.Root, error) {
	dir := s.dataset.dir
	root, err := s.openWithJobChoices(ctx, spec, explicit)
	isUnclear := layout.NeedsChoices(err)
	mayDiffer := err == nil && spec.DatasetDescription == "" && sameFile(spec.Data, dir)
	if !isUnclear && !mayDiffer {
		return root, err
	}

	o := s.withModel(recordedOptions(spec))
	isOwn := sameFile(spec.Data, dir) || s.findRunPack(spec) != nil
	switch {
	case !isOwn || explicit != (reading.Choices{}):
	case spec.DatasetDescription != "":
		if described, err := s.OpenRoot(ctx, dir, o.WithDescription(spec.DatasetDescription)); err == nil {
			return described, nil
		}
	default:
		if recovered := s.recoverReading(ctx, spec, root); recovered != nil {
			root = recovered
			s.dataset.recoveredErr = s.completeQuestion(ctx, spec, err)
			return root, nil
		}
	}
	return root, s.completeQuestion(ctx, spec, err)
}

// recoverReading returns the reading that has the training images and labels of the run with a job, or nil. current may be nil.
func (s *Session) recoverReading(ctx context.Context, spec job.Spec, current *layout.Root) *layout.Root {
	n, ok := s.findRunNetwork(spec)
	if !ok {
		return nil
	}
	p := s.findRunPack(spec)

	// Packing takes long, and every release has read plain class folders alike.
	if p == nil && (s.HashPack == nil || current != nil && !current.HasTables()) {
		return nil
	}
	var accepted *layout.Root
	accepts := func(_ reading.Options, root *layout.Root) bool {
		accepted = root
		if p != nil {
			return p.HasEntriesOf(root)
		}
		if images, _ := root.Count(data.Train); !n.hasEpochOf(images) {
			return false
		}
		hash, err := s.HashPack(ctx, spec, root)
		return err == nil && hash == n.readLastStart().TrainSHA256
	}
	if _, ok := propose.Recover(ctx, propose.Run{Dir: s.dataset.dir, Options: s.withModel(recordedOptions(spec)), Accepts: accepts}); !ok {
		return nil
	}
	return accepted
}

// completeQuestion returns err, the error of the job's reading, with its answers. Recorded readings have none at first.
func (s *Session) completeQuestion(ctx context.Context, spec job.Spec, err error) error {
	if sameFile(spec.Data, s.dataset.dir) {
		o := s.withModel(recordedOptions(spec))
		o.IsRecorded = false
		propose.CompleteQuestion(ctx, s.dataset.dir, o, err)
	}
	return err
}

// findRunNetwork returns the network with a job, if its run has recorded the hash of its training pack.
func (s *Session) findRunNetwork(spec job.Spec) (Network, bool) {
	for _, n := range s.Networks {
		if own, _ := n.Job(); own.Data == spec.Data && own.DatasetOverrides == spec.DatasetOverrides && n.readLastStart().TrainSHA256 != "" {
			return n, true
		}
	}
	return Network{}, false
}

// findRunPack returns the training pack of the run with a job, if the session's dataset has it, or else nil.
func (s *Session) findRunPack(spec job.Spec) *pack.Pack {
	n, ok := s.findRunNetwork(spec)
	if !ok {
		return nil
	}
	return s.dataset.packs.openRunPack(n, s.dataset.dir, data.Train)
}
