package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/protocol/trust"
	"mp/run/job"
)

// links simulates machines that a switch connects. Each is a network namespace without any other connection. The kernel
// limits the bandwidth, because the drills' network, which forwards packets in Go, would compete for the cores.
type links struct {
	namespaces []*os.File // the machines, then the switch; they have no names, so they end with this process
}

// linkInterface is the name of every machine's interface.
const linkInterface = "eth0"

const linkPrefix = "10.78.0."

func linkAddress(machine int) string { return fmt.Sprint(linkPrefix, machine+1) }

func switchPort(machine int) string { return fmt.Sprint("port", machine) }

// newLinks gives each machine a full-duplex link of mbit Mbit/s. The caller must close the result.
func newLinks(ctx context.Context, machines int, mbit float64) (*links, error) {
	l := &links{}
	if err := l.connect(ctx, machines, mbit); err != nil {
		l.close()
		return nil, fmt.Errorf("%w: simulated links need root, nsenter, and ip and tc of iproute2: %w", job.ErrConfig, err)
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

	script := linkScript{links: l}
	hub := machines
	script.run(ctx, hub, "ip link add name switch up type bridge")
	for m := range machines {
		script.run(ctx, hub, "ip link add name %s up master switch type veth peer name %s netns %s", switchPort(m), linkInterface, l.path(m))
		script.run(ctx, m, "ip address add %s/24 dev %s", linkAddress(m), linkInterface)
		script.run(ctx, m, "ip link set dev lo up")
		script.run(ctx, m, "ip link set dev %s up", linkInterface)
	}
	if script.err != nil {
		return script.err
	}
	return l.setSpeed(ctx, mbit, max(128<<10, int(mbit*125))) // the bytes of a millisecond, and at least two offloaded segments
}

// setSpeed limits every link to mbit Mbit/s in each direction. An idle link sends burst bytes without delay.
func (l *links) setSpeed(ctx context.Context, mbit float64, burst int) error {
	const limit = "tc qdisc replace dev %s root tbf rate %fmbit burst %d latency 50ms"
	script := linkScript{links: l}
	hub := len(l.namespaces) - 1
	for m := range hub {
		script.run(ctx, hub, limit, switchPort(m), mbit, burst)
		script.run(ctx, m, limit, linkInterface, mbit, burst)
	}
	return script.err
}

// jumboMTU is the usual MTU of data centers, in bytes.
const jumboMTU = 9000

// tuneTCP lets TCP reach the links' speed. Jumbo frames lower the cost of headers from 5 % to 1 %, and CUBIC replaces the
// host's congestion control, since BBR does not keep these links busy.
func (l *links) tuneTCP(ctx context.Context) error {
	script := linkScript{links: l}
	hub := len(l.namespaces) - 1
	for m := range hub {
		script.run(ctx, hub, "ip link set dev %s mtu %d", switchPort(m), jumboMTU)
		script.run(ctx, m, "ip link set dev %s mtu %d", linkInterface, jumboMTU)
		script.run(ctx, m, "ip route replace %s0/24 dev %s congctl cubic", linkPrefix, linkInterface)
	}
	return script.err
}

// readSentBytes returns the bytes that a machine has sent, including packet headers.
func (l *links) readSentBytes(ctx context.Context, machine int) (int64, error) {
	c := l.command(ctx, machine, []string{"ip", "-json", "-statistics", "link", "show", "dev", linkInterface})
	out, err := c.Output()
	if err != nil {
		return 0, fmt.Errorf("read the counters of a link: %w", wrapExitError(c, err))
	}
	var interfaces [1]struct {
		Stats64 struct{ TX struct{ Bytes int64 } }
	}
	if err := json.Unmarshal(out, &interfaces); err != nil {
		return 0, fmt.Errorf("parse the counters of a link: %w", err)
	}
	return interfaces[0].Stats64.TX.Bytes, nil
}

// linkScript runs commands in namespaces until one fails.
type linkScript struct {
	links *links
	err   error
}

func (s *linkScript) run(ctx context.Context, namespace int, format string, args ...any) {
	if s.err != nil {
		return
	}
	line := fmt.Sprintf(format, args...)
	if out, err := s.links.command(ctx, namespace, strings.Fields(line)).CombinedOutput(); err != nil {
		s.err = fmt.Errorf("%s: %w: %s", line, err, strings.TrimSpace(string(out)))
	}
}

// newLinkIdentity returns a worker's certificate, which the other ranks accept.
func newLinkIdentity() (*trust.Identity, error) {
	authority, err := trust.NewAuthority("only the benchmark can reach these links", time.Now)
	if err != nil {
		return nil, err
	}
	return authority.Identity(trust.Principal{Role: trust.Worker, Name: "bench"})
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

// command returns a command that runs args in a namespace, where gloo uses the link.
func (l *links) command(ctx context.Context, namespace int, args []string) *exec.Cmd {
	c := exec.CommandContext(ctx, "nsenter", slices.Concat([]string{"--net=" + l.path(namespace), "--"}, args)...)
	c.Env = append(c.Environ(), "GLOO_SOCKET_IFNAME="+linkInterface)
	return c
}

func (l *links) close() {
	for _, namespace := range l.namespaces {
		namespace.Close()
	}
}
