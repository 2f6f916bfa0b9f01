package eval

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"mp/data"
	"mp/data/layout"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/run/job"
)

// This file relates the evaluated images to those that the networks were trained on.

// chooseSplit opens the dataset and resolves the default split. The default is val if the dataset
// has a validation split, or if a network was trained on it; then the images are split as they were
// in that run. Any other dataset is evaluated in full. It sets the dataset's root and
// isTrainingData.
func (s *Session) chooseSplit(ctx context.Context, split data.Split, explicit reading.Choices) (data.Split, error) {
	c := s.dataset
	first := s.firstJob()
	var err error
	if c.root, err = s.openForJob(ctx, first, explicit); err != nil {
		return cmp.Or(split, data.Val), err
	}

	for _, n := range s.listTrained() {
		spec, hasJob := n.Job()
		converted := !hasJob && n.Meta.Images.Precision != "" // a run's weights in a format that drops the job
		fromRun := hasJob || converted
		if c.isTrainingData || !fromRun {
			continue
		}
		c.isTrainingData = sameFile(spec.Data, c.dir)
		current := c.root
		if current.HasValidation() {
			if explicit != (reading.Choices{}) {
				continue
			}
			location := s.locateHeldOut(ctx, n)
			if location == "" && cmp.Or(split, data.Val) == data.Val {
				s.warn("the validation images from %s are not those on which the run validated", current.Origin(data.Val))
			}
			if location != data.Train {
				continue
			}
			spec.ValData = reading.None
		}

		root, err := s.openAsTrainingData(ctx, spec, explicit)
		if err != nil && (c.isTrainingData || ctx.Err() != nil) {
			return split, err
		} else if err != nil {
			continue // the run cannot have read this dataset
		}
		if !c.isTrainingData {
			root = s.inferAutomaticSplit(ctx, root, n, explicit)
		}

		c.isTrainingData = c.isTrainingData || s.isCopyOfTrainingData(ctx, root, n, split)
		if c.isTrainingData {
			if current.HasValidation() {
				s.Note(fmt.Sprintf("using the run's own validation images, and not the current ones from %s", current.Origin(data.Val)))
			}
			c.root = root
			if err := s.restoreHeldOut(ctx, n); err != nil {
				return split, err
			}
		}
	}

	if !c.isTrainingData && first.ValData == reading.None && explicit.ValData == "" {
		s.restoreValidationSplit(ctx, explicit)
	}

	needsHeldOut := split == data.Val || split == data.Train
	if !c.isTrainingData && first.Data == "" && needsHeldOut {
		c.root = s.inferAutomaticSplit(ctx, c.root, s.Networks[0], explicit)
	}

	switch {
	case c.recoveredErr != nil && (split == data.Test || split == data.All):
		return split, c.recoveredErr
	case split != "":
		return split, nil
	case c.isTrainingData || c.root.HasValidation():
		s.offerTestSplit()
		return data.Val, nil
	case s.HasTestSplit() && recordedOptions(first).ReservesTest():
		return data.Test, nil
	case first.Data == "":
		s.Note(fmt.Sprintf("%s has no validation split: using all images; if mp trained the model on this dataset, --split val selects the held-out images",
			c.dir))
	}
	return data.All, nil
}

// listTrained returns the networks, each followed by its --classifier if a job has trained that too.
func (s *Session) listTrained() (all []Network) {
	for _, n := range s.Networks {
		all = append(all, n)
		if n.Classifier != nil && n.Classifier.Meta.Job != nil {
			all = append(all, Network{Network: *n.Classifier})
		}
	}
	return all
}

// HasTestSplit reports whether the dataset has labelled test images besides its validation images.
func (s *Session) HasTestSplit() bool {
	if s.dataset.root == nil {
		return false
	}
	test, _ := s.dataset.root.Entries(data.Test) // an absent split has no entries
	return len(test) > 0 && !slices.ContainsFunc(test, func(e data.Entry) bool { return e.Label < 0 })
}

func (s *Session) offerTestSplit() {
	if s.HasTestSplit() {
		s.Note("using the validation images; --split test selects the dataset's test images")
	}
}

// restoreValidationSplit reopens the dataset without the first job's --val-data none, which was meant for another one.
func (s *Session) restoreValidationSplit(ctx context.Context, explicit reading.Choices) {
	spec := s.firstJob()
	spec.ValData = ""
	if root, err := s.openForJob(ctx, spec, explicit); err == nil && root.HasValidation() {
		s.dataset.root = root
	}
}

// openForJob opens the session's dataset for the first network's job. Only the run's own dataset keeps the run's conventions.
func (s *Session) openForJob(ctx context.Context, spec job.Spec, explicit reading.Choices) (*layout.Root, error) {
	if !sameFile(spec.Data, s.dataset.dir) && spec.Data != "" { // without Data, inferAutomaticSplit decides
		root, err := s.openWithJobChoices(ctx, withLegacy(spec, 0), explicit)
		if err == nil || s.findRunPack(spec) == nil {
			return root, err
		}
	}
	return s.openAsRun(ctx, spec, explicit)
}

// openAsTrainingData returns the session's dataset, split as the job would have split it.
func (s *Session) openAsTrainingData(ctx context.Context, spec job.Spec, explicit reading.Choices) (*layout.Root, error) {
	first := s.firstJob()
	legacy, _ := reading.ParseRecord(spec.ReadingRevisions)
	hasSameFlags := spec.ValSplit == first.ValSplit && spec.DatasetOverrides == first.DatasetOverrides && spec.ReadingRevisions == first.ReadingRevisions
	isOpenAsOwn := sameFile(spec.Data, s.dataset.dir) && sameFile(first.Data, s.dataset.dir)
	if hasSameFlags && (isOpenAsOwn || legacy == 0) {
		return s.dataset.root, nil
	}
	return s.openAsRun(ctx, spec, explicit)
}

func withLegacy(spec job.Spec, legacy reading.Legacy) job.Spec {
	_, prefersTest := reading.ParseRecord(spec.ReadingRevisions)
	spec.ReadingRevisions = reading.FormatRecord(legacy, prefersTest)
	return spec
}

// withModel returns o with the classes of the first network.
func (s *Session) withModel(o reading.Options) reading.Options {
	o.ModelClasses = s.Networks[0].Classes
	o.IsModelClass = s.newClassMatcher()

	// Numeric labels may be the positions of its outputs, unless its own classes are numbers without 0.
	o.Legacy |= reading.LabelsFromZero
	if naming.ParseIndices(o.ModelClasses) != nil && !o.IsModelClass("0") {
		o.Legacy &^= reading.LabelsFromZero
	}
	return o
}

// openWithJobChoices opens the session's dataset. Choices are the flags that override a dataset's
// layout. Those that explicit leaves unset come from the job spec, as far as they apply to this
// dataset.
func (s *Session) openWithJobChoices(ctx context.Context, spec job.Spec, explicit reading.Choices) (root *layout.Root, err error) {
	o := s.withModel(recordedOptions(spec))
	recorded := o.Choices
	isOwn := sameFile(spec.Data, s.dataset.dir)
	isUnchanged := explicit.WithDefaults(recorded).RelativeTo(s.dataset.dir) == recorded
	o.IsRecorded = isOwn && isUnchanged
	if !isOwn {
		o.ClassOfNumber = s.findTrainingNumbers()
	}

	candidates := []reading.Choices{recorded}
	if table := explicit.RelativeTo(s.dataset.dir).Labels; reading.IsTable(table) && table != recorded.Labels {
		recorded.ValData = "" // it would replace the table's images
		candidates = []reading.Choices{recorded, {LabelColumn: recorded.LabelColumn}, {}}
	} else if !isOwn {
		candidates = recorded.Portable()
	}

	for _, c := range slices.Compact(candidates) {
		o.Choices = explicit.WithDefaults(c)
		root, openErr := s.OpenRoot(ctx, s.dataset.dir, o)
		if openErr == nil && !isOwn && o.ClassOfNumber == nil {
			if o.ClassOfNumber = s.rereadTrainingNumbers(ctx, spec, root); o.ClassOfNumber != nil {
				return s.OpenRoot(ctx, s.dataset.dir, o)
			}
		}
		if openErr == nil {
			return root, nil
		} else if err == nil || c == (reading.Choices{}) {
			err = openErr
		}
	}
	return nil, err
}

// recordedOptions returns the options with which a job has read its dataset.
func recordedOptions(spec job.Spec) reading.Options {
	o := reading.Options{ValSplit: spec.ValSplit, Choices: reading.Choices(spec.DatasetOverrides), IsRecorded: true}
	o.Legacy, o.PrefersTest = reading.ParseRecord(spec.ReadingRevisions)
	return o
}

// inferAutomaticSplit returns root, or its stratified reading if n seems to have been trained on that.
// Neither a converted file nor a job that got its packs from elsewhere records the rule.
func (s *Session) inferAutomaticSplit(ctx context.Context, root *layout.Root, n Network, explicit reading.Choices) *layout.Root {
	spec, hasJob := n.Job()
	if root.HasValidation() || recordedOptions(spec).Legacy&reading.HashThreshold == 0 {
		return root
	}
	p := s.dataset.packs.openRunPack(n, s.dataset.dir, data.Train)
	if p != nil && p.HasEntriesOf(root) {
		return root
	}
	stratified, err := s.openWithJobChoices(ctx, withLegacy(spec, 0), explicit)
	if err != nil {
		return root
	}
	for _, legacy := range []reading.Legacy{reading.SeparateCopies, reading.SeparateCopies | reading.SeparateVersions} {
		if p == nil || p.HasEntriesOf(stratified) {
			break
		}
		if earlier, err := s.openWithJobChoices(ctx, withLegacy(spec, legacy), explicit); err == nil {
			stratified = earlier
		}
	}

	hasRunSize := func(r *layout.Root) bool {
		images, _ := r.Count(data.Train)
		return n.hasEpochOf(images)
	}
	switch {
	case !hasJob, p != nil && p.HasEntriesOf(stratified):
		return stratified
	case !hasRunSize(stratified):
		return root
	case !hasRunSize(root):
		return stratified
	case spec.Data != job.WorkersDataset:
		return root
	}
	s.warn("%s does not record its validation images: they are assumed to be those of this version's automatic split, which is wrong if its workers or their packs were from a version that did not stratify it", n.Path)
	return stratified
}

// hasEpochOf reports whether one of the network's epochs was trained on a split of this size.
func (n Network) hasEpochOf(images int) bool {
	type epoch struct{ Images int } // an entry of the ledger
	var epochs []epoch
	_ = json.Unmarshal(n.Meta.Ledger, &epochs) // converted files have none
	spec, _ := n.Job()
	return slices.Contains(epochs, epoch{images - spec.AdvWatchImages})
}

func sameFile(a, b string) bool {
	x, err1 := os.Stat(a)
	y, err2 := os.Stat(b)
	return err1 == nil && err2 == nil && os.SameFile(x, y)
}

// isCopyOfTrainingData reports whether root is the dataset of n's run at another path. It compares
// a sample of the images or, if the original is unknown or missing, the classes and the number of
// training images. The number may differ if split is val, which asks for the held-out images. It reports a match to the user.
func (s *Session) isCopyOfTrainingData(ctx context.Context, root *layout.Root, n Network, split data.Split) (same bool) {
	const sampled = 256
	spec, _ := n.Job()
	if n.Classes != nil && !slices.Equal(root.FolderNames().ToNumbers(n.Classes), root.Classes()) {
		return false
	}

	files := root.Sources(data.Train)
	sample := make([]layout.Source, min(sampled, len(files)))
	for i := range sample {
		sample[i] = files[i*len(files)/len(sample)]
	}

	if records := s.readSplitRecords(n); records != nil {
		found, err := records[0].Duplicates(ctx, sample)
		hasMostImages := 2*found*len(files) > records[0].Listed*len(sample)
		same = err == nil && hasMostImages && (records[0].Listed == len(files) || split == data.Val)
	} else if original := s.findTrainingSet(ctx, n, spec); original.Len() > 0 {
		found, err := original.Duplicates(ctx, sample)
		same = err == nil && original.Len() == len(files) && 2*found > len(sample)
	} else {
		p := s.dataset.packs.openTrainingPack(s.dataset.dir) // only training creates one
		hasLedger := bytes.Contains(n.Meta.Ledger, []byte("{"))
		matchesPack := p != nil && (!hasLedger || n.hasEpochOf(p.Len()))
		same = n.hasEpochOf(len(files)) || matchesPack
	}

	if same {
		s.Note(fmt.Sprintf("%s matches the dataset that %s was trained on, so it is split the same way; use --split all for every image",
			s.dataset.dir, n.Path))
	}
	return same
}
