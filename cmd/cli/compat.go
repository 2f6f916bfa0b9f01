package cli

import (
	"context"

	"mp/app/launch"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
)

// OpenDatasetAsPacked is like OpenDataset, but keeps the automatic split and the classes with which an
// earlier release has packed the dataset.
func OpenDatasetAsPacked(ctx context.Context, e *Env, dir string, o reading.Options) (*layout.Root, error) {
	root, err := OpenDataset(ctx, e, dir, o)
	folders := launch.PackFolders(dir)
	if err != nil || root.Revisions()&reading.DefaultRevisions == 0 || len(pack.ListAll(folders)) == 0 {
		return root, err
	}
	if pack.HasTrainingPack(folders, root) {
		return root, nil
	}
	o.Without, o.Mode = o.Without|reading.DefaultRevisions, reading.Recorded
	if earlier, err := OpenDataset(ctx, e, dir, o); err == nil && pack.HasTrainingPack(folders, earlier) {
		return earlier, nil
	}
	return root, nil
}
