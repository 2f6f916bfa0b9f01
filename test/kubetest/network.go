package kubetest

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// The node's addresses on the bridge that connects the pods.
const (
	nodeAddress = "10.77.0.1"
	nameServer  = "10.77.0.53"
)

// podAddress returns the IP address of the nth pod.
func podAddress(n int) string { return fmt.Sprintf("10.77.%d.%d", 1+n/250, 1+n%250) }

// netnsEnv is set in the environment of a process that already has its own network namespace.
const netnsEnv = "KUBETEST_ALONE"

// threadNetwork is the network namespace of the calling thread.
const threadNetwork = "/proc/thread-self/ns/net"

// EnterNetworkNamespace moves this process to a new network namespace, with a bridge for the pods.
// It re-executes the program to do so, so call it first. It requires root and iproute2.
func EnterNetworkNamespace() error {
	if os.Getenv(netnsEnv) != "" {
		return runIP("link set lo up", "link add name pods address 02:00:00:00:00:01 type bridge", "link set pods up",
			"address add "+nodeAddress+"/16 dev pods", "address add "+nameServer+"/16 dev pods")
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	runtime.LockOSThread() // exec keeps this thread's namespace
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("create a network namespace: %w", err)
	}
	return syscall.Exec(program, os.Args, append(os.Environ(), netnsEnv+"=1"))
}

// runIP runs commands of ip(8) in the network namespace of the calling thread.
func runIP(commands ...string) error {
	cmd := exec.Command("ip", "-batch", "-")
	cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("ip %q: %w: %s", commands, err, out)
	}
	return nil
}

// podNetwork is a pod's network namespace.
type podNetwork struct {
	namespace *os.File
	link      string // the node's end of the veth pair
}

// newPodNetwork creates the namespace of the nth pod and connects it to the bridge.
func newPodNetwork(n int) (*podNetwork, error) {
	p := &podNetwork{link: fmt.Sprint("pod", n)}
	err := restoreNetworkAfter(func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			p.namespace, err = os.Open(threadNetwork)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	// The next test reuses the IP address. With the same MAC address, the node's ARP cache stays valid.
	create := fmt.Sprintf("link add name %s type veth peer name eth0 address 02:00:00:01:%02x:%02x netns %s", p.link, n>>8, n&255, p.path())
	if err := runIP(create, "link set "+p.link+" master pods up"); err != nil {
		return nil, err
	}
	return p, p.runInside(func() error {
		return runIP("link set lo up", "link set eth0 up", "address add "+podAddress(n)+"/16 dev eth0")
	})
}

// path returns the name by which other processes open the namespace.
func (p *podNetwork) path() string {
	return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), p.namespace.Fd())
}

// runInside calls f on a thread in the namespace.
func (p *podNetwork) runInside(f func() error) error {
	return restoreNetworkAfter(func() error {
		if err := joinNetwork(p.path()); err != nil {
			return err
		}
		return f()
	})
}

func (p *podNetwork) close() {
	_ = runIP("link delete " + p.link) // otherwise the kernel deletes it a little later
	p.namespace.Close()
}

// joinNetwork moves the calling thread, which must be locked, to a network namespace.
func joinNetwork(path string) error {
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer namespace.Close()
	return unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
}

// restoreNetworkAfter calls f, which may change the network namespace of its thread.
func restoreNetworkAfter(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	original, err := os.Open(threadNetwork)
	if err != nil {
		return err
	}
	defer original.Close()
	err = f()
	if err := unix.Setns(int(original.Fd()), unix.CLONE_NEWNET); err != nil {
		panic("kubetest: a thread cannot leave a pod's network: " + err.Error())
	}
	return err
}
