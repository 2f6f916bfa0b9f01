// Package exitcode defines the exit codes of mp, for commands and for the code that supervises them.
package exitcode

import "errors"

// Exit codes. Scripts and Kubernetes use them to decide whether to restart the process.
const (
	Done     = 0
	Failed   = 1
	BadInput = 64 // bad configuration or data: the same command fails again
	Drained  = 85 // stopped on request with all state saved: restart to resume
)

// ErrDrained is returned by a command that stopped on request and can be resumed.
var ErrDrained = errors.New("stopped on request; restart to resume")
