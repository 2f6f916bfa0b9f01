package drill

import (
	"context"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"time"

	"mp/internal/ctxtime"
	"mp/internal/perm"
	"mp/internal/quantity"
)

//go:embed clock/clock.c
var clockSource []byte

// errNoFakeClock is wrapped when the wall clock of a process cannot be overridden.
var errNoFakeClock = errors.New("the clock drill needs Linux on amd64 and a C compiler (cc)")

// wallClock controls the wall clock of one process through a shared file; see clock/clock.c.
type wallClock struct{ path string }

// newClock creates a clock with no offset, and on first use compiles the preload library in dir. It
// returns the environment variables that make a process use the clock.
func newClock(ctx context.Context, dir, name string) (wallClock, []string, error) {
	if runtime.GOARCH != "amd64" {
		return wallClock{}, nil, errNoFakeClock
	}

	source := filepath.Join(dir, "clock.c")
	library := filepath.Join(dir, "clock.so")
	if _, statErr := os.Stat(library); statErr != nil {
		if err := os.WriteFile(source, clockSource, perm.File); err != nil {
			return wallClock{}, nil, err
		}
		cc := exec.CommandContext(ctx, "cc", "-O2", "-shared", "-fPIC", "-fno-stack-protector", "-o", library, source)
		if out, err := cc.CombinedOutput(); err != nil {
			return wallClock{}, nil, fmt.Errorf("compile clock.c: %w: %s: %w", err, out, errNoFakeClock)
		}
	}

	c := wallClock{filepath.Join(dir, name+".clock")}
	if err := os.WriteFile(c.path, make([]byte, 16), perm.File); err != nil {
		return wallClock{}, nil, err
	}
	return c, []string{"LD_PRELOAD=" + library, "DRILL_CLOCK=" + c.path}, nil
}

// setOffset sets the clock's offset from the real time, in whole seconds.
func (c wallClock) setOffset(d time.Duration) error {
	f, err := os.OpenFile(c.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(d/time.Second)), 0)
	return errors.Join(err, f.Close())
}

// skewedReads returns how often the process has read the clock while it had an offset.
func (c wallClock) skewedReads() uint64 {
	b, err := os.ReadFile(c.path)
	if err != nil || len(b) < 16 {
		return 0
	}
	return binary.NativeEndian.Uint64(b[8:])
}

// drillClock skews the wall clock of a worker and of the coordinator, and checks that training is
// unaffected.
func drillClock(ctx context.Context, r *drillRun) error {
	n := r.Nodes[0] // the only coordinator; it is restarted with the fake clock
	coordinatorClock, environ, err := newClock(ctx, r.Dir, n.ID)
	if err != nil {
		return err
	}
	n.Kill()
	n.Environ = environ
	if err := r.StartNode(n); err != nil {
		return err
	}

	workerClock, environ, err := newClock(ctx, r.Dir, "worker-2")
	if err != nil {
		return err
	}
	if _, err := r.StartWorker(1); err != nil {
		return err
	}
	if _, err := r.StartWorkerWithEnv(2, environ); err != nil {
		return err
	}

	if err := r.startJob(ctx, 2); err != nil {
		return err
	}

	for _, jump := range []struct {
		process string
		clock   wallClock
		by      time.Duration
	}{{"worker 2", workerClock, time.Hour}, {"worker 2", workerClock, -time.Hour}, {n.ID, coordinatorClock, time.Hour}, {n.ID, coordinatorClock, -time.Hour}} {
		at := time.Now()
		before := r.EventCount()
		if err := jump.clock.setOffset(jump.by); err != nil {
			return err
		}
		read := jump.clock.skewedReads()
		if err := ctxtime.Sleep(ctx, 3*r.FailAfter); err != nil { // three heartbeat timeouts
			return err
		}
		if err := r.waitMoreUpdates(ctx, 5); err != nil {
			return err
		}

		what := fmt.Sprintf("%s, by %s: ", jump.process, quantity.FormatDuration(jump.by))
		read = jump.clock.skewedReads() - read
		// Each check adds an assertion to the drill's result. This one confirms that the process
		// uses the fake clock.
		r.check(read > 0, what+"reads of the skewed clock", quantity.Thousands(read), "some")
		r.checkWithin(what+"longest time without a step", r.LongestPause(at), 2*time.Second)

		var unexpected []string
		for _, e := range r.EventsAfterIndex(before) {
			if isWarning(e) || e.Topic == "leader" || e.Topic == "join" {
				unexpected = append(unexpected, e.Text)
			}
		}
		r.check(len(unexpected) == 0, what+"warnings, leader elections and joins", strings.Join(unexpected, "; "), "none")
	}
	return nil
}
