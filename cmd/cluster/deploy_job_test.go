package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/cmd/cli"
	"mp/data/datatest"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// fakeKubectl has the objects of installed.yaml in the namespace lab, and denies access to the namespace closed.
const fakeKubectl = `#!/bin/sh
case "$*" in
*--namespace=lab*configmap/mp-installation*) cat installed.yaml ;;
*--namespace=closed*) echo 'Error from server (Forbidden)' >&2; exit 1 ;;
esac
`

func TestJobWithoutAContextSuggestsAnInstallationFile(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "kubectl"), []byte("#!/bin/sh\nexit 1\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)

	code, _, stderr := cmdtest.Run(strings.Fields("deploy job --gpus 2 --job-key a")...)
	if code != exitcode.Failed {
		t.Errorf("got exit code %d, want %d", code, exitcode.Failed)
	}
	cmdtest.WantAll(t, stderr, "no current context", "--installation FILE")
}

func TestCommandsOnAnInstalledCluster(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	code, installed, stderr := cmdtest.Run(strings.Fields("deploy install --namespace lab --image mp:2 --checkpoints s3://runs --mlflow http://mlflow")...)
	if code != exitcode.Done {
		t.Fatalf("exit code %d: %s", code, stderr)
	}
	cmdtest.WantAll(t, installed, cli.EnvVarName("mlflow"), "kind: ValidatingAdmissionPolicy\n")

	datatest.WriteFile(t, dir, "installed.yaml", []byte(installed))
	datatest.WriteFile(t, dir, "newer.yaml", []byte(strings.Replace(installed, "gpusPerPod:", "future:", 1)))
	datatest.WriteFile(t, dir, "method.yaml", []byte("training-method: m.py:loss\n"))
	if err := os.WriteFile("kubectl", []byte(fakeKubectl), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))

	for _, test := range []struct {
		args string
		code int
		want string
	}{
		{"job --gpus 2 --job-key a --namespace lab", exitcode.Done, "image: mp:2\n"},
		{"workers --gpus 2 --installation installed.yaml", exitcode.Done, "namespace: lab\n"},
		{"render --gpus 1 --image mp:1 --namespace lab", exitcode.Done, "no MP_CHECKPOINTS"},
		{"render --gpus 1 --image mp:1 --namespace closed", exitcode.Done, "not compared"},
		{"job --gpus 2 --job-key a --namespace closed", exitcode.Failed, "Forbidden"},
		{"job --gpus 2 --job-key a --namespace lab --job method.yaml", exitcode.BadInput, "mp deploy job --gpus 2 --namespace lab --job-key a |"},
		{"job --gpus 2 --job-key a", exitcode.BadInput, "has no installation"},
		{"job --gpus 2", exitcode.BadInput, "--job-key is required"},
		{"workers --workers 2 --namespace lab", exitcode.BadInput, "use --gpus"},
		{"workers --gpus 2 --installation method.yaml", exitcode.BadInput, "expected the output"},
		{"workers --gpus 2 --installation newer.yaml", exitcode.BadInput, "use the version"},
		{"workers --gpus 2 --installation installed.yaml --namespace mp", exitcode.BadInput, "is in namespace lab"},
	} {
		t.Run(test.args, func(t *testing.T) {
			code, stdout, stderr := cmdtest.Run(strings.Fields("deploy " + test.args)...)
			if code != test.code {
				t.Fatalf("got exit code %d, want %d: %s", code, test.code, stderr)
			}
			cmdtest.WantAll(t, stdout+stderr, test.want)
		})
	}
}

// Kubernetes never replaces a pod that exits with 64.
func TestMissingDriverIsRetriedIfAGPUIsExpected(t *testing.T) {
	if _, err := cli.QueryDriver(); err == nil {
		t.Skip("this machine has a GPU")
	}
	for flags, want := range map[string]int{
		"--gpu 0 --restart=false":      exitcode.BadInput,
		"--expect-gpu --gpu 0":         exitcode.Failed,
		"--expect-gpu --all-gpus":      exitcode.Failed,
		"--expect-gpu --restart=false": exitcode.Failed,
	} {
		t.Run(flags, func(t *testing.T) {
			args := []string{"worker", "--cache", t.TempDir(), "--listen", "127.0.0.1:0", "--coordinator", testutil.FreeAddress(t)}
			code, _, stderr := cmdtest.Run(append(args, strings.Fields(flags)...)...)
			if code != want {
				t.Errorf("got exit code %d, want %d", code, want)
			}
			cmdtest.WantAll(t, stderr, "no NVIDIA GPU")
			if want == exitcode.Failed {
				cmdtest.WantAll(t, stderr, "--runtime-class nvidia")
			}
		})
	}
}
