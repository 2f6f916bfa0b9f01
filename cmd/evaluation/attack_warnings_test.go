package evaluation

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

// A model whose convolution weights are zero has no input gradient and predicts one class. Every
// output warns of this, for any batch size.
func TestFailedAttackIsReportedEverywhere(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	state, err := checkpoint.Read(weights)
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range state.Model {
		if len(p.Shape) == 4 {
			clear(p.Data)
		}
	}
	dead, out := filepath.Join(t.TempDir(), "dead.safetensors"), filepath.Join(t.TempDir(), "out")
	if err := checkpoint.Export(dead, state); err != nil {
		t.Fatal(err)
	}
	args := []string{"--checkpoint", dead, "--val-size", "32", "--attack", "bim,autoattack", "--steps", "2", "--step-size", "4/255"}
	code, stdout, stderr := cmdtest.Run(append([]string{"attack", dir, "--threads", "1", "--out", out, "--curve", "steps", "--points", "1"}, args...)...)
	if code != exitcode.Done {
		t.Fatalf("code %d, stderr %q", code, stderr)
	}
	for _, want := range []string{"bim: zero gradients", "bim: no perturbation", "bim: constant predictions", "autoattack: zero gradients", "bim (eps 8/255, steps 1): eps out of reach"} {
		if strings.Count(stdout, "warning: "+want) != 1 {
			t.Errorf("want one warning %q:\n%s", want, stdout)
		}
	}
	var card adversarial.ModelCard
	readJSONFile(t, filepath.Join(out, adversarial.CardFile), &card)
	for _, want := range []string{"zero gradients", "constant predictions", "--step-size was given", "preprocessing set on the command line"} {
		if !card.Unreliable || !strings.Contains(card.Footnote, want) {
			t.Errorf("the card has unreliable %t and the footnote %q, want %q", card.Unreliable, card.Footnote, want)
		}
	}
	var singleBatch adversarial.Result
	readJSONFile(t, filepath.Join(out, "attack.json"), &singleBatch)
	for i, row := range runAttackRows(t, dir, append(args, "--batch-size", "2", "--every-step=false")...) {
		if want := singleBatch.Rows[i]; !reflect.DeepEqual(row.Diagnostics, want.Diagnostics) || !reflect.DeepEqual(row.Warnings, want.Warnings) {
			t.Errorf("in batches of 2: %+v, %q; in one: %+v, %q", row.Diagnostics, row.Warnings, want.Diagnostics, want.Warnings)
		}
	}
}
