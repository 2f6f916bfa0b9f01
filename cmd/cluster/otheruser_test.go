package cluster

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// otherUser runs a copy of the test binary as another user of this machine.
type otherUser struct {
	t       *testing.T
	program string
	home    string
}

const otherUserID = 4711

// newOtherUser skips the test unless it runs as root, which is required to switch users.
func newOtherUser(t *testing.T) otherUser {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can start a process as another user")
	}
	home, err := os.MkdirTemp("", "mp-stranger-") // t.TempDir is not accessible to other users
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(home) })
	s := otherUser{t, filepath.Join(home, "mp"), home}
	program, err := os.ReadFile(os.Args[0])
	if err == nil {
		err = os.WriteFile(s.program, program, 0o755)
	}
	if err == nil {
		err = os.Chown(home, otherUserID, otherUserID)
	}
	if err != nil {
		t.Fatal(err)
	}
	if _, output := s.run("version"); !strings.Contains(output, "mp ") {
		t.Skipf("another user cannot start this program: %s", output)
	}
	return s
}

// command prepares mp to run as the other user.
func (s otherUser) command(args ...string) *exec.Cmd {
	c := exec.CommandContext(s.t.Context(), s.program, args...)
	c.Dir, c.Env = s.home, append(process.ChildEnv(os.Environ()), "HOME="+s.home)
	c.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: otherUserID, Gid: otherUserID}}
	return c
}

func (s otherUser) run(args ...string) (code int, output string) {
	c := s.command(args...)
	out, _ := c.CombinedOutput()
	return c.ProcessState.ExitCode(), string(out)
}

// This is the procedure of SECURITY.md.
func TestRootBacksUpAServiceAccountAsThatUser(t *testing.T) {
	t.Parallel()
	s := newOtherUser(t)
	dir := t.TempDir()
	address := testutil.FreeAddress(t)
	service := s.command("coordinator", "--listen", address, "--http", "none")
	if err := service.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { service.Wait() }) // its context has killed it

	file, err := os.OpenFile(filepath.Join(dir, "mp.backup"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	backup := s.command("coordinator", "backup", "/dev/stdout", "--coordinator", address, "--wait", "1m")
	backup.Stdout = file
	if err := backup.Run(); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := cmdtest.Run("coordinator", "restore", file.Name(), "--data-dir", filepath.Join(dir, "data"), "--runs", filepath.Join(dir, "runs"))
	if code != exitcode.Done {
		t.Errorf("restore: exit code %d: %s", code, stderr)
	}

	_, _, stderr = cmdtest.Run("coordinator", "backup", filepath.Join(dir, "direct.backup"), "--coordinator", address)
	if want := "sudo -u '#4711'"; !strings.Contains(stderr, want) {
		t.Errorf("as root: got %q, want a refusal with %q", stderr, want)
	}
}

// Other users of the machine cannot access a coordinator, and their error names its owner. The
// owner needs no password.
func TestAnotherUserIsKeptOut(t *testing.T) {
	t.Parallel()
	s := newOtherUser(t)
	dir, address, page := t.TempDir(), testutil.FreeAddress(t), testutil.FreeAddress(t)
	p, err := process.Start(process.Config{Name: "mp coordinator", Program: os.Args[0], Log: filepath.Join(dir, "log"),
		Args: []string{"coordinator", "--listen", address, "--http", page, "--data-dir", filepath.Join(dir, "data"), "--runs", filepath.Join(dir, "runs")}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done })
	testutil.WaitUntil(t, "the coordinator responds to its owner", func() bool {
		code, stdout, _ := cmdtest.Run("jobs", "--coordinator", address, "--wait", "1s")
		return code == exitcode.Done && strings.Contains(stdout, "no jobs")
	})
	if resp, err := http.Get("http://" + page + "/api/runs"); err != nil || resp.StatusCode != http.StatusOK {
		t.Errorf("web page as the owner: got %v, %v", resp, err)
	}
	images := filepath.Join(s.home, "images")
	if code, output := s.run("data", "synth", images, "--classes", "2", "--train-images", "8", "--val-images", "4", "-q"); code != exitcode.Done {
		t.Fatal(output)
	}
	for name, args := range map[string][]string{
		"list": {"jobs"}, "watch": {"watch", "job-1"}, "cancel": {"jobs", "cancel", "job-1"}, "fetch": {"jobs", "fetch", "job-1"},
		"back up": {"coordinator", "backup", "x.backup"}, "join": {"worker", "--cpu", "--data", images}, "submit": {"submit"},
	} {
		code, output := s.run(append(args, "--coordinator", address)...)
		if code == exitcode.Done || !strings.Contains(output, "this coordinator belongs to user root, and you are user #4711") {
			t.Errorf("%s: exit code %d, output %q; want an error that names the owner", name, code, output)
		}
		t.Logf("%s: %s", name, output)
	}
	fetch := exec.Command("bash", "-c", `exec 3<>/dev/tcp/${0%:*}/${0#*:}; printf 'GET /api/runs HTTP/1.0\r\nHost: localhost\r\n\r\n' >&3; cat <&3`, page)
	fetch.Dir, fetch.SysProcAttr = s.home, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: otherUserID, Gid: otherUserID}}
	output, _ := fetch.CombinedOutput()
	if !strings.Contains(string(output), "401 Unauthorized") || !strings.Contains(string(output), "you are user #4711") {
		t.Errorf("web page as another user: got %q", output)
	}
}
