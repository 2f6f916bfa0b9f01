package checkpoints

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"mp/app/admin/prune"
	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/checkpoint"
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
	var list prune.RunList
	cmdtest.RunJSON(t, &list, "runs", "--runs", filepath.Dir(fetched))
	if got := list.Runs[0].Robust; len(got) != 1 || got[0].Top1 != want[1] {
		t.Errorf("mp runs has the robust accuracy %v, want %g", got, want[1])
	}
	t.Run("parents", func(t *testing.T) { testParentsSurviveRemoval(t, images, cluster) })
	if err := os.RemoveAll(filepath.Join(fetched, rundir.ResultsFolder)); err != nil { // as after an attack by an earlier version
		t.Fatal(err)
	}
	check(0, fetched, out)
	for _, args := range [][]string{{"missing"}, {"missing", cluster}, {fetched, "--format=pdf"}, {fetched, "--weights=ema"}, {fetched, "--attack=cw"}, {fetched, "--columns=seed"}} {
		if code, _, stderr := cmdtest.Run(append([]string{"runs", "table"}, args...)...); code != exitcode.BadInput {
			t.Errorf("%v exited with %d: %s", args, code, stderr)
		}
	}
}

// testParentsSurviveRemoval continues job 1 locally, and that run on the cluster.
func testParentsSurviveRemoval(t *testing.T, images, cluster string) {
	runs := t.TempDir()
	first := filepath.Join(runs, "first")
	third := filepath.Join(t.TempDir(), "third")
	run := func(args ...string) {
		t.Helper()
		if code, _, stderr := cmdtest.Run(args...); code != exitcode.Done {
			t.Fatalf("%v exited with %d: %s", args, code, stderr)
		}
	}
	run("jobs", "fetch", "1", "--out", first, cluster)
	run("train", images, "--init", filepath.Join(first, rundir.CheckpointsFolder, "best"), "--epochs", "1", "--lr", "0.0123", "--name", "second",
		"--runs", runs, "--cpu", "--workers", "1", "--threads", "1", "--pictures=false", "--http", "none", "--fail-after", "60s")
	second := cmdtest.OnlyMatch(t, filepath.Join(runs, "*-second"))
	run("submit", images, "--resume", second, "--epochs", "2", "--lr", "20", "--name", "third", "--watch", cluster)
	run("jobs", "fetch", "4", "--out", third, cluster) // job 3 was the attack
	if err := os.RemoveAll(runs); err != nil {
		t.Fatal(err)
	}
	last, err := checkpoint.LatestMeta(third)
	if err != nil {
		t.Fatal(err)
	}

	for _, source := range [][]string{{"third", cluster}, {third}} {
		var table experiment.Table
		cmdtest.RunJSON(t, &table, append([]string{"runs", "table"}, source...)...)
		// The learning rate ruins the second epoch, so only the parent has logged the best one.
		if clean := table.Rows[0].Clean; clean == nil || clean.Mean != last.BestTop1 {
			t.Fatalf("%v: got %+v, want an accuracy of %g", source, table, last.BestTop1)
		}
		if notes := fmt.Sprint(table.Notes); !strings.Contains(notes, "no epoch beat") {
			t.Errorf("%v: got the notes %s, want one on the inherited best weights", source, notes)
		}
		var got [][]string
		for _, p := range table.Rows[0].Runs[0].Parents {
			got = append(got, []string{p.Path, p.Relation, p.Weights, p.Options["lr"], p.Options["ema"]})
		}
		want := [][]string{{"parent", "resume", "", "0.0123", ""}, {"parent.parent", "init", "best", "", "0.5"}}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%v: got the parents %q, want %q", source, got, want)
		}
	}
}

func TestTableReadsReleasedRuns(t *testing.T) {
	for _, release := range []string{"f326a48", "07b6f33", "941b02d", "88f985b", "b4f0a12", "a38c6559"} {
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
