package worker

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"mp/ops"
	"mp/run/job"
)

// Fault is a failure that a worker injects into one of its own steps, even if it has no shards.
// Drills use it for errors that cannot be caused from outside the process. The step fails exactly
// as it would with the real error.
type Fault struct {
	Kind   FaultKind
	Update int // number of steps that complete before the fault
}

// FaultKind selects the error of a Fault.
type FaultKind string

// Kinds of Fault.
const (
	FaultMemory    FaultKind = "memory"    // a real allocation failure, for 64 TiB
	FaultException FaultKind = "exception" // a real libtorch exception, from mismatched shapes
	FaultDevice    FaultKind = "device"    // a simulated illegal memory access on a GPU
)

// errBadAccess imitates libtorch's error after CUDA has aborted a kernel.
var errBadAccess = errors.New("CUDA error: an illegal memory access was encountered (injected by --fault)")

// ParseFault parses KIND@UPDATE. It returns nil for an empty string. Its errors wrap job.ErrConfig.
func ParseFault(text string) (*Fault, error) {
	if text == "" {
		return nil, nil
	}
	name, number, _ := strings.Cut(text, "@")
	kind := FaultKind(name)
	knownKind := kind == FaultMemory || kind == FaultException || kind == FaultDevice
	if update, err := strconv.Atoi(number); err == nil && update >= 0 && knownKind {
		return &Fault{kind, update}, nil
	}
	return nil, fmt.Errorf("%w: fault %q: want %s, %s or %s, @ and a number of updates",
		job.ErrConfig, text, FaultMemory, FaultException, FaultDevice)
}

// trigger returns the fault's error once enough steps are done, and otherwise nil. f may be nil.
func (f *Fault) trigger(d *ops.Device, done int) error {
	if f == nil || done < f.Update {
		return nil
	}
	return d.Do(context.Background(), func(s *ops.Scope) error {
		switch f.Kind {
		case FaultMemory:
			s.Zeros(ops.Float32, 1<<44)
		case FaultException:
			s.MatMul(s.Zeros(ops.Float32, 2, 3), s.Zeros(ops.Float32, 2, 3))
		case FaultDevice:
			s.Fail(errBadAccess)
		}
		return s.Err()
	})
}
