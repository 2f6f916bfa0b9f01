package verify

import (
	"fmt"

	"mp/internal/cudalibs"
	"mp/run/job"
)

// Other versions of libtorch, cuDNN or cuBLAS may round differently, so a replay with them says nothing about a
// run. A run is verified with the versions of its last segment, and segments with others stay unchecked.

// libraryError is the result of cudalibs.Versions.Difference between this machine and a segment.
type libraryError string

func (e libraryError) Error() string {
	return fmt.Sprintf("%v: this machine has %s, which the run used: verify it with the same versions", job.ErrConfig, string(e))
}

func (libraryError) Unwrap() error { return job.ErrConfig }

// compareLibraries returns a libraryError if this machine's versions differ from those of a run, or nil.
func compareLibraries(machine, run cudalibs.Versions) error {
	if d := machine.Difference(run); d != "" {
		return libraryError(d)
	}
	return nil
}

// describeOtherLibraries returns how the libraries of s differ from those of the run's last segment, or "".
func (r *recording) describeOtherLibraries(s *segment) string {
	return s.startEvent.Difference(r.lastSegment().startEvent.Versions)
}
