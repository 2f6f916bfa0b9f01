package cmdtest

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/cmd/cli"
	"mp/internal/process"
	"mp/test/testutil"
)

// StartProcess runs an mp command in a child process until the test ends.
func StartProcess(t *testing.T, args ...string) *process.Process {
	t.Helper()
	p, err := process.Start(process.Config{Name: args[0], Program: os.Args[0], Args: args, Log: filepath.Join(t.TempDir(), "log")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done })
	return p
}

// StartCoordinator runs `mp coordinator` in a child process until the test ends.
func StartCoordinator(t *testing.T, flags ...string) (p *process.Process, address string) {
	t.Helper()
	p = StartProcess(t, append([]string{"coordinator", "--listen", "127.0.0.1:0", "--data-dir", t.TempDir(), "--http", "none", "--json"}, flags...)...)
	var started struct{ Address string }
	testutil.WaitUntil(t, "the coordinator listens", func() bool {
		for _, line := range process.LastLines(p.Log, 20) {
			if json.Unmarshal([]byte(line), &started) == nil && started.Address != "" {
				return true
			}
		}
		return false
	})
	return p, started.Address
}

// HasExited reports whether p has exited.
func HasExited(p *process.Process) bool {
	select {
	case <-p.Done:
		return true
	default:
		return false
	}
}

// StartTLSCoordinator runs `mp coordinator` with TLS in this process until the test ends. It
// returns the address and a function that returns the output so far.
func StartTLSCoordinator(t *testing.T, args ...string) (address string, output func() string) {
	t.Helper()
	dir := t.TempDir()
	read, write := io.Pipe()
	e := cli.NewEnv(write, io.Discard, func(string) (string, bool) { return "", false })
	root := NewRoot(e)
	root.SetArgs(append([]string{
		"coordinator", "--listen", "127.0.0.1:0", "--http", "none", "--tls", "on", "--data-dir", dir, "--runs", filepath.Join(dir, "runs"),
	}, args...))
	ctx, cancel := context.WithCancel(context.Background())
	exited := make(chan error, 1)
	go func() { exited <- root.ExecuteContext(ctx); write.Close() }()
	var lines []string
	done := make(chan struct{})
	listening := make(chan string, 1)
	ready := make(chan struct{})
	go func() {
		defer close(done)
		in := bufio.NewScanner(read)
		in.Buffer(nil, 1<<20)
		for in.Scan() {
			lines = append(lines, in.Text())
			if _, rest, ok := strings.Cut(in.Text(), "listening on "); ok {
				listening <- strings.TrimSuffix(strings.Split(rest, ";")[0], ",")
			}
			if strings.Contains(in.Text(), "Create tokens on this machine") {
				close(ready)
			}
		}
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-exited; err != nil {
			t.Errorf("coordinator: %v", err)
		}
		<-done
	})
	select {
	case address = <-listening:
	case <-time.After(5 * time.Minute):
		t.Fatal("the coordinator did not print its address")
	}
	<-ready
	return address, func() string { return strings.Join(lines, "\n") }
}
