package checkpoint_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/checkpoint"
	"mp/run/checkpoint/storetest"
)

func TestFolder(t *testing.T) {
	storetest.Run(t, func(t testing.TB) checkpoint.Store { return checkpoint.NewFolder(t.TempDir()) })
	parent := t.TempDir()
	if err := os.WriteFile(filepath.Join(parent, "x"), []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := checkpoint.NewFolder(filepath.Join(parent, "store"))
	if err := s.Put(t.Context(), "a", strings.NewReader("a"), 1); err != nil { // creates the directory
		t.Fatal(err)
	}
	for _, key := range []string{"../x", "a/../../x", filepath.Join(parent, "x"), ""} {
		if r, err := s.Get(t.Context(), key); err == nil {
			r.Close()
			t.Errorf("Get(%q) succeeded, want an error", key)
		}
		if err := s.Put(t.Context(), key, strings.NewReader("y"), 1); err == nil {
			t.Errorf("Put(%q) succeeded, want an error", key)
		}
	}
}
