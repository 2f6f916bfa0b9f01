// Package python embeds mp_trainer, so that mp can run PyTorch's tools in any interpreter that has torch. It must never import anything of the module.
package python

import "embed"

// Modules is the folder mp_trainer.
//
//go:embed mp_trainer/*.py
var Modules embed.FS
