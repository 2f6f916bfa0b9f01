package launch

import (
	"fmt"
	"os"

	"mp/data"
	"mp/data/input"
	"mp/data/layout"
	"mp/internal/job"
)

// maxDryRunImages is the largest number of images that a dry run packs.
const maxDryRunImages = 10_000

// trainingImages is what planning needs to know of the training split.
type trainingImages interface {
	data.Labelled
	DatasetInfo() input.DatasetInfo
}

// listedDataset implements trainingImages with the list of files alone.
type listedDataset struct {
	root       *layout.Root
	train, val []data.Entry
}

func (d *listedDataset) Len() int                       { return len(d.train) }
func (d *listedDataset) Classes() []string              { return d.root.Classes() }
func (d *listedDataset) Label(i int) int                { return int(d.train[i].Label) }
func (d *listedDataset) DatasetInfo() input.DatasetInfo { return d.root.DatasetInfo(d.train) }

// listLargeDataset sets b.listed if this is a dry run on a large dataset, and reports whether it did. root may be nil.
func (b *builder) listLargeDataset(root *layout.Root) bool {
	if root == nil || b.Request.Local == nil || !b.Request.Local.DryRun {
		return false
	}
	train, trainErr := root.Entries(data.Train)
	val, valErr := root.Entries(data.Val)
	if trainErr != nil || valErr != nil || len(train)+len(val) <= maxDryRunImages {
		return false
	}
	b.listed = &listedDataset{root, train, val}
	b.addNote(fmt.Sprintf("note: a dry run does not pack more than %d images, so the counts include unreadable files; `mp data verify` finds them", maxDryRunImages))
	return true
}

// checkExtraDataExists replaces openExtraData if there is no training pack to compare with.
func (b *builder) checkExtraDataExists() error {
	if b.Spec.ExtraData == "" {
		return nil
	}
	for _, path := range job.SplitPaths(b.Spec.ExtraData) {
		if _, err := os.Stat(path); err != nil {
			return data.Errorf("--extra-data: %w", err)
		}
	}
	b.addNote("note: the images of --extra-data are checked when training starts")
	return nil
}

func (p Plan) trainImages() trainingImages {
	if p.listed != nil {
		return p.listed
	}
	return p.Data.Train
}

func (p Plan) countValImages() int {
	if p.listed != nil {
		return len(p.listed.val)
	}
	return p.Data.Val.Len()
}
