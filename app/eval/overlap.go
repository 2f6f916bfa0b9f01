package eval

import (
	"context"
	"path/filepath"
	"slices"
	"sync/atomic"

	"mp/data"
	"mp/data/layout"
	"mp/data/pack"
	"mp/internal/rundir"
	"mp/run/job"
	"mp/run/metrics"
)

// This file compares the evaluated images with a run's record of its split or, if it has none, with
// its packs or its dataset.

// findRun returns the run directory that contains the network's checkpoint, or "".
func (n Network) findRun() string { return rundir.FindByCheckpoint(n.Selected.Path) }

// readLastStart returns the event that has the hashes of the packs of the network's run. It is zero without one.
func (n Network) readLastStart() metrics.Start {
	if run := n.findRun(); run != "" {
		if start := metrics.LastStart(run); start != nil {
			return *start
		}
	}
	return metrics.Start{}
}

// readSplitRecords returns the records of the network's run: its latest first, and then those of the
// datasets that it had before a resume.
func (s *Session) readSplitRecords(n Network) []*pack.SplitRecord {
	run := n.findRun()
	records, isRead := s.dataset.records[run]
	if isRead || run == "" {
		return records
	}

	start := n.readLastStart()
	records, errs := pack.ReadSplitRecords(run, rundir.SplitRecordPath(start.TrainSHA256, start.ValSHA256, start.ExtraSHA256))
	for _, err := range errs {
		s.warn("%v", err)
	}

	s.dataset.records[run] = records
	return records
}

// locateHeldOut returns the split of the dataset that has most of the validation images of n, or "" if that is neither
// val nor train. Without a record, it returns val. It reads files only in the run's own dataset, and only if they were renamed.
func (s *Session) locateHeldOut(ctx context.Context, n Network) data.Split {
	c := s.dataset
	records := s.readSplitRecords(n)
	if len(records) == 0 || records[0].HeldOut == 0 {
		return data.Val
	}
	record := records[0]

	// A few names match by chance, since they are hashed.
	val, _ := c.root.Entries(data.Val) // an absent split has no entries
	if 100*record.CountHeldOutNames(val) > record.HeldOut {
		return data.Val
	}
	train, _ := c.root.Entries(data.Train)
	if 2*record.CountHeldOutNames(train) > record.HeldOut {
		return data.Train
	}

	hasMost := func(entries []data.Entry) bool {
		found, _ := record.FindHeldOut(ctx, c.root, entries) // the caller checks ctx
		return 2*len(found) > record.HeldOut
	}
	switch {
	case !c.isTrainingData || !areCheapToRead(c.root, val) || hasMost(val):
		return data.Val
	case areCheapToRead(c.root, train) && hasMost(train):
		return data.Train
	}
	return ""
}

// areCheapToRead reports whether entries may be read only to find renamed validation images among them.
func areCheapToRead(root *layout.Root, entries []data.Entry) bool {
	const maxImages = 200_000
	return len(entries) > 0 && len(entries) <= maxImages && !root.Source(entries[0].Name).IsInContainer()
}

// restoreHeldOut replaces the automatic split of the dataset, which depends on the names of its
// images, with the one that n was trained with. The only error is ctx's.
func (s *Session) restoreHeldOut(ctx context.Context, n Network) error {
	c := s.dataset
	records := s.readSplitRecords(n)
	spec, _ := n.Job()
	if fraction, _ := recordedOptions(spec).ValFraction(); fraction == 0 || c.root.HasValidation() {
		return nil
	}

	if records == nil {
		records = s.recordFromPacks(ctx, n)
	}
	if records == nil || records[0].HeldOut == 0 {
		return ctx.Err()
	}

	train, _ := c.root.Entries(data.Train) // an absent split has no entries
	val, _ := c.root.Entries(data.Val)
	found, err := records[0].FindHeldOut(ctx, c.root, slices.Concat(val, train))
	if err != nil {
		return err
	}

	if missing := records[0].HeldOut - len(found); missing > 0 {
		s.warn("%d of the %d images that the run held out for validation are not among these images of %s", missing, records[0].HeldOut, c.dir)
	}
	if c.isTrainingData = len(found) > 0; c.isTrainingData {
		c.root = c.root.WithHeldOut(found)
	}
	return nil
}

// recordFromPacks makes the record of a run that has none, if its packs exist and the dataset differs from them.
func (s *Session) recordFromPacks(ctx context.Context, n Network) []*pack.SplitRecord {
	c := s.dataset
	if n.readLastStart().TrainSHA256 == "" {
		return nil
	}
	train := c.packs.openRunPack(n, c.dir, data.Train)
	if train == nil {
		s.Note("the run has neither a record of its split nor its packs, so the images are split by their names, which must not have changed")
	}
	if train == nil || train.HasEntriesOf(c.root) {
		return nil
	}
	if record, err := pack.NewSplitRecord(ctx, pack.Dataset{Train: train, Val: c.packs.openRunPack(n, c.dir, data.Val)}); err == nil {
		c.records[n.findRun()] = []*pack.SplitRecord{record}
	}
	return c.records[n.findRun()]
}

// findTrainingSet returns the pack or files of the training images of n, whose job is spec, as far as they still exist.
func (s *Session) findTrainingSet(ctx context.Context, n Network, spec job.Spec) pack.TrainingSet {
	dir := spec.Data
	if dir == "" {
		return pack.TrainingSet{}
	}

	t := pack.TrainingSet{Pack: s.dataset.packs.openRunPack(n, dir, data.Train)}
	root := s.dataset.root
	isRunsPack := n.readLastStart().TrainSHA256 != ""
	if t.Pack != nil && t.Pack.Encoding() == pack.Pixels && isRunsPack {
		return t
	}

	if dir != s.dataset.dir {
		root, _ = s.OpenRoot(ctx, dir, recordedOptions(spec)) // the dataset may have been removed
	}
	if root != nil {
		t.Files, _ = root.List(data.Train) // an absent split has no images
	}

	// The newest pack may be that of another fold or --val-split.
	if t.Pack != nil && t.Files.Len > 0 && !t.Pack.HasEntriesOf(root) {
		t.Pack = nil
	}
	return t
}

// checkDuplicates warns if a network was trained on some of the session's images, or was selected by them.
// It returns an error if a table has given them the labels of other images.
func (s *Session) checkDuplicates(ctx context.Context) error {
	c := s.dataset
	spec, _ := s.Networks[0].Job()
	if c.isTrainingData && s.Split == string(data.Test) && spec.SelectsByValidation() {
		s.warnOfValidatedImages(ctx)
	}
	s.warnOfEditedImages()
	return s.warnOfTrainedImages(ctx, s.Images, "evaluated")
}

// warnOfValidatedImages warns if the first network's run has validated on the session's test images.
func (s *Session) warnOfValidatedImages(ctx context.Context) {
	root := s.dataset.root
	count := 0
	if root.ValidatesOnTest() {
		count = len(s.Images)
	}
	if records := s.readSplitRecords(s.Networks[0]); len(records) > 0 {
		entries := make([]data.Entry, len(s.Images))
		for i, m := range s.Images {
			entries[i].Name = m.Name
		}
		hasSameNames := count > 0 && records[0].CountHeldOutNames(entries) == count
		if !hasSameNames && areCheapToRead(root, entries) {
			found, _ := records[0].FindHeldOut(ctx, root, entries) // the caller checks ctx
			count = len(found)
		}
	}

	switch {
	case count == len(s.Images) && root.ValidatesOnTest():
		s.warn("the run validated on these test images, so they have selected its best checkpoint; train with --val-split 10%% to keep them apart")
	case 100*count > len(s.Images): // a few checksums match by chance
		s.warn("the run validated on %d of these %d test images, so they have selected its best checkpoint", count, len(s.Images))
	}
}

// warnOfEditedImages warns if validation images of the first network's run now have other contents.
func (s *Session) warnOfEditedImages() {
	if !s.dataset.isTrainingData || s.Split != string(data.Val) {
		return
	}
	p := s.dataset.packs.openRunPack(s.Networks[0], s.dataset.dir, data.Val)
	if p == nil {
		return
	}

	byName := map[string]layout.Source{}
	for _, m := range s.Images {
		byName[m.Name] = m.Source
	}
	if edited := p.CountEditedFiles(byName); edited > 0 {
		s.warn("%d of the %d images were edited after the run validated on them; %s has the originals, and can be evaluated as DATA", edited, len(s.Images), p.Path())
	}
}

// CheckHeldOut is checkDuplicates for results that show the training split as such.
func (s *Session) CheckHeldOut(ctx context.Context) error {
	var images []Image
	for i, split := range s.findSplits() {
		if split != data.Train {
			images = append(images, s.Images[i])
		}
	}
	if len(images) == len(s.Images) {
		return s.checkDuplicates(ctx)
	}
	return s.warnOfTrainedImages(ctx, images, "validation and test")
}

// warnOfTrainedImages warns for each network that was trained on some of images, which kind describes.
func (s *Session) warnOfTrainedImages(ctx context.Context, images []Image, kind string) error {
	if len(images) == 0 {
		return nil
	}
	for _, n := range s.listTrained() {
		count, origin, err := s.countTrainedImages(ctx, n, images)
		if err != nil {
			return err
		}
		if count > 0 {
			s.AddWarning(pack.DuplicatesWarning(count, len(images), kind, origin))
		}
	}
	return nil
}

// countTrainedImages counts the images that are training images of n or, if those are unknown, of the
// evaluated dataset. origin names the run or the dataset.
func (s *Session) countTrainedImages(ctx context.Context, n Network, images []Image) (count int, origin string, err error) {
	if records := s.readSplitRecords(n); records != nil {
		var trained atomic.Int64
		err := data.Parallel(ctx, len(images), func(i int) {
			if slices.ContainsFunc(records, images[i].isTrainedIn) {
				trained.Add(1)
			}
		})
		return int(trained.Load()), filepath.Base(n.findRun()), err
	}

	c := s.dataset
	if c.root == nil {
		return 0, "", nil
	}
	var training pack.TrainingSet
	spec, hasJob := n.Job()
	if origin = spec.Data; hasJob && !sameFile(origin, c.dir) {
		training = s.findTrainingSet(ctx, n, spec)
	}

	isHeldOut := s.Split == string(data.Val) || s.Split == string(data.Test) // not meant for training
	if training.Len() == 0 && (c.isTrainingData || isHeldOut) {
		origin = c.dir
		training = s.findTrainingSet(ctx, n, job.Spec{Data: c.dir})
		if !c.isTrainingData && isCostlyToCompare(training, c.root) {
			s.Note("the images are not checked for duplicates of the training images, which would read all of those; `mp data verify` does that")
			return 0, origin, nil
		}
	}
	if training.Len() == 0 {
		return 0, origin, nil
	}

	files := sourcesOf(sortByStorage(images))
	layout.KeepImages(files)
	count, err = training.Duplicates(ctx, files)
	return count, origin, err
}

// isCostlyToCompare reports whether finding duplicates would read many image files from the shards or archives of root.
func isCostlyToCompare(training pack.TrainingSet, root *layout.Root) bool {
	const maxImages = 1000
	if training.Pack != nil || training.Files.Len <= maxImages || root.IsOpaque8Bit() {
		return false
	}
	return training.Files.Source(0).IsInContainer()
}

// listSplitRecords returns the records of all networks.
func (s *Session) listSplitRecords() (records []*pack.SplitRecord) {
	for _, n := range s.listTrained() {
		records = append(records, s.readSplitRecords(n)...)
	}
	return records
}

func (m Image) isTrainedIn(record *pack.SplitRecord) bool {
	if m.facts != nil && slices.Contains(m.facts.compared, record) {
		return slices.Contains(m.facts.trainedIn, record)
	}
	if m.pack != nil {
		return record.HasTrainedOnRecord(m.pack, m.record)
	}
	return record.HasTrainedOnFile(m.Source)
}
