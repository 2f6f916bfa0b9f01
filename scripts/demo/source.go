package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"mp/data"
	"mp/data/archive"
	"mp/data/download"
	"mp/data/layout"
	"mp/data/layout/miniplaces"
	"mp/data/layout/reading"
)

// maxUnpackedBytes is the default of mp data unpack.
const maxUnpackedBytes = 16 << 30

// openSource opens the dataset as mp train would. If it is MiniPlaces as it is downloaded, its archives are unpacked
// next to the sample until release is called.
func openSource(ctx context.Context, c sampleConfig) (root *layout.Root, release func(), err error) {
	root, err = layout.Open(ctx, c.source, reading.Options{})
	if _, isAmbiguous := errors.AsType[*reading.AmbiguityError](err); isAmbiguous {
		return nil, nil, fmt.Errorf("%w\nThe demo takes no dataset flags: put them in the dataset's dataset.yaml (./mp help datasets)", err)
	}
	if err != nil {
		return nil, nil, err
	}
	if !isStillArchived(root) {
		return root, func() {}, nil
	}

	dir := c.dir + archive.UnpackedSuffix
	release = func() { os.RemoveAll(dir) }
	progress := func(title string) (func(done, total int64), func()) {
		return func(done, total int64) { c.screen.drawProgress(title, int(done), int(total)) }, func() {}
	}
	_, err = download.Unpack(ctx, download.UnpackOptions{Dir: dir, Archives: archive.List(root.Dir()), MaxBytes: maxUnpackedBytes, Progress: progress})
	if err == nil {
		root, err = layout.Open(ctx, dir, reading.Options{})
	}
	if err != nil {
		release()
		return nil, nil, err
	}
	return root, release, nil
}

// isStillArchived reports whether root is MiniPlaces, with archives in place of its images.
func isStillArchived(root *layout.Root) bool {
	if !miniplaces.IsRoot(root.Dir()) || len(archive.List(root.Dir())) == 0 {
		return false
	}
	_, err := root.Entries(data.Train)
	return err != nil
}
