package launch

import "mp/data/layout/filetree"

// warnOfRunsInDataset warns if --runs is next to class folders.
func (b *builder) warnOfRunsInDataset() {
	if b.Request.Local == nil {
		return
	}
	if warning := filetree.DescribeStrayFolder(b.Request.Local.Runs, "--runs"); warning != "" {
		b.host.warn(warning)
	}
}
