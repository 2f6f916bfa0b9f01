package training

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"mp/app/grid"
	tables "mp/run/experiment"
	"mp/test/cmdtest"
)

// If the hash of a run or of an attack changed, an upgrade would repeat a finished grid.
// This one is of a version before release b4f0a12.
func TestReleasedGridStaysDone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustSucceed(t, exec.Command("tar", "-xzf", "../testdata/released/fec74ba/grid.tar.gz", "-C", dir).Run())
	train, runs := cmdtest.TinyTrainArgs(t), filepath.Join(dir, "runs")
	images, network := train[1], train[3]

	var result grid.Result
	cmdtest.RunJSON(t, &result, "train", images, "--job", filepath.Join(dir, "seeds.yaml"), "--model", network, "--runs", runs, "--cpu", "--threads", "1", "--dry-run")
	wantStates(t, result.Runs, "done:2 done:2")

	var got, want tables.Table
	printed, err := os.ReadFile(filepath.Join(dir, "table.json"))
	mustSucceed(t, err)
	moved := strings.ReplaceAll(string(printed), `"runs/`, `"`+runs+"/")
	mustSucceed(t, json.Unmarshal([]byte(moved), &want))
	cmdtest.RunJSON(t, &got, "runs", "table", "seeds", "--runs", runs)
	cmdtest.RemoveTableAdditions(&got)
	if !reflect.DeepEqual(got, want) {
		text, _ := json.Marshal(got)
		t.Errorf("got the table %s, want %s", text, moved)
	}
}
