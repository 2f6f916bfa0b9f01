package evaluation

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

func TestResultsStateResolutionOfEps(t *testing.T) {
	t.Parallel()
	attack, evaluate := newTinyCommand(t, "attack"), newTinyCommand(t, "evaluate")
	for _, c := range []struct{ name, flags, want string }{
		{"enlarged", " --original-pixels=false", "at 40 px, after enlarging the images from 32 px"},
		{"original", "", "at the original 32 px"},
	} {
		t.Run(c.name, func(t *testing.T) {
			out := t.TempDir()
			saved := filepath.Join(out, "saved.safetensors")
			// With --eot, AutoAttack has no slow stages.
			stdout, _ := attack(t, exitcode.Done, "--attack autoattack --eot 2 --steps 1 --val-size 40 --out "+out+" --save "+saved+c.flags)
			cmdtest.WantAll(t, stdout, c.want)
			for name, want := range map[string]string{"model-card.json": c.want, "attack.json": "eps_size", "images.json": "eps_size", "images.csv": "eps_size"} {
				text, _ := os.ReadFile(filepath.Join(out, name))
				cmdtest.WantAll(t, string(text), want)
			}
			stdout, _ = evaluate(t, exitcode.Done, "--val-size 40 --on "+saved)
			cmdtest.WantAll(t, stdout, c.want)
		})
	}
	t.Run("certified", func(t *testing.T) {
		stdout, _ := evaluate(t, exitcode.Done, "--val-size 40 --smoothing 0.25 --smoothing-n0 2 --smoothing-n 12 --images 1")
		cmdtest.WantAll(t, stdout, "the radii apply at 40 px, after enlarging the images from 32 px")
	})
	t.Run("not enlarged", func(t *testing.T) {
		if stdout, _ := attack(t, exitcode.Done, "--attack fgsm --original-pixels"); strings.Contains(stdout, "eps applies") {
			t.Errorf("got a remark on the resolution:\n%s", stdout)
		}
	})
}
