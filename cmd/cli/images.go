package cli

import (
	"context"
	"fmt"

	"mp/data/layout"
	"mp/internal/plain"
)

// OpenRoot understands the folder or archive of images DATA. An archive is unpacked on its first use, behind a bar. ValSplit is the
// option of a job; empty: its default.
func OpenRoot(ctx context.Context, e *Env, dir, valSplit string) (*layout.Root, error) {
	report, end := Follow("unpack "+dir, e.ByteProgress)
	defer end()
	return layout.Open(ctx, dir, layout.Options{ValSplit: valSplit, Progress: report})
}

// PrintUnderstood prints how the images at dir are understood.
func PrintUnderstood(e *Env, dir string, root *layout.Root) {
	fmt.Fprintln(e.Human(), dir)
	for _, line := range root.Understood() {
		fmt.Fprintln(e.Human(), "  "+plain.Escape(line))
	}
}
