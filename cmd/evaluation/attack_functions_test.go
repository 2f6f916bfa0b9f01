package evaluation

import (
	"image/png"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
	"mp/test/testcluster"
)

// python/test_attack.py compares the user's own attacks with PyTorch.

// newTinyCommand returns a function that runs a command with further flags, on six images of 32 px and an untrained
// network, and returns all its output. It fails the test for another exit code. NET in the flags is that network.
func newTinyCommand(t *testing.T, command string) func(t *testing.T, code int, flags string) (stdout, stderr string) {
	data, net := cmdtest.NoiseFolder(t, t.TempDir(), 0, 6, png.NoCompression), cmdtest.UntrainedNetwork(t, t.TempDir(), "resnet8", 2)
	state, err := checkpoint.Read(net)
	if err == nil {
		state.Meta.Images.Mean, state.Meta.Images.Std = []float64{.5, .5, .5}, []float64{.25, .25, .25}
		err = checkpoint.Export(net, state)
	}
	if err != nil {
		t.Fatal(err)
	}
	common := []string{command, data, "--checkpoint", net, "--threads", "1", "--val-size", "32", "-b", "4"}
	return func(t *testing.T, code int, flags string) (stdout, stderr string) {
		t.Helper()
		got, stdout, stderr := cmdtest.Run(slices.Concat(common, strings.Fields(strings.ReplaceAll(flags, "NET", net)))...)
		if got != code {
			t.Fatalf("%s: exit code %d, want %d: %s", flags, got, code, stderr)
		}
		return stdout, stderr
	}
}

// writeAttackFile writes an attack that adds offset to every pixel, and clips them to [0, limit].
func writeAttackFile(t *testing.T, offset, limit string) string {
	path := filepath.Join(t.TempDir(), "shift.json")
	text := `{"version":2,"kind":"attack","name":"shift","values":[["mp.images",0],["add.Scalar","%0",` + offset + `],["clamp","%1",0,` + limit + `],["mp.output","%2"]]}`
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestOwnAttackIsCheckedAgainstThreatModel(t *testing.T) {
	t.Parallel()
	attack := newTinyCommand(t, "attack")
	for _, c := range []struct {
		name, offset, limit, flags, want string
		code                             int
	}{
		{"on the boundary", "0.01", "1", "--eps 0.01", "shift", exitcode.Done},
		{"far inside", "0.0001", "1", "--eps 0.01", "only 1 % of eps", exitcode.Done},
		{"linf", "0.01001", "1", "--eps 0.01", "linf norm 0.01001", exitcode.BadInput},
		{"l2", "0.01", "1", "--norm l2 --eps 0.5", "l2 norm 0.55", exitcode.BadInput},
		{"l1", "0.01", "1", "--norm l1 --eps 30", "l1 norm 30.", exitcode.BadInput},
		{"curve point", "0.01", "1", "--eps 0.01 --curve eps --out " + t.TempDir(), "violates the threat model", exitcode.BadInput},
		{"pixel range", "0.01", "2", "--eps 0.01", "outside [0, 1]", exitcode.BadInput},
		{"NaN", `"nan"`, "1", "", "NaN", exitcode.BadInput},
	} {
		t.Run(c.name, func(t *testing.T) {
			stdout, stderr := attack(t, c.code, c.flags+" --attack "+writeAttackFile(t, c.offset, c.limit))
			cmdtest.WantAll(t, stdout+stderr, c.want)
		})
	}
}

func TestOwnFunctionsRejectOptionsWithoutEffect(t *testing.T) {
	t.Parallel()
	attack := newTinyCommand(t, "attack")
	const loss, whole = "testdata/drift.json", "testdata/noisy.json"
	for want, flags := range map[string]string{
		"no such file":               "--attack missing.py:f",
		"name the function":          "--loss testdata/own_attacks.py",
		"not an attack":              "--attack " + loss,
		"none of the attacks":        "--attack square --loss " + loss,
		"cannot maximize":            "--attack cw+" + loss,
		"two attacks are named":      "--attack apgd-ce,apgd-dlr --loss " + loss,
		"add --teacher":              "--loss " + loss,
		"remove --teacher":           "--teacher NET --attack " + writeAttackFile(t, "0", "1"),
		"never reads s.target_class": "--teacher NET --targeted random --loss " + loss,
		"was fixed":                  "--teacher NET --hyperparameters weight=2 --loss " + loss,
		`hyperparameter "wieght"`:    "--teacher NET --hyperparameters wieght=2 --loss " + loss,
		"traced for norm=linf":       "--teacher NET --norm l2 --eps 1 --attack " + whole,
		"remove --smoothing":         "--teacher NET --smoothing 0.25 --attack " + whole,
	} {
		t.Run(want, func(t *testing.T) {
			_, stderr := attack(t, exitcode.BadInput, flags)
			cmdtest.WantAll(t, stderr, want)
		})
	}
}

func TestOwnAttacksOnClusterMatchLocal(t *testing.T) {
	t.Parallel()
	attack := newTinyCommand(t, "attack")
	k := testcluster.New(t, testcluster.Config{})
	k.StartWorker("1")
	k.StartWorker("2")
	k.WaitForWorkers(2)
	const flags = "--attack apgd+testdata/drift.json,testdata/noisy.json --teacher NET --steps 2 --restarts 2 --val-size 40 --original-pixels --json"
	cluster := " --wait 5m --coordinator " + k.Addresses()
	want, _ := attack(t, exitcode.Done, flags)
	if got, _ := attack(t, exitcode.Done, flags+cluster); stripTimings(t, got) != stripTimings(t, want) {
		t.Errorf("on the cluster:\n%s\nlocally:\n%s", got, want)
	}
	_, stderr := attack(t, exitcode.BadInput, "--attack "+writeAttackFile(t, "0.5", "1")+cluster)
	cmdtest.WantAll(t, stderr, "violates the threat model")
}
