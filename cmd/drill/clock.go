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

	"mp/cmd/cli"
	"mp/protocol/mppb"
)

//go:embed clock/clock.c
var clockSource []byte

// errNoClock is wrapped where no clock can be put under a process.
var errNoClock = errors.New("the clock drill needs Linux on amd64 and a C compiler (cc)")

// wallClock is the wall clock of one process: see clock/clock.c.
type wallClock struct{ path string }

// newClock makes a clock that is right so far, and the environment of the process whose clock it is.
func newClock(ctx context.Context, dir, name string) (wallClock, []string, error) {
	if runtime.GOARCH != "amd64" {
		return wallClock{}, nil, errNoClock
	}
	source, library := filepath.Join(dir, "clock.c"), filepath.Join(dir, "clock.so")
	if !cli.Exists(library) {
		if err := os.WriteFile(source, clockSource, 0o644); err != nil {
			return wallClock{}, nil, err
		}
		if out, err := exec.CommandContext(ctx, "cc", "-O2", "-shared", "-fPIC", "-fno-stack-protector", "-o", library, source).CombinedOutput(); err != nil {
			return wallClock{}, nil, fmt.Errorf("compile clock.c: %w: %s: %w", err, out, errNoClock)
		}
	}
	c := wallClock{filepath.Join(dir, name+".clock")}
	if err := os.WriteFile(c.path, make([]byte, 16), 0o644); err != nil {
		return wallClock{}, nil, err
	}
	return c, []string{"LD_PRELOAD=" + library, "DRILL_CLOCK=" + c.path}, nil
}

// jump sets the clock off by d from now on.
func (c wallClock) jump(d time.Duration) error {
	f, err := os.OpenFile(c.path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(d/time.Second)), 0)
	return errors.Join(err, f.Close())
}

// readings is how often the process has read the clock while it was off.
func (c wallClock) readings() uint64 {
	b, err := os.ReadFile(c.path)
	if err != nil || len(b) < 16 {
		return 0
	}
	return binary.NativeEndian.Uint64(b[8:])
}

func drillClock(ctx context.Context, r *drillRun) error {
	n := r.Nodes[0]
	host, environ, err := newClock(ctx, r.Dir, n.ID)
	if err != nil {
		return err
	}
	n.Signal(9)
	<-n.Done
	n.environ = environ
	if err := r.startNode(n); err != nil {
		return err
	}
	other, environ, err := newClock(ctx, r.Dir, "worker-2")
	if err != nil {
		return err
	}
	if _, err := r.StartWorker(1); err != nil {
		return err
	}
	if _, err := r.startWorkerIn(2, environ); err != nil {
		return err
	}
	if err := r.Submit(ctx, r.spec); err != nil {
		return err
	}
	if err := r.UntilWorkers(ctx, 2); err != nil {
		return err
	}
	if err := r.more(ctx, 5); err != nil {
		return err
	}
	for _, jump := range []struct {
		who   string
		clock wallClock
		by    time.Duration
	}{{"worker 2", other, time.Hour}, {"worker 2", other, -time.Hour}, {n.ID, host, time.Hour}, {n.ID, host, -time.Hour}} {
		at, before := time.Now(), r.heard()
		if err := jump.clock.jump(jump.by); err != nil {
			return err
		}
		read := jump.clock.readings()
		if err := rest(ctx, 3*r.FailAfter); err != nil {
			return err
		}
		if err := r.more(ctx, 5); err != nil {
			return err
		}
		what := fmt.Sprintf("%s, by %s: ", jump.who, cli.Span(jump.by))
		read = jump.clock.readings() - read
		r.check(read > 0, what+"reads of the skewed clock", cli.Thousands(read), "some")
		r.within(what+"longest time without a step", r.longestPause(at), 2*time.Second)
		var said []string
		for _, e := range r.since(before) {
			if isWarning(e) || e.Topic == "leader" || e.Topic == "join" {
				said = append(said, e.Text)
			}
		}
		r.check(len(said) == 0, what+"warnings, leader elections and joins", strings.Join(said, "; "), "none")
	}
	return nil
}

// heard is how many events have come.
func (f *TestCluster) heard() int {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return len(f.Events)
}

// since are the events after the first n.
func (f *TestCluster) since(n int) []*mppb.Event {
	f.Mu.Lock()
	defer f.Mu.Unlock()
	return f.Events[n:]
}
