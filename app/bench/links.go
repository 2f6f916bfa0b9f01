package bench

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mp/run/job"
)

// links simulates machines that a switch connects. Each is a network namespace without any other connection. The kernel
// limits the bandwidth, because the drills' network, which forwards packets in Go, would compete for the cores.
type links struct {
	namespaces []*os.File // the machines, then the switch; they have no names, so they end with this process
}

// linkInterface is the name of every machine's interface.
const linkInterface = "eth0"

func linkAddress(machine int) string { return fmt.Sprint("10.78.0.", machine+1) }

// newLinks gives each machine a full-duplex link of mbit Mbit/s. The caller must close the result.
func newLinks(ctx context.Context, machines int, mbit float64) (*links, error) {
	l := &links{}
	if err := l.connect(ctx, machines, mbit); err != nil {
		l.close()
		return nil, fmt.Errorf("%w: --link-speed needs root, nsenter, and ip and tc of iproute2: %w", job.ErrConfig, err)
	}
	return l, nil
}

func (l *links) connect(ctx context.Context, machines int, mbit float64) error {
	for range machines + 1 {
		namespace, err := newNetworkNamespace()
		if err != nil {
			return fmt.Errorf("create a network namespace: %w", err)
		}
		l.namespaces = append(l.namespaces, namespace)
	}
	var err error
	run := func(namespace int, format string, args ...any) {
		if err != nil {
			return
		}
		line := fmt.Sprintf(format, args...)
		if out, failed := l.command(ctx, namespace, strings.Fields(line)).CombinedOutput(); failed != nil {
			err = fmt.Errorf("%s: %w: %s", line, failed, strings.TrimSpace(string(out)))
		}
	}
	const limit = "tc qdisc add dev %s root tbf rate %fmbit burst %d latency 50ms"
	burst, hub := max(128<<10, int(mbit*125)), machines // the bytes of a millisecond, and at least two offloaded segments
	run(hub, "ip link add name switch up type bridge")
	for m := range machines {
		port := fmt.Sprint("port", m)
		run(hub, "ip link add name %s up master switch type veth peer name %s netns %s", port, linkInterface, l.path(m))
		run(hub, limit, port, mbit, burst)
		run(m, "ip address add %s/24 dev %s", linkAddress(m), linkInterface)
		run(m, "ip link set dev lo up")
		run(m, "ip link set dev %s up", linkInterface)
		run(m, limit, linkInterface, mbit, burst)
	}
	return err
}

func newNetworkNamespace() (namespace *os.File, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked, so the thread exits with the goroutine
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			namespace, err = os.Open("/proc/thread-self/ns/net")
		}
	}()
	<-done
	return namespace, err
}

func (l *links) path(namespace int) string {
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), l.namespaces[namespace].Fd())
}

// command returns a command that runs args in a namespace.
func (l *links) command(ctx context.Context, namespace int, args []string) *exec.Cmd {
	return exec.CommandContext(ctx, "nsenter", slices.Concat([]string{"--net=" + l.path(namespace), "--"}, args)...)
}

func (l *links) close() {
	for _, namespace := range l.namespaces {
		namespace.Close()
	}
}
