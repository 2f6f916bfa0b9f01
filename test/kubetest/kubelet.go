package kubetest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/cri-streaming/pkg/streaming/portforward"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"
	utilexec "k8s.io/utils/exec"
)

const kubeletPort = 10250

// serveKubeletAPI serves what the API server calls for `kubectl logs`, `exec` and `port-forward`, until stop is called.
func (n *Node) serveKubeletAPI() (stop func(), err error) {
	mux := http.NewServeMux()
	mux.HandleFunc("/containerLogs/{namespace}/{pod}/{container}", func(w http.ResponseWriter, r *http.Request) {
		lines, _ := strconv.Atoi(r.FormValue("tailLines"))
		io.WriteString(w, n.readLog(r.PathValue("pod"), lines))
	})
	mux.HandleFunc("/exec/{namespace}/{pod}/{container}", func(w http.ResponseWriter, r *http.Request) {
		options, err := remotecommand.NewOptions(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		remotecommand.ServeExec(w, r, n, r.PathValue("pod"), "", "", r.URL.Query()["command"], options,
			time.Hour, time.Minute, remotecommand.SupportedStreamingProtocols)
	})
	mux.HandleFunc("/portForward/{namespace}/{pod}", func(w http.ResponseWriter, r *http.Request) {
		portforward.ServePortForward(w, r, n, r.PathValue("pod"), "", &portforward.V4Options{}, time.Hour, time.Minute, portforward.SupportedProtocols)
	})
	listener, err := net.Listen("tcp", net.JoinHostPort(nodeAddress, strconv.Itoa(kubeletPort)))
	if err != nil {
		return nil, err
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: mux}}
	server.StartTLS()
	return server.Close, nil
}

// readLog returns the last lines of a pod's output, or all if lines is 0.
func (n *Node) readLog(pod string, lines int) string {
	text, _ := os.ReadFile(filepath.Join(n.cfg.Root, "logs", pod+".log")) // missing until the container starts
	all := slices.Collect(strings.Lines(string(text)))
	if lines > 0 {
		all = all[max(0, len(all)-lines):]
	}
	return strings.Join(all, "")
}

// findRunning returns the runner of a pod whose container is running.
func (n *Node) findRunning(name string) (*podRunner, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.pods {
		if r.pod.Name == name && r.process.Load() != nil {
			return r, nil
		}
	}
	return nil, fmt.Errorf("pod %s is not running", name)
}

// Exec runs the image's entrypoint with args in the environment of a running pod. It returns the
// combined output and the exit code.
func (n *Node) Exec(ctx context.Context, name string, args ...string) (string, int, error) {
	var out strings.Builder
	code, err := n.execute(ctx, name, append([]string{n.cfg.Program}, args...), nil, &out, &out)
	return out.String(), code, err
}

// ExecInContainer implements remotecommand.Executor.
func (n *Node) ExecInContainer(
	ctx context.Context, name, _, _ string, command []string, in io.Reader, out, errs io.WriteCloser,
	_ bool, _ <-chan remotecommand.TerminalSize, _ time.Duration,
) error {
	code, err := n.execute(ctx, name, command, in, out, errs)
	if code != 0 {
		return utilexec.CodeExitError{Err: fmt.Errorf("exit code %d", code), Code: code}
	}
	return err
}

func (n *Node) execute(ctx context.Context, name string, command []string, in io.Reader, out, errs io.Writer) (code int, err error) {
	r, err := n.findRunning(name)
	if err != nil {
		return 0, err
	}
	d, err := containerForPod(ctx, n.cfg.API, r.pod, r.ip, n.cfg)
	if err != nil {
		return 0, err
	}
	d.Args, d.Network = command, r.network.path()
	if d.Scratch, err = os.MkdirTemp(filepath.Dir(d.Scratch), "exec-"); err != nil {
		return 0, err
	}
	p, err := d.start(in, out, errs)
	if err != nil {
		return 0, err
	}
	defer context.AfterFunc(ctx, func() { p.signal(killSignal) })()
	<-p.done
	return p.exitCode, nil
}

// PortForward implements portforward.PortForwarder. Like containerd, it connects to the pod's loopback address, and reports
// a broken connection, after which kubectl exits.
func (n *Node) PortForward(_ context.Context, name, _ string, port int32, stream io.ReadWriteCloser) error {
	r, err := n.findRunning(name)
	if err != nil {
		return err
	}
	var conn net.Conn
	err = r.network.runInside(func() (err error) {
		conn, err = net.Dial("tcp4", fmt.Sprint("127.0.0.1:", port))
		return err
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	results := make(chan error, 2)
	go func() { _, err := io.Copy(stream, conn); results <- err }()
	go func() { _, err := io.Copy(conn, stream); results <- err }()
	if err := <-results; err != nil {
		return err
	}
	select {
	case err = <-results:
	case <-time.After(time.Second):
	}
	return err
}
