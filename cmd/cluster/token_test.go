package cluster

import (
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/protocol/trust"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// runPrintedTokenCommand runs the `mp token` command found in a coordinator's output and returns
// the token. The output has a command instead of a token because others may be able to read it.
func runPrintedTokenCommand(t *testing.T, text string) string {
	t.Helper()
	_, rest, _ := strings.Cut(text, "MP_TOKEN=$(mp ")
	command, _, ok := strings.Cut(rest, ")")
	if !ok {
		t.Fatalf("no token command in %q", text)
	}
	code, stdout, stderr := cmdtest.Run(strings.Fields(command)...)
	if code != exitcode.Done {
		t.Fatalf("%s: %d, %s", command, code, stderr)
	}
	return strings.TrimSpace(stdout)
}

// A new coordinator generates a secret and prints the commands needed to join. Roles are enforced.
func TestTheLinesThatACoordinatorPrintsAreEnough(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	address, output := cmdtest.StartTLSCoordinator(t, "--data-dir", dir)
	text := output()
	info, err := os.Stat(filepath.Join(dir, server.SecretFile))
	if err != nil || info.Mode().Perm() != 0o600 {
		t.Fatalf("secret file: %v, %v; want mode 0600", info, err)
	}
	secret, err := os.ReadFile(filepath.Join(dir, server.SecretFile))
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(text, string(secret)) {
		t.Error("the secret itself is printed")
	}
	workers, jobs, _ := strings.Cut(text, "jobs: ")
	worker, client := runPrintedTokenCommand(t, workers), runPrintedTokenCommand(t, jobs)
	clusterArgs := []string{"--coordinator", address, "--wait", "5m"}
	if code, stdout, stderr := cmdtest.Run(append([]string{"jobs", "--token", client}, clusterArgs...)...); code != exitcode.Done || !strings.Contains(stdout, "no jobs") {
		t.Errorf("jobs with the client's token: %d, %s%s", code, stdout, stderr)
	}
	if code, _, stderr := cmdtest.Run(append([]string{"jobs", "--token", worker}, clusterArgs...)...); code != exitcode.BadInput || !strings.Contains(stderr, "has role worker, but this command requires role client") {
		t.Errorf("jobs with a worker's token: %d, %s", code, stderr)
	}
	var viewer tokenResult
	code, stdout, stderr := cmdtest.Run("token", "--role", "viewer", "--valid", "1h", "--data-dir", dir, "--json")
	if err := json.Unmarshal([]byte(stdout), &viewer); code != exitcode.Done || err != nil || viewer.Role != "viewer" {
		t.Fatalf("token: %d, %v, %s%s", code, err, stdout, stderr)
	}
	if code, stdout, stderr := cmdtest.Run(append([]string{"jobs", "--token", viewer.Token}, clusterArgs...)...); code != exitcode.Done {
		t.Errorf("jobs as a viewer: %d, %s%s", code, stdout, stderr)
	}
	if code, _, stderr := cmdtest.Run(append([]string{"jobs", "cancel", "1", "--token", viewer.Token}, clusterArgs...)...); code == exitcode.Done || !strings.Contains(stderr, "not allowed for role viewer") {
		t.Errorf("cancel as a viewer: %d, %s", code, stderr)
	}
	joined := cmdtest.StartProcess(t, "worker", "--cpu", "--restart=false", "--token", worker, "--cache", t.TempDir(), "--scratch", t.TempDir(), "--coordinator", address)
	testutil.WaitUntil(t, "mp doctor names the role that a viewer lacks", func() bool {
		code, _, stderr := cmdtest.Run(append([]string{"doctor", "--cluster", "--token", viewer.Token}, clusterArgs...)...)
		return code != exitcode.Done && strings.Contains(stderr, "needs a token of the role client")
	})
	joined.Signal(syscall.SIGKILL)
	_, bobToken, _ := cmdtest.Run("token", "--role", "client", "--name", "bob", "--data-dir", dir)
	file := filepath.Join(dir, "bob")
	if err := os.WriteFile(file, []byte(bobToken), 0o600); err != nil {
		t.Fatal(err)
	}
	bob := append([]string{"jobs", "--token-file", file}, clusterArgs...)
	if code, _, stderr := cmdtest.Run(bob...); code != exitcode.Done {
		t.Errorf("jobs with bob's token from a file: %d, %s", code, stderr)
	}
	for _, args := range [][]string{{"submit", "--model", "simplenet"}, {"jobs", "cancel", "1"}} {
		if code, _, stderr := cmdtest.Run(append(args, bob[1:]...)...); code != exitcode.Done {
			t.Errorf("bob's %v: %d, %s", args, code, stderr)
		}
	}
	_, shown, _ := cmdtest.Run(append([]string{"jobs", "show", "1"}, bob[1:]...)...)
	for _, want := range []string{`simplenet, by client "bob" (named token) at 127.0.0.1`, `cancel requested by client "bob" (named token) at 127.0.0.1`} {
		if !strings.Contains(shown, want) {
			t.Errorf("no %q in\n%s", want, shown)
		}
	}
	if code, _, stderr := cmdtest.Run(append([]string{"token", "revoke", "bob", "--data-dir", dir}, clusterArgs...)...); code != exitcode.Done {
		t.Errorf("revoke bob: %d, %s", code, stderr)
	}
	if code, _, stderr := cmdtest.Run(bob...); code != exitcode.BadInput || !strings.Contains(stderr, "was revoked") {
		t.Errorf("jobs with bob's token after revocation: %d, %s", code, stderr)
	}
	if code, _, stderr := cmdtest.Run(append([]string{"jobs", "--token", client}, clusterArgs...)...); code != exitcode.Done {
		t.Errorf("jobs with another token after revocation: %d, %s", code, stderr)
	}
	if code, _, stderr := cmdtest.Run("coordinator", "--tls", "on", "--listen", "127.0.0.1:0", "--http", "none", "--data-dir", dir, "--runs", dir, "--token", "another secret of the same cluster"); code != exitcode.BadInput || !strings.Contains(stderr, "mp token change-secret") {
		t.Errorf("coordinator with a secret that differs from the stored one: %d, %s", code, stderr)
	}
	if code, _, stderr := cmdtest.Run(append([]string{"jobs", "--token", string(secret)}, append(clusterArgs, "--tls", "on")...)...); code != exitcode.Done {
		t.Errorf("jobs with the secret itself: %d, %s", code, stderr)
	}
	// Without TLS, without a token, and with another cluster's token.
	if code, _, stderr := cmdtest.Run(append([]string{"jobs"}, clusterArgs...)...); code == exitcode.Done || !strings.Contains(stderr, "it requires TLS") {
		t.Errorf("jobs without a token: %d, %s", code, stderr)
	}
	if code, _, stderr := cmdtest.Run(append([]string{"jobs", "--tls", "on"}, clusterArgs...)...); code != exitcode.BadInput || !strings.Contains(stderr, "pass --token") {
		t.Errorf("jobs with TLS but without a token: %d, %s", code, stderr)
	}
	_, stdout, _ = cmdtest.Run("token", "--role", "client", "--token", "the secret of another cluster")
	if code, _, stderr := cmdtest.Run(append([]string{"jobs", "--token", strings.TrimSpace(stdout)}, clusterArgs...)...); code != exitcode.BadInput || !strings.Contains(stderr, "different clusters") {
		t.Errorf("jobs with another cluster's token: %d, %s", code, stderr)
	}
}

// mp token --ca prints the CA certificate that browsers need to trust the cluster's web pages.
func TestTokenPrintsCACertificate(t *testing.T) {
	const secret = "the secret of a cluster of tests"
	a, err := trust.NewAuthority(secret, time.Now)
	if err != nil {
		t.Fatal(err)
	}
	want, err := a.WebCA([]string{"gpu7.example"})
	if err != nil {
		t.Fatal(err)
	}
	for _, format := range []string{"--json=false", "--json"} { // as in released versions
		code, stdout, stderr := cmdtest.Run("token", "--ca", "--token", secret, format)
		if code != exitcode.Done || string(parsePublicKey(t, []byte(stdout))) != string(parsePublicKey(t, want)) {
			t.Errorf("%s: exit code %d, printed %q, want a certificate with the key of %q; %s", format, code, stdout, want, stderr)
		}
	}
}

// parsePublicKey returns the public key of a PEM certificate.
func parsePublicKey(t *testing.T, text []byte) []byte {
	t.Helper()
	block, _ := pem.Decode(text)
	if block == nil {
		t.Fatalf("no certificate in %q", text)
	}
	c, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return c.RawSubjectPublicKeyInfo
}

func TestTokenRefusesWhatCannotBe(t *testing.T) {
	open := t.TempDir()
	if err := os.WriteFile(filepath.Join(open, server.SecretFile), []byte(trust.NewSecret()), 0o644); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"no secret":      {[]string{"--data-dir", t.TempDir()}, "no cluster secret in"},
		"world-readable": {[]string{"--data-dir", open}, "chmod 600"},
		"short secret":   {[]string{"--token", "short"}, "16 characters"},
		"join token":     {[]string{"--token", trust.Token{Role: trust.Worker}.Text()}, "cannot create other tokens"},
		"unknown role":   {[]string{"--role", "king"}, "must be worker"},
		"zero lifetime":  {[]string{"--valid", "0s"}, "must be 1s to"},
	} {
		if code, _, stderr := cmdtest.Run(append([]string{"token"}, c.args...)...); code != exitcode.BadInput || !strings.Contains(stderr, c.want) {
			t.Errorf("%s: %d, %s", name, code, stderr)
		}
	}
}

// The first of three coordinators generates the secret. The others obtain it with a coordinator
// token.
func TestPeersObtainClusterSecret(t *testing.T) {
	t.Parallel()
	addresses := []string{testutil.FreeAddress(t), testutil.FreeAddress(t), testutil.FreeAddress(t)}
	peers := "a=" + addresses[0] + ",b=" + addresses[1] + ",c=" + addresses[2]
	first := t.TempDir()
	_, output := cmdtest.StartTLSCoordinator(t, "--peers", peers, "--listen", addresses[0], "--data-dir", first, "--nats", "none")
	_, after, _ := strings.Cut(output(), "other coordinators:")
	token := runPrintedTokenCommand(t, after)
	second := t.TempDir()
	cmdtest.StartTLSCoordinator(t, "--peers", peers, "--listen", addresses[1], "--data-dir", second, "--nats", "none", "--token", token)
	// A new cluster starts only when all of its coordinators are up.
	cmdtest.StartTLSCoordinator(t, "--peers", peers, "--listen", addresses[2], "--data-dir", t.TempDir(), "--nats", "none", "--token", token)
	a, err := os.ReadFile(filepath.Join(first, server.SecretFile))
	if err != nil {
		t.Fatal(err)
	}
	if b, err := os.ReadFile(filepath.Join(second, server.SecretFile)); err != nil || string(a) != string(b) {
		t.Errorf("the second coordinator's secret is missing or different: %v", err)
	}
	_, stdout, _ := cmdtest.Run("token", "--role", "client", "--data-dir", second)
	if code, out, stderr := cmdtest.Run("jobs", "--coordinator", addresses[1], "--token", strings.TrimSpace(stdout), "--wait", "1m"); code != exitcode.Done || !strings.Contains(out, "no jobs") {
		t.Errorf("jobs: %d, %s%s", code, out, stderr)
	}
}

func TestTokenStandsForItsNameInARevocation(t *testing.T) {
	named := trust.Token{Role: trust.Worker, Holder: "bob"}.Text()
	if got, err := findHolder(named); got != "bob" || err != nil {
		t.Errorf("got %q, %v, want bob", got, err)
	}
	code, _, stderr := cmdtest.Run("token", "revoke", trust.Token{Role: trust.Worker}.Text())
	if code != exitcode.BadInput || !strings.Contains(stderr, "has no name") {
		t.Errorf("with an unnamed token: %d, %s", code, stderr)
	}
}

func TestSecretIsNotChangedToItself(t *testing.T) {
	dir := t.TempDir()
	secret := trust.NewSecret()
	if err := server.WriteSecret(filepath.Join(dir, server.SecretFile), secret); err != nil {
		t.Fatal(err)
	}
	code, _, stderr := cmdtest.Run("token", "change-secret", "--data-dir", dir, "--token", secret)
	if code != exitcode.BadInput || !strings.Contains(stderr, "already has the secret") {
		t.Errorf("exit code %d: %s", code, stderr)
	}
}
