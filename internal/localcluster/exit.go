package localcluster

import "errors"

// Exit codes. Scripts and Kubernetes use them to decide whether to restart the process.
const (
	ExitDone     = 0
	ExitFailed   = 1
	ExitBadInput = 64 // bad configuration or data: the same command fails again
	ExitDrained  = 85 // stopped on request with all state saved: restart to resume
)

// ErrDrained is returned by a command that stopped on request and can be resumed.
var ErrDrained = errors.New("stopped on request; restart to resume")
