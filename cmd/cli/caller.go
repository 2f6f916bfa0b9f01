package cli

import (
	"io"

	"mp/internal/progressbar"
)

// The variables with which mp_trainer starts a command. They are not a stable interface.
const (
	// CallerVariable is the file descriptor of a pipe that the caller closes only by exiting.
	CallerVariable = "MPTRAINER_CALLER"
	// ScratchVariable is the caller's temporary folder, which it cannot remove if it is killed.
	ScratchVariable = "MPTRAINER_SCRATCH"
	// barVariable is not empty if the caller displays progress bars.
	barVariable = "MPTRAINER_BAR"
)

// relayBars returns w, as a progressbar.Relay if the caller displays progress bars.
func (e *Env) relayBars(w io.Writer) io.Writer {
	if !e.HasCaller || e.getenv(barVariable) == "" {
		return w
	}
	return progressbar.Relay{Writer: w}
}
