package metrics

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"mp/internal/rundir"
)

// After an error, Tail continues where it stopped, with no event lost, repeated or out of order.
func TestTailKeepsOrderAfterErrors(t *testing.T) {
	dir := t.TempDir()
	write := func(name string, seconds ...int) {
		var text string
		for _, s := range seconds {
			text += fmt.Sprintf(`{"kind":"step","time":"2026-01-02T15:04:0%dZ"}`+"\n", s)
		}
		if err := errors.Join(os.RemoveAll(filepath.Join(dir, name)), os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	write(rundir.MetricsFile, 2, 3, 5)
	if err := os.MkdirAll(filepath.Join(dir, rundir.EventsFile, "a folder opens, but cannot be read"), 0o755); err != nil {
		t.Fatal(err)
	}
	var got []int
	tail, rejected := Tail{Dir: dir}, 3
	read := func() error {
		return tail.Read(func(e Event) error {
			if e.Time.Second() == rejected {
				rejected = 0
				return errors.New("rejected")
			}
			got = append(got, e.Time.Second())
			return nil
		})
	}
	if err := read(); !errors.Is(err, syscall.EISDIR) {
		t.Fatalf("got %v, want the read error", err)
	}
	write(rundir.EventsFile, 1, 4, 6)
	if read() == nil || read() != nil || !slices.Equal(got, []int{1, 2, 3, 4, 5, 6}) {
		t.Errorf("got the events %v, want 1 to 6 after one error", got)
	}
}
