package evaluation

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

// A universal perturbation or patch gives the same result when it is saved and applied again.
func TestUniversalPerturbationRoundTrip(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	for kind, unit := range map[string]string{"universal": "pixel", "patch": "area"} {
		out := filepath.Join(t.TempDir(), kind)
		row := func(args ...string) adversarial.Row {
			code, stdout, stderr := cmdtest.Run(append([]string{"attack", dir, "--checkpoint", weights, "--threads", "1", "--json", "--shared"}, args...)...)
			var got adversarial.Result
			if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil {
				t.Fatalf("%q: code %d, stderr %q: %v", args, code, stderr, err)
			}
			return got.Rows[0]
		}
		trained := row(kind, "--steps", "2", "--eps", "0.1", "--out", out)
		loaded := row(filepath.Join(out, kind+".safetensors"))
		isLabeled := trained.Attack == kind && trained.Unit == unit && loaded.Settings.Universal != ""
		sameResult := loaded.Top1 == trained.Top1 && loaded.Linf == trained.Linf && loaded.L2 == trained.L2
		if !isLabeled || !sameResult {
			t.Errorf("trained %+v, loaded from the file %+v", trained, loaded)
		}
		if _, err := os.Stat(filepath.Join(out, kind+"-change.png")); err != nil {
			t.Error(err)
		}
	}
	for want, args := range map[string][]string{
		"--shared and --attack cannot":       {"--shared", "patch", "--attack", "pgd"},
		"must be universal, patch":           {"--shared", "sticker"},
		"contains no universal perturbation": {"--shared", weights},
	} {
		if code, _, stderr := cmdtest.Run(append([]string{"attack", dir, "--checkpoint", weights}, args...)...); code != exitcode.BadInput || !strings.Contains(stderr, want) {
			t.Errorf("%q: code %d, %q; want %q", args, code, stderr, want)
		}
	}
}
