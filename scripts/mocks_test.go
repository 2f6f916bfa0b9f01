package scripts

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// mockSystem is a copy of some scripts, and a PATH that has only basic commands and mocks.
type mockSystem struct {
	t    *testing.T
	root string
	env  []string
}

// newMockSystem copies files of the repository.
func newMockSystem(t *testing.T, files ...string) *mockSystem {
	s := &mockSystem{t: t, root: t.TempDir()}
	s.env = []string{"PATH=" + s.root + "/bin", "ROOT=" + s.root, "HOME=" + s.root}
	for _, file := range files {
		text, err := os.ReadFile(filepath.Join("..", file))
		if err != nil {
			t.Fatal(err)
		}
		s.write(file, string(text))
	}

	s.write("bin/.keep", "")
	for name := range strings.FieldsSeq("awk bash chmod cp dirname env find grep ln mkdir mktemp mv realpath rm sed stat tar") {
		path, err := exec.LookPath(name)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(path, filepath.Join(s.root, "bin", name)); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func (s *mockSystem) write(file, text string) {
	s.t.Helper()
	path := filepath.Join(s.root, file)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		s.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
		s.t.Fatal(err)
	}
}

// read returns "" for a missing file.
func (s *mockSystem) read(file string) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.root, file))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.t.Fatal(err)
	}
	return string(text)
}

func (s *mockSystem) mock(file, script string) {
	s.t.Helper()
	s.write(file, "#!/usr/bin/env bash\n"+script+"\n")
}

// run returns a shell command's output, with ROOT in place of the root folder, and its exit status. It has no terminal.
func (s *mockSystem) run(script string) (string, int) {
	s.t.Helper()
	command := exec.CommandContext(s.t.Context(), "bash", "-c", script)
	command.Dir = s.root
	command.Env = s.env
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := command.CombinedOutput()
	if command.ProcessState == nil {
		s.t.Fatal(err)
	}
	return strings.ReplaceAll(string(out), s.root, "ROOT"), command.ProcessState.ExitCode()
}

// expect runs a shell command, and checks its exit status and that its output has the texts in this order.
func (s *mockSystem) expect(script string, status int, texts ...string) string {
	s.t.Helper()
	out, got := s.run(script)
	if got != status {
		s.t.Errorf("%s: exit status %d, want %d:\n%s", script, got, status, out)
	}
	rest := out
	for _, text := range texts {
		_, after, found := strings.Cut(rest, text)
		if !found {
			s.t.Fatalf("%s: the output lacks %q, or has it too early:\n%s", script, text, out)
		}
		rest = after
	}
	return out
}
