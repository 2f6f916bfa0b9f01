package atomicfile

import (
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// A process that is being started holds copies of our files until it runs its own program.
func TestALockEndsWithItsOwner(t *testing.T) {
	path := filepath.Join(t.TempDir(), "a")
	f, err := OpenPart(path)
	if err != nil {
		t.Fatal(err)
	}
	inherited, err := unix.Dup(int(f.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(inherited)
	if _, err := OpenPart(path); err == nil {
		t.Fatal("two may write the file at once")
	}
	if err := CloseLocked(f); err != nil {
		t.Fatal(err)
	}
	if f, err = OpenPart(path); err != nil {
		t.Fatalf("the file is closed: %v", err)
	}
	CloseLocked(f)
}
