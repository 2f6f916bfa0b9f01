package eval

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/job"
)

// This file relates the evaluated images to those that the networks were trained on.

// chooseSplit opens the dataset and resolves the default split. The default is val if the dataset
// has a validation split, or if a network was trained on it; then the images are split as they were
// in that run. Any other dataset is evaluated in full. It sets the dataset's root and
// isTrainingData.
func (s *Session) chooseSplit(ctx context.Context, split data.Split, explicit reading.Choices) (data.Split, error) {
	c, valSplit := s.dataset, s.firstJob().ValSplit
	var err error
	if c.root, err = s.openWithJobChoices(ctx, s.firstJob(), explicit); err != nil {
		return cmp.Or(split, data.Val), err
	}
	for _, n := range s.Networks {
		spec, hasJob := n.Job()
		converted := !hasJob && n.Meta.Images.Precision != "" // a run's weights in a format that drops the job
		fromRun := hasJob || converted
		if c.isTrainingData || !fromRun {
			continue
		}
		if c.isTrainingData = sameFile(spec.Data, c.dir); c.root.HasValidation() {
			continue
		}
		root := c.root
		if spec.ValSplit != valSplit || spec.DatasetOverrides != s.firstJob().DatasetOverrides {
			if root, err = s.openWithJobChoices(ctx, spec, explicit); err != nil {
				return split, err
			}
		}
		if c.isTrainingData = c.isTrainingData || s.isCopyOfTrainingData(ctx, root, n, spec); c.isTrainingData {
			c.root = root
		}
	}
	switch {
	case split != "":
		return split, nil
	case c.isTrainingData || c.root.HasValidation():
		return data.Val, nil
	case s.firstJob().Data == "":
		s.Note(fmt.Sprintf("%s has no validation split: using all images; if mp trained the model on this dataset, --split val selects the held-out images",
			c.dir))
	}
	return data.All, nil
}

// openWithJobChoices opens the session's dataset. Choices are the flags that override a dataset's
// layout. Those that explicit leaves unset come from the job spec, as far as they apply to this
// dataset.
func (s *Session) openWithJobChoices(ctx context.Context, spec job.Spec, explicit reading.Choices) (root *layout.Root, err error) {
	candidates := []reading.Choices{reading.Choices(spec.DatasetOverrides)}
	if !sameFile(spec.Data, s.dataset.dir) && spec.DatasetOverrides != (job.DatasetOverrides{}) {
		candidates = candidates[0].Portable()
	}
	mode := reading.Checked
	if sameFile(spec.Data, s.dataset.dir) && explicit.WithDefaults(candidates[0]).RelativeTo(spec.Data) == candidates[0] {
		mode = reading.RecordedMode(spec.RevisedReading)
	}
	for _, c := range candidates {
		root, openErr := s.OpenRoot(ctx, s.dataset.dir, reading.Options{ValSplit: spec.ValSplit, Choices: explicit.WithDefaults(c), Mode: mode, Without: reading.ListUnrecorded(spec.ReadingRevisions)})
		if openErr == nil {
			return root, nil
		} else if err == nil || c == (reading.Choices{}) {
			err = openErr
		}
	}
	return nil, err
}

func sameFile(a, b string) bool {
	x, err1 := os.Stat(a)
	y, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && os.SameFile(x, y)
}

// isCopyOfTrainingData reports whether root is the dataset of n's run at another path. It compares
// a sample of the images or, if the original is unknown or missing, the classes and the number of
// training images. It reports a match to the user.
func (s *Session) isCopyOfTrainingData(ctx context.Context, root *layout.Root, n Network, spec job.Spec) (same bool) {
	const sampled = 256
	if n.Classes != nil && !slices.Equal(n.Classes, root.Classes()) {
		return false
	}
	files := root.Sources(data.Train)
	if original := s.findTrainingSet(ctx, spec); original.Len() > 0 {
		sample := make([]layout.Source, min(sampled, len(files)))
		for i := range sample {
			sample[i] = files[i*len(files)/len(sample)]
		}
		found, err := original.Duplicates(ctx, sample)
		same = err == nil && original.Len() == len(files) && 2*found > len(sample)
	} else {
		type epoch struct{ Images uint64 } // an entry of the ledger
		var epochs []epoch
		_ = json.Unmarshal(n.Meta.Ledger, &epochs) // converted files have none
		p := s.openTrainingPack(s.dataset.dir)     // only training creates one
		same = p != nil && epochs == nil || slices.ContainsFunc(epochs, func(e epoch) bool {
			trainedOn := int(e.Images) + spec.AdvWatchImages
			return trainedOn == len(files) || p != nil && trainedOn == p.Len()
		})
	}
	if same {
		s.Note(fmt.Sprintf("%s matches the dataset that %s was trained on, so it is split the same way; use --split all for every image",
			s.dataset.dir, n.Path))
	}
	return same
}

// openTrainingPack opens the newest pack of a dataset's training images, or returns nil.
// Session.Close releases the pack.
func (s *Session) openTrainingPack(dir string) *pack.Pack {
	for _, folder := range s.PackFolders(dir) {
		var newest *pack.Pack
		for _, path := range pack.List(folder, data.Train) {
			if p, err := pack.Open(path); err == nil {
				if s.dataset.packs = append(s.dataset.packs, p); newest == nil || p.CreatedAt().After(newest.CreatedAt()) {
					newest = p
				}
			}
		}
		if newest != nil {
			return newest
		}
	}
	return nil
}

// findTrainingSet returns the pack or files of a job's training images, as far as they still exist.
func (s *Session) findTrainingSet(ctx context.Context, spec job.Spec) pack.TrainingSet {
	dir := spec.Data
	if dir == "" {
		return pack.TrainingSet{}
	}
	t, root := pack.TrainingSet{Pack: s.openTrainingPack(dir)}, s.dataset.root
	if dir != s.dataset.dir {
		if t.Pack != nil && t.Pack.Encoding() == pack.Pixels {
			return t
		}
		options := reading.Options{ValSplit: spec.ValSplit, Choices: reading.Choices(spec.DatasetOverrides), Mode: reading.RecordedMode(spec.RevisedReading), Without: reading.ListUnrecorded(spec.ReadingRevisions)}
		root, _ = s.OpenRoot(ctx, dir, options) // the dataset may have been removed
	}
	if root != nil {
		t.Files = root.Sources(data.Train)
	}
	// A pack for a different --val-split does not hold the images that the run trained on.
	if t.Pack != nil && t.Files != nil && t.Len() != len(t.Files) {
		t.Pack = nil
	}
	return t
}

// checkDuplicates warns if the session's images also occur among the training images of a network's
// run or, if those are unknown, of the evaluated dataset. It returns an error only if ctx is
// cancelled.
func (s *Session) checkDuplicates(ctx context.Context) error {
	c := s.dataset
	if c.root == nil || s.Split == string(data.Train) && c.isTrainingData {
		return nil
	}
	var files []layout.Source
	for _, m := range s.Images {
		files = append(files, m.Source)
	}
	checked := map[string]bool{}
	for _, n := range s.Networks {
		spec, hasJob := n.Job()
		if checked[spec.Data] {
			continue
		}
		checked[spec.Data] = true
		var training pack.TrainingSet
		dir := spec.Data
		if hasJob && !sameFile(dir, c.dir) {
			training = s.findTrainingSet(ctx, spec)
		}
		isHeldOut := s.Split == string(data.Val) || s.Split == string(data.Test) // not meant for training
		if training.Len() == 0 && (c.isTrainingData || isHeldOut) {
			dir, training = c.dir, s.findTrainingSet(ctx, job.Spec{Data: c.dir})
		}
		count, err := training.Duplicates(ctx, files)
		if err != nil {
			return err
		}
		if count > 0 {
			s.warn("%s", pack.DuplicatesWarning(count, len(files), "evaluated", dir))
		}
	}
	return nil
}
