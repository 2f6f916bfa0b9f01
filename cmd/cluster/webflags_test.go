package cluster

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"mp/cmd/cli"
	"mp/internal/exitcode"
	"mp/run/job"
	"mp/test/cmdtest"
)

func TestWebFlagValidation(t *testing.T) {
	for _, c := range []struct {
		args        []string
		token, want string // want is a substring of the error; empty for success
	}{
		{nil, "", ""},
		{[]string{"--http", "none"}, "", ""},
		{[]string{"--http", "localhost:0"}, "", ""},
		{[]string{"--http", "[::1]:7080"}, "", ""},
		{[]string{"--http", "7080"}, "", "expected HOST:PORT"},
		{[]string{"--http", "0.0.0.0:7080"}, "", "pass --token"},
		{[]string{"--http", ":7080"}, "", "pass --token"},
		{[]string{"--http", "gpu7.example:7080"}, "", "pass --token"},
		{[]string{"--http", "0.0.0.0:7080"}, "secret", "16 characters"},
		{[]string{"--http", "0.0.0.0:7080"}, "a secret that is long enough", ""},
		{[]string{"--http-host", "hub.example,hub.example:8000"}, "", ""},
		{[]string{"--http-host", "https://hub.example/user"}, "", "expected the host name"},
		{[]string{"--http-cert", "page.pem"}, "", "must be given together"},
		{[]string{"--http-cert", "page.pem", "--http-key", "key.pem"}, "", "no such file"},
	} {
		command := &cobra.Command{}
		var f cli.WebFlags
		f.Add(command)
		if err := command.ParseFlags(c.args); err != nil {
			t.Fatal(err)
		}
		o, err := f.Options(c.token)
		if err == nil {
			o, err = o.Prepare(nil, nil)
		}
		asExpected := err == nil
		if c.want != "" {
			asExpected = errors.Is(err, job.ErrConfig) && strings.Contains(err.Error(), c.want)
		}
		if !asExpected {
			t.Errorf("%v, token %q: got %v, want %q", c.args, c.token, err, c.want)
		}
		if o.PortFallback == slices.Contains(c.args, "--http") {
			t.Errorf("%v: falls back if the port is in use: %v, want that only without --http", c.args, o.PortFallback)
		}
	}
}

// If the web page's port is in use, mp train fails without creating a run directory.
func TestTrainFailsIfWebPortIsInUse(t *testing.T) {
	t.Parallel()
	other, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	dir := t.TempDir()
	if code, _, _ := cmdtest.Run("data", "synth", filepath.Join(dir, "images"), "--classes", "2", "--train-images", "8", "--val-images", "4", "-q"); code != exitcode.Done {
		t.Fatalf("synth exited with %d", code)
	}
	code, _, stderr := cmdtest.Run("train", filepath.Join(dir, "images"), "--cpu", "--batch-size", "4", "--runs", filepath.Join(dir, "runs"), "-q", "--http", other.Addr().String())
	if code != exitcode.Failed || !strings.Contains(stderr, "address already in use") {
		t.Errorf("train exited with %d, %s", code, stderr)
	}
	if left, _ := os.ReadDir(filepath.Join(dir, "runs")); len(left) > 0 {
		t.Errorf("runs directory contains %v, want nothing", left)
	}
}
