package evaluation

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/run/experiment"
	"mp/run/result"
	"mp/test/cmdtest"
)

func TestAttackInSeveralNorms(t *testing.T) {
	t.Parallel()
	run := cmdtest.Train(t, append(cmdtest.TinyTrainArgs(t), "--epochs=1", "--fail-after=60s")...).Directory
	out := t.TempDir()

	var got adversarial.Result
	cmdtest.RunJSON(t, &got, "attack", run, "--threads=1", "--attack=pgd,fgsm", "--steps=1", "--norm=linf, l2", "--eps=8/255,2", "--step-size=4/255,1")
	if len(got.Unions) != 1 {
		t.Fatalf("got %+v, want one union", got.Unions)
	}

	t.Run("rows equal those of one norm", func(t *testing.T) {
		want := runAttackRows(t, run, "--attack=pgd", "--steps=1", "--norm=l2", "--eps=2", "--step-size=1")[0]
		want.Label = "pgd-l2"
		want.Seconds = got.Rows[2].Seconds
		if !reflect.DeepEqual(got.Rows[2], want) {
			t.Errorf("got %+v, want %+v", got.Rows[2], want)
		}
		if len(got.WorstCases) != 2 {
			t.Errorf("got %+v, want a worst case per norm", got.WorstCases)
		}
	})

	t.Run("the run stores the union", func(t *testing.T) {
		var table experiment.Table
		cmdtest.RunJSON(t, &table, "runs", "table", run)
		last := table.Rows[len(table.Rows)-1]
		cmdtest.WantAll(t, last.Threat, "union of linf 8/255, l2 2")
		if last.Robust.Mean != got.Unions[0].Top1 {
			t.Errorf("got %g %%, want %g", last.Robust.Mean, got.Unions[0].Top1)
		}

		stored := result.Read(run, nil).List().Results[0]
		names := []string{stored.Lines[2].Name, stored.Sheets[2].Name, stored.Lines[4].Name}
		if want := []string{"pgd-l2", "pgd-l2", "union"}; !slices.Equal(names, want) {
			t.Errorf("got %q, want %q", names, want)
		}
	})

	t.Run("each norm has its own files", func(t *testing.T) {
		_, stdout, stderr := cmdtest.Run("attack", run, "--threads=1", "--attack=autoattack", "--steps=1", "--images=1", "--norm=linf,l1", "--eps=8/255,12", "--out", out)
		cmdtest.WantAll(t, stdout+stderr, "union of 2 norms", "% in l1, eps 12")
		for _, name := range []string{"model-card-linf.json", "model-card-l1.json", "autoattack-linf.png", "autoattack-l1-classes.csv"} {
			if _, err := os.Stat(filepath.Join(out, name)); err != nil {
				t.Error(err)
			}
		}
	})

	t.Run("random predictions have no union", func(t *testing.T) {
		_, stdout, stderr := cmdtest.Run("attack", run, "--threads=1", "--attack=fgsm", "--images=1", "--norm=linf,l2", "--eps=8/255,2", "--smoothing=0.25")
		cmdtest.WantAll(t, stdout+stderr, "no union", "(linf, eps 8/255)", "(l2, eps 2)")
	})

	for flags, want := range map[string]string{
		"--eps=":            "needs 2 values of --eps",
		"--eps=8/255,":      "needs 2 values of --eps",
		"--eps=8/255,1,2":   "needs 2 values of --eps",
		"--eps=12,0.5":      "exceeds the pixel range",
		"--norm=l2":         "a norm for each value",
		"--norm=l2,l2":      "repeats l2",
		"--norm=linf,":      "choose linf, l2 or l1",
		"--norm=linf,l1":    "l1 is not supported",
		"--step-size=2/255": "needs 2 values of --step-size",
		"--curve=eps":       "--curve supports one norm",
		"--save=SAVED":      "--save supports one norm",
		"--shared=patch":    "only linf",
	} {
		t.Run(flags, func(t *testing.T) {
			code, _, stderr := cmdtest.Run("attack", run, "--attack=pgd", "--norm=linf,l2", "--eps=8/255,2", strings.ReplaceAll(flags, "SAVED", t.TempDir()))
			if code != exitcode.BadInput {
				t.Errorf("got the exit code %d, want %d", code, exitcode.BadInput)
			}
			cmdtest.WantAll(t, stderr, want)
		})
	}
}
