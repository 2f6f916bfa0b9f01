package cli

import (
	"context"
	"fmt"

	"mp/app/launch"
	"mp/data/layout"
	"mp/data/layout/propose"
	"mp/data/layout/reading"
	"mp/internal/plain"
)

// OpenDataset detects the layout of the dataset directory or archive at dir, and returns a Root:
// the dataset's classes and the labelled images of each split. An archive is extracted on first
// use, with a progress bar.
func OpenDataset(ctx context.Context, e *Env, dir string, o reading.Options) (*layout.Root, error) {
	report, end := TrackProgress("unpack "+dir, e.ByteProgress)
	defer end()
	o.Progress = report
	if o.IndexFolders == nil {
		o.IndexFolders = launch.PackFolders(dir)
	}
	root, err := layout.Open(ctx, dir, o)
	if !o.IsRecorded {
		propose.CompleteQuestion(ctx, dir, o, err)
	}
	return root, err
}

// WarnOfDatasetFlags prints a warning for each flag in o that does not have the expected effect on root.
func WarnOfDatasetFlags(e *Env, root *layout.Root, o reading.Options) {
	for _, text := range root.ListWarnings(o) {
		e.printNote(e.Stderr, "warning: "+plain.Escape(text))
	}
}

// PrintLayout prints the detected layout of the dataset at dir.
func PrintLayout(e *Env, dir string, root *layout.Root) {
	fmt.Fprintln(e.Human(), dir)
	for _, line := range root.Summary() {
		fmt.Fprintln(e.Human(), "  "+plain.Escape(line))
	}
}
