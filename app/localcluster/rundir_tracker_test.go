package localcluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/job"
)

// No file written to the original path is lost when the run directory is renamed or moved.
func TestRunDirTracker(t *testing.T) {
	write := func(path, text string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if _, err := f.WriteString(text); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, to, news string
		end            string // final path
		between        bool   // write to the original path before reconcile runs
	}{
		{"nothing", "runs/a", "", "runs/a", false},
		{"renamed", "runs/nice", "was renamed to", "runs/nice", false},
		{"renamed, and written to", "runs/nice", "was renamed to", "runs/nice", true},
		{"moved", "elsewhere", "has been moved back", "runs/a", false},
		{"moved, and written to", "elsewhere", "has been moved back", "runs/a", true},
		{"the folder of runs is renamed", "old/a", "has been moved back", "runs/a", false},
		{"removed", "", "was deleted", "runs/a", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			write("runs/a/metrics.jsonl", "1\n")
			write("runs/a/checkpoints/one/model", "one")
			write("runs/a/checkpoints/latest", "one")
			p, err := trackRunDir("runs/a", job.Spec{Data: "images"})
			if err != nil {
				t.Fatal(err)
			}
			switch {
			case c.to == "":
				err = os.RemoveAll("runs/a")
			case strings.HasPrefix(c.to, "old/"):
				err = os.Rename("runs", "old")
			case c.to != "runs/a":
				err = os.Rename("runs/a", c.to)
			}
			if err != nil {
				t.Fatal(err)
			}
			if c.between {
				write("runs/a/metrics.jsonl", "2\n")
				write("runs/a/checkpoints/two/model", "two")
				if err := os.WriteFile("runs/a/checkpoints/latest", []byte("two"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if news, err := p.reconcile(); err != nil || !strings.Contains(news, c.news) || (news == "") != (c.news == "") {
				t.Fatalf("got %q, %v, want %q", news, err, c.news)
			}
			if news, err := p.reconcile(); news != "" || err != nil {
				t.Errorf("second call: got %q, %v, want no warning", news, err)
			}
			write("runs/a/metrics.jsonl", "3\n")
			if got := p.currentPath(); got != c.end {
				t.Errorf("got path %s, want %s", got, c.end)
			}
			if err := p.release(); err != nil {
				t.Fatal(err)
			}
			want := map[string]string{"metrics.jsonl": "1\n3\n", "checkpoints/one/model": "one", "checkpoints/latest": "one"}
			if c.between {
				want["metrics.jsonl"], want["checkpoints/latest"], want["checkpoints/two/model"] = "1\n2\n3\n", "two", "two"
			}
			if c.to == "" {
				want = map[string]string{"metrics.jsonl": "3\n"}
			}
			for name, text := range want {
				if got, err := os.ReadFile(filepath.Join(c.end, name)); err != nil || string(got) != text {
					t.Errorf("%s has %q, %v, want %q", name, got, err, text)
				}
			}
			if all, _ := filepath.Glob("*/a"); c.end != "runs/a" && len(all) > 0 {
				t.Errorf("the original path still exists: %v", all)
			}
		})
	}
}
