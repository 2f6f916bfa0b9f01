// Package python embeds the mp_trainer Python package, so that mp can run it in any interpreter
// that has torch. It must never import another package of this module.
package python

import "embed"

// Modules holds the sources of mp_trainer. The patterns match files, because embedding a directory
// would omit names that start with an underscore.
//
//go:embed mp_trainer/*.py mp_trainer/*/*.py
var Modules embed.FS
