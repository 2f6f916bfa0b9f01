package launch

import (
	"fmt"
	"path/filepath"
	"strings"

	"mp/data"
	"mp/data/layout"
	"mp/internal/fspath"
	"mp/internal/shell"
)

// warnOfRunsInDataset warns if --runs is next to the class folders, as it is by default after `cd photos; mp train .`.
// Scripts rely on that default, so it is neither moved nor refused. root may be nil.
func (b *builder) warnOfRunsInDataset(root *layout.Root) {
	if root == nil || b.Request.Local == nil {
		return
	}
	parent := fspath.Resolve(filepath.Dir(filepath.Clean(b.Request.Local.Runs))) + string(filepath.Separator)
	dataset := fspath.Resolve(root.Dir()) + string(filepath.Separator)
	if !strings.HasPrefix(parent, dataset) {
		return
	}

	images, err := root.List(data.Train)
	if err != nil || images.Len == 0 {
		return
	}
	classFolder := filepath.Dir(images.Source(0).File())
	if fspath.Resolve(filepath.Dir(classFolder)) != filepath.Clean(parent) {
		return
	}
	b.host.warn(fmt.Sprintf("%s is inside the dataset, where other tools, such as torchvision's ImageFolder, take it for a class: "+
		"run mp from another folder, or pass --runs %s",
		shell.QuotePath(b.Request.Local.Runs), shell.QuotePath(filepath.Join(filepath.Dir(filepath.Clean(dataset)), "runs"))))
}
