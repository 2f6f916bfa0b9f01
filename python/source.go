// Package python embeds the modules of mp_trainer that compute a network from PyTorch, so that mp can let PyTorch train one beside it. It
// must never import anything of the module.
package python

import "embed"

// Network are the modules that mp_trainer.exported needs, in the folder mp_trainer.
//
//go:embed mp_trainer/exported.py mp_trainer/exportgraph.py
var Network embed.FS
