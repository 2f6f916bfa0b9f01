package localcluster

import "errors"

// Exit codes; scripts and Kubernetes decide by them whether to start the process again.
const (
	ExitDone     = 0
	ExitFailed   = 1
	ExitBadInput = 64 // bad configuration or data: the same command fails again
	ExitDrained  = 85 // stopped on request with everything saved: start me again
)

// ErrDrained is returned by a verb that stopped on request and can go on where it stopped.
var ErrDrained = errors.New("stopped on request; restart to resume")
