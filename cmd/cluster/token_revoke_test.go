package cluster

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/coordinator/server/servertest"
	"mp/internal/exitcode"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

func TestRevocationsOutliveARestore(t *testing.T) {
	t.Parallel()
	const secret = "the secret of a restored cluster"
	// serve runs a coordinator during body. Its argument runs a command with a token, and returns the error output if it fails.
	serve := func(dir, runs string, body func(mp func(token string, args ...string) string, s *server.Server)) {
		t.Helper()
		c := servertest.Config(dir)
		c.NATS, c.Coordinator.RunsDir = server.NATSNone, runs
		ca := &server.CAConfig{Coordinator: &c.Coordinator, DataDir: dir, Trust: client.Credentials{Token: secret, TLS: client.TLSOn}}
		if _, err := server.SetUpCA(t.Context(), ca, c.Log); err != nil {
			t.Fatal(err)
		}
		err := server.Run(t.Context(), c, func(_ context.Context, s *server.Server) error {
			body(func(token string, args ...string) string {
				code, _, stderr := cmdtest.Run(append(args, "--coordinator", s.Coordinator.Address(), "--token", token, "--tls", "on", "--wait", "5m")...)
				if code == exitcode.Done {
					return ""
				}
				return "failed: " + stderr
			}, s)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	newToken := func() string {
		_, token, _ := cmdtest.Run("token", "--role", "coordinator", "--name", "bob", "--token", secret)
		return strings.TrimSpace(token)
	}
	runs, backup, revoked := t.TempDir(), filepath.Join(t.TempDir(), "mp.backup"), newToken()
	serve(t.TempDir(), runs, func(mp func(string, ...string) string, _ *server.Server) {
		if failure := mp(secret, "coordinator", "backup", backup) + mp(secret, "token", "revoke", "bob"); failure != "" {
			t.Fatal(failure)
		}
	})
	reissued, restored := newToken(), filepath.Join(t.TempDir(), "new")
	_, _, stderr := cmdtest.Run("coordinator", "restore", backup, "--data-dir", restored, "--runs", runs)
	cmdtest.WantAll(t, stderr, "warning: tokens that were revoked after", "mp token revoke")
	if info, err := os.Stat(restored); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the restored directory is %v (%v), want a private one", info, err)
	}

	// The second start lacks the copy in --runs, and so depends on what the first one has replicated.
	for _, runs := range []string{runs, t.TempDir()} {
		serve(restored, runs, func(mp func(string, ...string) string, s *server.Server) {
			cmdtest.WantAll(t, mp(revoked, "jobs"), "was revoked")
			if failure := mp(reissued, "jobs"); failure != "" {
				t.Errorf("the reissued token %s", failure)
			}
			testutil.WaitUntil(t, "the revocation is replicated", func() bool {
				return slices.ContainsFunc(s.Coordinator.JobEvents("", 0), func(e *mppb.Event) bool { return e.Topic == membership.TopicRevoke })
			})
		})
	}
}
