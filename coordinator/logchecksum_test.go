package coordinator

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestAlteredCommandIsRefusedAtStartup(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	n := c.leader()
	c.submit(testSpec)
	c.stopNode(n, ErrCrash)
	path := filepath.Join(n.cfg.DataDir, logFile)
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, bytes.ReplaceAll(content, []byte(`"epochs":1000`), []byte(`"epochs":3000`)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := New(n.cfg); !errors.Is(err, ErrCorrupt) {
		t.Errorf("got %v, want ErrCorrupt", err)
	}
}
