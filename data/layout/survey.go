package layout

import (
	"context"
	"path/filepath"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/dataset"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
	"mp/data/layout/reading"
)

// Survey returns the inventory of a dataset without labelling it. Its images are all in the training split, unless containers
// assign them. dir must be a folder, or a container.
func Survey(ctx context.Context, dir string, o reading.Options) (_ *inventory.Labeler, err error) {
	r := &opener{Reader: dataset.NewReader(filepath.Clean(dir), o)}
	if err := r.readChoices(reading.Description{}); err != nil {
		return nil, err
	}
	r.Overrides = reading.Source{}
	unlabeled := reading.Source{Images: []string{"."}, Labels: reading.None}
	d := reading.Description{Splits: map[data.Split]*reading.Source{data.Train: &unlabeled}}

	if r.Containers, _ = container.Open(ctx, dir, r.containerOptions(reading.Description{}, unlabeled)); r.Containers != nil {
		if d, err = r.describeContainers(reading.Description{}, unlabeled); err != nil {
			return nil, err
		}
		return inventory.NewLabeler(r.Reader, d)
	}

	if r.Tree, err = filetree.Scan(ctx, r.Dir); err != nil {
		return nil, err
	}
	r.FilterPaths(r.RootNode())
	r.MarkLetterFolders(r.Tree.Top)
	r.Finder.Images = filetree.AppendEntries(nil, r.RootNode())
	r.Folders["."] = []filetree.Node{r.RootNode()}
	r.SideTables, r.OtherFiles = r.FindTables(r.RootNode())
	return inventory.NewLabeler(r.Reader, d)
}
