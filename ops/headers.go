package ops

import "embed"

// Go's build cache ignores headers in subdirectories unless they are embedded. The linker discards them.
//
//lint:ignore U1000 only the directive matters
//go:embed csrc/*.h csrc/packed/*.h
var headers embed.FS
