package cluster_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

func runSuccessfully(t *testing.T, command string) (stdout string) {
	t.Helper()
	code, stdout, stderr := cmdtest.Run(strings.Fields(command)...)
	if code != exitcode.Done {
		t.Fatalf("mp %s exited with %d: %s", command, code, stderr)
	}
	return stdout
}

// enterClone changes to a new git repository whose only file is in the source folder coordinator.
func enterClone(t *testing.T) {
	t.Helper()
	t.Chdir(t.TempDir())
	datatest.WriteFile(t, ".", "coordinator/fsm.go", []byte("package coordinator\n"))
	runGit(t, "init", "-q")
}

func runGit(t *testing.T, args ...string) string {
	t.Helper()
	_, err := exec.LookPath("git")
	testenv.Require(t, err == nil, "git is not installed")
	out, err := exec.Command("git", args...).Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func checkGitAddsOnlySource(t *testing.T) {
	t.Helper()
	if got, want := runGit(t, "ls-files", "--others", "--exclude-standard"), "coordinator/fsm.go\n"; got != want {
		t.Errorf("git would add %q, want %q", got, want)
	}
}

func TestCoordinatorInCloneKeepsItsStateApart(t *testing.T) {
	backup := filepath.Join(t.TempDir(), "mp.backup")
	enterClone(t)
	var token string
	t.Run("first start", func(t *testing.T) {
		address, _ := cmdtest.StartTLSCoordinator(t, "--data-dir", "coordinator")
		token = runSuccessfully(t, "token --role client")
		runSuccessfully(t, "coordinator members --coordinator "+address)
		runSuccessfully(t, "token revoke bob --coordinator "+address)
		runSuccessfully(t, "coordinator backup --with-secret --tls on --coordinator "+address+" "+backup)
	})
	checkRestart := func(t *testing.T) {
		address, _ := cmdtest.StartTLSCoordinator(t, "--data-dir", "coordinator")
		runSuccessfully(t, "jobs --coordinator "+address+" --token "+token)
		if got := runSuccessfully(t, "token revoke eve --coordinator "+address); !strings.Contains(got, "bob") {
			t.Errorf("got the revocations %q, want that of bob too", got)
		}

		checkGitAddsOnlySource(t)
		if entries, _ := os.ReadDir("coordinator"); len(entries) != 1 {
			t.Errorf("the source folder has %v, want only fsm.go", entries)
		}
	}
	t.Run("restart", checkRestart)
	t.Run("recovery", func(t *testing.T) {
		runSuccessfully(t, "coordinator members recover coordinator-1")
		checkRestart(t)
	})
	t.Run("restore in another clone", func(t *testing.T) {
		enterClone(t)
		runSuccessfully(t, "coordinator restore --runs "+t.TempDir()+" "+backup)
		checkGitAddsOnlySource(t)
		checkRestart(t)
	})
}

func TestStateThatWasMixedIntoSourceIsFoundAndHidden(t *testing.T) {
	enterClone(t)
	var token string
	t.Run("first start", func(t *testing.T) {
		cmdtest.StartTLSCoordinator(t, "--data-dir", "old")
		token = runSuccessfully(t, "token --role client --data-dir old")
	})
	for _, name := range []string{"secret", "raft", "nats"} {
		if err := os.Rename(filepath.Join("old", name), filepath.Join("coordinator", name)); err != nil {
			t.Fatal(err)
		}
	}

	address, _ := cmdtest.StartTLSCoordinator(t, "--data-dir", "coordinator")
	runSuccessfully(t, "jobs --coordinator "+address+" --token "+token)
	checkGitAddsOnlySource(t)
}
