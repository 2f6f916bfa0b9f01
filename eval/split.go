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
	"mp/data/pack"
	"mp/job"
)

// This file relates the evaluated images to those that the networks were trained on.

// chooseSplit opens the data set and resolves the default split. That is val if the data set has one of its own, or if a network was
// trained on it, in which case the images are held out as they were for that run. Any other data set is evaluated whole.
func (s *Session) chooseSplit(ctx context.Context, split data.Split, given layout.Choices) (data.Split, error) {
	c, valSplit := s.source, s.firstJob().ValSplit
	var err error
	if c.root, err = s.openLike(ctx, s.firstJob(), given); err != nil {
		return cmp.Or(split, data.Val), err
	}
	for _, n := range s.Networks {
		spec, trained := n.Job()
		converted := !trained && n.Meta.Images.Precision != "" // a run's weights in a format that drops the job
		if c.own || !trained && !converted {
			continue
		}
		if c.own = sameFile(spec.Data, c.dir); c.root.HasValidation() {
			continue
		}
		root := c.root
		if spec.ValSplit != valSplit || spec.Reading != s.firstJob().Reading {
			if root, err = s.openLike(ctx, spec, given); err != nil {
				return split, err
			}
		}
		if c.own = c.own || s.isCopy(ctx, root, n, spec); c.own {
			c.root = root
		}
	}
	switch {
	case split != "":
		return split, nil
	case c.own || c.root.HasValidation():
		return data.Val, nil
	case s.firstJob().Data == "":
		s.Note(fmt.Sprintf("%s has no validation split: using all images; if mp trained the model on this dataset, --split val selects the held-out images", c.dir))
	}
	return data.All, nil
}

// openLike opens the session's dataset with the given choices, completed by those of a job as far as they apply to this dataset.
func (s *Session) openLike(ctx context.Context, spec job.Spec, given layout.Choices) (root *layout.Root, err error) {
	tries := []layout.Choices{layout.Choices(spec.Reading)}
	if !sameFile(spec.Data, s.source.dir) && spec.Reading != (job.Reading{}) {
		tries = tries[0].Portable()
	}
	for _, c := range tries {
		root, other := s.OpenRoot(ctx, s.source.dir, layout.Options{ValSplit: spec.ValSplit, Choices: given.Or(c)})
		if other == nil {
			return root, nil
		} else if err == nil || c == (layout.Choices{}) {
			err = other
		}
	}
	return nil, err
}

func sameFile(a, b string) bool {
	x, err1 := os.Stat(a)
	y, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && os.SameFile(x, y)
}

// isCopy reports whether root is the data set of a run at another path. It compares a sample of the images or, if the original is
// unknown or gone, the classes and the number of training images.
func (s *Session) isCopy(ctx context.Context, root *layout.Root, n Network, spec job.Spec) (same bool) {
	const sampled = 256
	if n.Classes != nil && !slices.Equal(n.Classes, root.Classes()) {
		return false
	}
	files := root.Sources(data.Train)
	if original := s.trainingSet(ctx, spec); original.Len() > 0 {
		sample := make([]layout.Source, min(sampled, len(files)))
		for i := range sample {
			sample[i] = files[i*len(files)/len(sample)]
		}
		found, err := original.Duplicates(ctx, sample)
		same = err == nil && original.Len() == len(files) && 2*found > len(sample)
	} else {
		type epoch struct{ Images uint64 } // of the ledger
		var epochs []epoch
		_ = json.Unmarshal(n.Meta.Ledger, &epochs) // converted files have none
		p := s.trainingPack(s.source.dir)          // only training leaves one
		same = p != nil && epochs == nil || slices.ContainsFunc(epochs, func(e epoch) bool {
			trainedOn := int(e.Images) + spec.AdvWatchImages
			return trainedOn == len(files) || p != nil && trainedOn == p.Len()
		})
	}
	if same {
		s.Note(fmt.Sprintf("%s matches the dataset that %s was trained on, so it is split the same way; use --split all for every image", s.source.dir, n.Path))
	}
	return same
}

// trainingPack opens a pack of a data set's training images, if there is one. Close releases it.
func (s *Session) trainingPack(dir string) *pack.Pack {
	for _, folder := range s.PackFolders(dir) {
		var newest *pack.Pack
		for _, path := range pack.List(folder, data.Train) {
			if p, err := pack.Open(path); err == nil {
				if s.source.packs = append(s.source.packs, p); newest == nil || p.Made().After(newest.Made()) {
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

// trainingSet finds what is left of the training images of a data set.
func (s *Session) trainingSet(ctx context.Context, spec job.Spec) pack.TrainingSet {
	dir := spec.Data
	if dir == "" {
		return pack.TrainingSet{}
	}
	t, root := pack.TrainingSet{Pack: s.trainingPack(dir)}, s.source.root
	if dir != s.source.dir {
		if t.Pack != nil && t.Pack.Encoding() == pack.Pixels {
			return t
		}
		root, _ = s.OpenRoot(ctx, dir, layout.Options{ValSplit: spec.ValSplit, Choices: layout.Choices(spec.Reading)}) // it may be gone
	}
	if root != nil {
		t.Files = root.Sources(data.Train)
	}
	// A pack that was made for another --val-split holds other images than the run trained on.
	if t.Pack != nil && t.Files != nil && t.Len() != len(t.Files) {
		t.Pack = nil
	}
	return t
}

// checkDuplicates warns if images of the session are also training images: of a network's run or, where those are unknown, of the
// evaluated data set. The only error is ctx's.
func (s *Session) checkDuplicates(ctx context.Context) error {
	c := s.source
	if c.root == nil || s.Split == string(data.Train) && c.own {
		return nil
	}
	var files []layout.Source
	for _, m := range s.Images {
		files = append(files, m.Source)
	}
	checked := map[string]bool{}
	for _, n := range s.Networks {
		spec, trained := n.Job()
		if checked[spec.Data] {
			continue
		}
		checked[spec.Data] = true
		var training pack.TrainingSet
		dir := spec.Data
		if trained && !sameFile(dir, c.dir) {
			training = s.trainingSet(ctx, spec)
		}
		if training.Len() == 0 && (c.own || s.Split == string(data.Val) || s.Split == string(data.Test)) {
			dir, training = c.dir, s.trainingSet(ctx, job.Spec{Data: c.dir})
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
