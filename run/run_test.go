package run

import (
	"errors"
	"mp/run/checkpoint"
	"mp/test/testutil"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const (
	runInfo = `{"version": 2, "uid": "a"}`
	oldJob  = "model: simplenet\nimage-size: 32\nval-batch: 100\nscale: none\ninterpolation: bilinear\nprint-freq: 10\nkeep-checkpoints: 1\n"
	userJob = "model: simplenet\n"
	event   = `{"time": "2026-01-02T03:04:05Z", "kind": "story", "story": {"topic": "job"}}` + "\n"
	stamped = "20260102-030405-first"
)

type files map[string]string

// writeDir creates a directory of old files. A content of "->TARGET" makes a link.
func writeDir(t *testing.T, name string, all files) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), name)
	for name, content := range all {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if target, isLink := strings.CutPrefix(content, "->"); isLink {
			err = errors.Join(err, os.Symlink(target, path))
		} else {
			err = errors.Join(err, os.WriteFile(path, []byte(content), 0o644), os.Chtimes(path, time.Time{}, time.Unix(1, 0)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func checkFiles(t *testing.T, dir, want string) {
	t.Helper()
	var left []string
	if _, err := os.Stat(dir); err == nil {
		left = testutil.Files(t, dir)
	}
	if got := strings.Join(left, " "); got != want {
		t.Errorf("got files %q, want %q", got, want)
	}
}

func TestRemove(t *testing.T) {
	for _, c := range []struct {
		name, dir string
		files     files
		err       error
		left      string
	}{
		{"never started", stamped, files{"job.yaml": oldJob}, nil, ""},
		{"renamed", "a", files{"job.yaml": oldJob, "events.jsonl": event}, nil, ""},
		{"killed", "a", files{"run.json": runInfo, "job.yaml": "\x00", ".writing-A": "", "checkpoints/.arriving-best-1/x": ""}, nil, ""},
		{"copied job", "a", files{"job.yaml": oldJob}, ErrOrigin, "job.yaml"},
		{"copied log", "a", files{"job.yaml": userJob, "events.jsonl": event}, ErrOrigin, "events.jsonl job.yaml"},
		{"only names", stamped, files{"job.yaml": userJob, "events.jsonl": "{}\n"}, ErrOrigin, "events.jsonl job.yaml"},
		{"newer", stamped, files{"job.yaml": oldJob, "run.json": `{"version": 99}`}, checkpoint.ErrRunVersion, "job.yaml run.json"},
		{"user's job", "a", files{"run.json": runInfo, "job.yaml": userJob}, nil, "job.yaml"},
		{"inputs", stamped, files{"job.yaml": oldJob + "init: inputs/a.pth\n", "inputs/a.pth": "", "inputs/b.pth": ""}, nil, "inputs/b.pth"},
		{"nested run", "a", files{"run.json": runInfo, "report/b/run.json": runInfo}, nil, "report/b/run.json"},
		{"folder named like a file", "a", files{"run.json": runInfo, "checkpoints/best/a": ""}, nil, "checkpoints/best/a"},
		{"links", "a", files{"run.json": runInfo, "checkpoints": "->disk", "disk/latest": "", "verify.json": "->disk/latest"}, nil,
			"checkpoints disk/latest verify.json"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := writeDir(t, c.dir, c.files)
			if err := Remove(dir); !errors.Is(err, c.err) {
				t.Errorf("got error %v, want %v", err, c.err)
			}
			checkFiles(t, dir, c.left)
		})
	}
	t.Run("link to a run", func(t *testing.T) {
		dir := writeDir(t, "runs", files{"a/run.json": runInfo, "b": "->a"})
		if err := Remove(dir + "/b/"); err != nil {
			t.Error(err)
		}
		checkFiles(t, dir, "a/run.json")
	})
	t.Run("active", func(t *testing.T) {
		dir := writeDir(t, "a", files{"run.json": runInfo})
		lock, err := checkpoint.Lock(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer lock.Close()
		if err := Remove(dir); !errors.Is(err, checkpoint.ErrInUse) {
			t.Errorf("got error %v, want %v", err, checkpoint.ErrInUse)
		}
		checkFiles(t, dir, "run.json")
	})
}

func TestJobYAML(t *testing.T) {
	read := func(t *testing.T, content string) string {
		t.Helper()
		text, err := JobYAML(os.DirFS(writeDir(t, "a", files{"job.yaml": content})))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	migrated := read(t, oldJob)
	if want := "val-from: pack"; !strings.Contains(migrated, want) {
		t.Errorf("no %q in\n%s", want, migrated)
	}
	for name, content := range map[string]string{"migrated": migrated, "partial": userJob, "unknown option": oldJob + "warp: 9\n"} {
		t.Run(name, func(t *testing.T) {
			if got := read(t, content); got != content {
				t.Errorf("got %q, want %q", got, content)
			}
		})
	}
}
