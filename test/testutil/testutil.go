// Package testutil has test helpers for polling, free ports, process state and reading files. It is
// for tests only.
package testutil

import (
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"mp/internal/port"
	"mp/run/metrics"
)

// waitTimeout bounds WaitUntil. It is generous, because a busy machine can be very slow.
const waitTimeout = 3 * time.Minute

// WaitUntil polls ok until it returns true, and fails the test on timeout.
func WaitUntil(t testing.TB, what string, ok func() bool) {
	t.Helper()
	WaitWithin(t, waitTimeout, what, ok)
}

// WaitWithin is WaitUntil with another timeout.
func WaitWithin(t testing.TB, timeout time.Duration, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for start := time.Now(); !ok(); start = time.Now() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out after %v waiting until %s", timeout, what)
		}
		// A costly check, such as a command, must leave the CPU to the process that it waits for.
		time.Sleep(min(max(8*time.Since(start), 5*time.Millisecond), 150*time.Millisecond))
	}
}

// HasExited reports whether a process has exited. A zombie counts as exited.
func HasExited(pid int) bool {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err != nil || strings.Contains(string(text), ") Z ")
}

// FreeAddress returns an unused local address. It stays reserved until the test finishes, even
// while no server listens on it.
func FreeAddress(t testing.TB) string {
	t.Helper()
	address, reservation, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { reservation.Close() })
	return address
}

// Listen listens on a FreeAddress. The caller closes the listener.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", FreeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Get returns the status code and body of an HTTP GET.
func Get(t testing.TB, url string) (code int, text string) {
	t.Helper()
	r, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode, string(body)
}

// Events reads the events in a run's JSON Lines file.
func Events(t testing.TB, path string) []metrics.Event {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	events, err := metrics.Read(f)
	if err != nil {
		t.Fatal(err)
	}
	return events
}

// Files returns the relative paths of all files below dir, including hidden ones.
func Files(t testing.TB, dir string) (all []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			all = append(all, p[len(dir)+1:])
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}
