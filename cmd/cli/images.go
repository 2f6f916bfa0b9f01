package cli

import (
	"context"
	"fmt"

	"mp/data/layout"
	"mp/internal/plain"
)

// OpenRoot understands the folder or archive of images DATA. An archive is unpacked on its first use, behind a bar.
func OpenRoot(ctx context.Context, e *Env, dir string, o layout.Options) (*layout.Root, error) {
	report, end := Follow("unpack "+dir, e.ByteProgress)
	defer end()
	o.Progress = report
	return layout.Open(ctx, dir, o)
}

// PrintUnderstood prints how the images at dir are understood.
func PrintUnderstood(e *Env, dir string, root *layout.Root) {
	fmt.Fprintln(e.Human(), dir)
	for _, line := range root.Understood() {
		fmt.Fprintln(e.Human(), "  "+plain.Escape(line))
	}
}
