package checkpoints

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/experiment"
	"mp/test/cmdtest"
)

func TestTableHasTheFiguresOfAttacks(t *testing.T) {
	t.Parallel()
	train := cmdtest.TinyTrainArgs(t)
	images, network, fetched, out := train[1], train[3], filepath.Join(t.TempDir(), "run"), t.TempDir()
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--fail-after", "60s", "--expect-workers", "1")
	cmdtest.StartProcess(t, "worker", "--cpu", "--restart=false", "--threads", "1", "--cache", t.TempDir(), "--coordinator", address)
	cluster := "--coordinator=" + address
	for _, args := range [][]string{
		{"submit", images, "--model", network, "--epochs", "1", "--ema", "0.5", "--pictures=false", "--name", "grid--a", "--watch"},
		{"submit", images, "--model", network, "--epochs", "1", "--name", "grid--b", "--seed", "1", "--min-workers", "2", "--shards", "2"},
		{"jobs", "cancel", "2"},
		{"jobs", "fetch", "1", "--out", fetched},
	} {
		if code, _, stderr := cmdtest.Run(append(args, cluster, "--wait", "1m")...); code != exitcode.Done {
			t.Fatalf("%v exited with %d: %s", args, code, stderr)
		}
	}
	var attacked adversarial.Result
	cmdtest.RunJSON(t, &attacked, "attack", fetched, images, "--attack", "fgsm,bim", "--eps", "1/255", "--weights", "last", "--threads", "1", "--out", out, cluster)
	want := [2]float64{attacked.Rows[0].Clean1, attacked.WorstCases[0].Top1}
	check := func(excluded int, args ...string) {
		t.Helper()
		var table experiment.Table
		cmdtest.RunJSON(t, &table, append([]string{"runs", "table"}, args...)...)
		var got [][2]float64
		for _, row := range table.Rows {
			if row.Robust != nil {
				got = append(got, [2]float64{row.Clean.Mean, row.Robust.Mean})
			}
		}
		if len(got) != 1 || got[0] != want {
			t.Errorf("%v: got %v, want %v", args, got, want)
		}
		if len(table.Excluded) != excluded {
			t.Errorf("%v: got %v, want %d excluded runs", args, table.Excluded, excluded)
		}
	}
	check(1, "grid", cluster)
	check(0, fetched)
	if err := os.RemoveAll(filepath.Join(fetched, rundir.ResultsFolder)); err != nil { // as after an attack by an earlier version
		t.Fatal(err)
	}
	check(0, fetched, out)
	for _, args := range [][]string{{"missing"}, {"missing", cluster}, {fetched, "--format=pdf"}, {fetched, "--weights=ema"}, {fetched, "--attack=cw"}} {
		if code, _, stderr := cmdtest.Run(append([]string{"runs", "table"}, args...)...); code != exitcode.BadInput {
			t.Errorf("%v exited with %d: %s", args, code, stderr)
		}
	}
}

func TestTableReadsReleasedRuns(t *testing.T) {
	for _, release := range []string{"f326a48", "07b6f33", "941b02d", "88f985b"} {
		t.Run(release, func(t *testing.T) {
			dir := t.TempDir()
			if out, err := exec.Command("tar", "-xzf", "../testdata/released/"+release+"/files.tar.gz", "-C", dir).CombinedOutput(); err != nil {
				t.Fatalf("unpack: %v\n%s", err, out)
			}
			var table experiment.Table
			cmdtest.RunJSON(t, &table, "runs", "table", filepath.Join(dir, "*"))
			counted := 0
			for _, row := range table.Rows {
				counted += row.Count
			}
			if counted == 0 {
				t.Errorf("no run has a figure: %+v", table)
			}
		})
	}
}
