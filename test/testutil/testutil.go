// Package testutil has what tests of several packages need: waiting for a condition, free ports, the state of processes, and what
// is in files. It is for tests only.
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
	"mp/metrics"
)

// patience bounds every wait: a busy machine may need minutes for what else takes a moment.
const patience = 3 * time.Minute

// Until waits for a condition and fails the test when it does not come true.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v in vain until %s", patience, what)
		}
	}
}

// Ended says whether a process has ended, also one for which its parent has not waited yet.
func Ended(pid int) bool {
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err != nil || strings.Contains(string(text), ") Z ")
}

// FreeAddress returns an address of this machine at which nobody listens. It stays this test's own, also while its server is down.
func FreeAddress(t testing.TB) string {
	t.Helper()
	address, reservation, err := port.Reserve()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { reservation.Close() })
	return address
}

// Listen listens at a FreeAddress. The caller closes the listener.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", FreeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// Get returns the status and the text of a page.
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

// Events returns the events in a file of a run.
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

// Files lists the files below a folder, hidden ones too, with their paths in it.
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
