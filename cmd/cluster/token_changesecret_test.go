package cluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/internal/exitcode"
	"mp/protocol/client"
	"mp/run/job"
	"mp/test/cmdtest"
)

// secureNode is a coordinator with TLS.
type secureNode struct {
	dataDir string
	runs    string
	token   string // its --token
}

func newSecureNode(t *testing.T) secureNode {
	return secureNode{dataDir: t.TempDir(), runs: t.TempDir()}
}

// serve runs the coordinator during body, which gets the flags that select it.
func (n secureNode) serve(t *testing.T, body func(cluster ...string)) error {
	c := servertest.Config(n.dataDir)
	c.NATS = server.NATSNone
	c.Coordinator.RunsDir = n.runs
	ca := &server.CAConfig{Coordinator: &c.Coordinator, DataDir: n.dataDir, Trust: client.Credentials{Token: n.token, TLS: client.TLSOn}}
	if _, err := server.SetUpCA(t.Context(), ca, c.Log); err != nil {
		return err
	}
	return server.Run(t.Context(), c, func(_ context.Context, s *server.Server) error {
		body("--coordinator", s.Coordinator.Address(), "--tls", "on", "--wait", "5m")
		return nil
	})
}

func (n secureNode) mustServe(t *testing.T, body func(cluster ...string)) {
	t.Helper()
	if err := n.serve(t, body); err != nil {
		t.Fatal(err)
	}
}

// accepts starts the coordinator, and reports whether a token can list its jobs.
func (n secureNode) accepts(t *testing.T, token string) (isAccepted bool) {
	t.Helper()
	n.mustServe(t, func(cluster ...string) {
		code, _, _ := cmdtest.Run(append([]string{"jobs", "--token", token}, cluster...)...)
		isAccepted = code == exitcode.Done
	})
	return isAccepted
}

// runCommand returns the output of a command that must succeed.
func runCommand(t *testing.T, args ...string) (stdout, stderr string) {
	t.Helper()
	code, stdout, stderr := cmdtest.Run(args...)
	if code != exitcode.Done {
		t.Fatalf("%q: exit code %d: %s", args, code, stderr)
	}
	return strings.TrimSpace(stdout), stderr
}

func TestRestoreKeepsANewerSecret(t *testing.T) {
	const newSecret = "the secret after the backup"
	original := newSecureNode(t)
	backup := filepath.Join(t.TempDir(), "mp.backup")
	original.mustServe(t, func(cluster ...string) {
		runCommand(t, append([]string{"coordinator", "backup", backup, "--with-secret", "--data-dir", original.dataDir}, cluster...)...)
	})
	oldToken, _ := runCommand(t, "token", "--role", "client", "--data-dir", original.dataDir)
	runCommand(t, "token", "change-secret", "--data-dir", original.dataDir, "--token", newSecret)
	original.mustServe(t, func(...string) {})

	restore := func(t *testing.T, n secureNode, wantMessage string) {
		t.Helper()
		_, stderr := runCommand(t, "coordinator", "restore", backup, "--data-dir", n.dataDir, "--runs", n.runs)
		if !strings.Contains(stderr, wantMessage) {
			t.Errorf("got %q, want %q", stderr, wantMessage)
		}
	}
	wantLockedOut := func(t *testing.T, n secureNode) {
		t.Helper()
		if n.accepts(t, oldToken) {
			t.Error("the old token is valid again")
		}
	}

	t.Run("marked in the runs", func(t *testing.T) {
		n := secureNode{dataDir: t.TempDir(), runs: original.runs}
		restore(t, n, "records that it was changed")
		wantLockedOut(t, n)
	})

	t.Run("in the data directory", func(t *testing.T) {
		n := newSecureNode(t)
		if err := server.WriteSecret(filepath.Join(n.dataDir, server.SecretFile), newSecret); err != nil {
			t.Fatal(err)
		}
		restore(t, n, "stays in effect")
		wantLockedOut(t, n)
	})

	secretFile := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secretFile, []byte(newSecret+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{"MP_TOKEN": newSecret, "MP_TOKEN_FILE": secretFile} {
		t.Run(name, func(t *testing.T) {
			n := newSecureNode(t)
			t.Setenv(name, value)
			restore(t, n, "has another")
			wantLockedOut(t, n)
		})
	}

	t.Run("passed at the start", func(t *testing.T) {
		n := newSecureNode(t)
		restore(t, n, "the secret of that time")
		n.token = newSecret
		if !n.accepts(t, newSecret) {
			t.Error("the new secret is rejected")
		}
		n.token = ""
		wantLockedOut(t, n)
	})

	t.Run("unknown", func(t *testing.T) {
		n := newSecureNode(t)
		restore(t, n, "the secret of that time")
		if !n.accepts(t, oldToken) {
			t.Error("the backup's secret is not restored")
		}
		n.token = newSecret
		if err := n.serve(t, func(...string) {}); !errors.Is(err, job.ErrConfig) {
			t.Errorf("another --token after the first start: got %v, want %v", err, job.ErrConfig)
		}
	})
}

func TestCommandsBeforeTheRestartAskForIt(t *testing.T) {
	t.Parallel()
	n := newSecureNode(t)
	n.mustServe(t, func(cluster ...string) {
		runCommand(t, "token", "change-secret", "--data-dir", n.dataDir)
		cluster = append(cluster, "--data-dir", n.dataDir)
		for _, command := range [][]string{
			{"token", "revoke", "bob"},
			{"coordinator", "backup", filepath.Join(t.TempDir(), "mp.backup")},
			{"coordinator", "members", "remove", "b"},
		} {
			code, _, stderr := cmdtest.Run(append(command, cluster...)...)
			if code != exitcode.BadInput {
				t.Errorf("%q: got exit code %d, want %d", command, code, exitcode.BadInput)
			}
			cmdtest.WantAll(t, stderr, "tokens remain valid", "restart every coordinator")
		}
	})
}

func TestRevokeWarnsOfAnUnusedName(t *testing.T) {
	t.Parallel()
	n := newSecureNode(t)
	n.mustServe(t, func(cluster ...string) {
		token, _ := runCommand(t, "token", "--role", "client", "--name", "bob", "--data-dir", n.dataDir)
		runCommand(t, append([]string{"jobs", "--token", token}, cluster...)...)
		revoke := func(name string) string {
			_, stderr := runCommand(t, append([]string{"token", "revoke", name, "--data-dir", n.dataDir}, cluster...)...)
			return stderr
		}

		cmdtest.WantAll(t, revoke("Bob"), "warning:", `if you meant "bob"`)
		cmdtest.WantAll(t, revoke("charlotte"), "warning:", "check its spelling")
		for _, name := range []string{"bob", "--all"} {
			if got := revoke(name); strings.Contains(got, "warning") {
				t.Errorf("%s: got %q, want no warning", name, got)
			}
		}
	})
}
