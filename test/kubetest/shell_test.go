package kubetest

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// commandTimeout limits one command of a userShell.
const commandTimeout = 10 * time.Minute

// userShell is a bash session with mp and kubectl, outside the cluster's DNS.
type userShell struct {
	t       *testing.T
	input   io.Writer
	codes   io.Reader // one exit code per command
	outputs string    // directory with each command's output
	count   int
	kill    func()
}

// startShell starts the administrator's session in the fixture's directory.
func (f *fixture) startShell(p *controlPlane) *userShell {
	t := f.t
	cmd := exec.Command("bash", "-o", "pipefail")
	path := filepath.Dir(f.mp) + ":" + requireEnv(t, "CONTROL_PLANE") + ":" + os.Getenv("PATH")
	cmd.Env = append(os.Environ(), "PATH="+path, "KUBECONFIG="+p.kubeconfig, "KUBECACHEDIR="+t.TempDir(), "XDG_CACHE_HOME="+t.TempDir())
	cmd.Dir, cmd.SysProcAttr = f.root, &syscall.SysProcAttr{Setpgid: true}
	s := &userShell{t: t, outputs: t.TempDir(), kill: func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }}
	var err error
	if s.input, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if s.codes, err = cmd.StdoutPipe(); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.kill(); _ = cmd.Wait() })
	return s
}

// startUserShell starts a session of the user "first" or "second", who has only the rights of the group mp-users.
func (f *fixture) startUserShell(p *controlPlane, user string) *userShell {
	s := f.startShell(p)
	s.run(fmt.Sprintf(`cp "$KUBECONFIG" %[1]s.kubeconfig && KUBECONFIG=$PWD/%[1]s.kubeconfig && kubectl config set-credentials a --token=%[1]s`, user))
	s.run("! kubectl auth can-i create persistentvolumes")
	return s
}

// run returns the output of a command, and fails the test unless it succeeds.
func (s *userShell) run(command string) string {
	s.t.Helper()
	s.count++
	file, start, code := filepath.Join(s.outputs, fmt.Sprint(s.count)), time.Now(), -1
	defer time.AfterFunc(commandTimeout, s.kill).Stop()
	fmt.Fprintf(s.input, "{ %s\n} </dev/null >%q 2>&1; echo $?\n", command, file)
	_, err := fmt.Fscanln(s.codes, &code)
	output, _ := os.ReadFile(file)
	s.t.Logf("$ %s   # %.0f s\n%s", command, time.Since(start).Seconds(), output)
	if code != 0 {
		s.t.Fatalf("exit code %d (%v)", code, err)
	}
	return string(output)
}
