package training

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/internal/exitcode"
	"mp/run/job"
	"mp/test/cmdtest"
)

// An option has the same effect in both commands, whether a flag or a job file sets it.
func TestTrainAndSubmitResolveAlike(t *testing.T) {
	t.Parallel()
	images := tinyDataset(t, 1)
	cluster := &cmdtest.FakeCluster{}
	address := cluster.Serve(t)
	for _, c := range []struct {
		option, value string
		exit          int
	}{
		{"adv-watch-images", "400", exitcode.BadInput},
		{"adv-watch-images", "4", exitcode.Done},
		{"adv-watch-images", "0", exitcode.Done},
		{"adv-steps", "2", exitcode.Done}, // the default of adv-watch-images is lowered
		{"resume", "missing", exitcode.BadInput},
		{"init", "missing", exitcode.BadInput},
	} {
		file := filepath.Join(t.TempDir(), "job.yaml")
		if err := os.WriteFile(file, []byte(c.option+": "+c.value+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		for _, source := range [][]string{{"--job", file}, {"--" + c.option, c.value}} {
			args := slices.Concat(tinyOptions(images, "--adversarial", "pgd", "--json"), source)
			trainExit, dryRun, trainErr := cmdtest.Run(append([]string{"train", "--dry-run"}, args...)...)
			submitExit, _, submitErr := cmdtest.Run(append([]string{"submit", "--coordinator", address, "--upload=false"}, args...)...)
			c := c
			if c.value == "400" && source[0] == "--job" { // release 941b02d accepted this
				c.exit = exitcode.Done
				cmdtest.WantAll(t, submitErr, "warning: using --adv-watch-images")
			}
			if trainExit != c.exit || submitExit != c.exit {
				t.Fatalf("%s %s by %s: train exits with %d, submit with %d; want %d\n%s%s", c.option, c.value, source[0], trainExit, submitExit, c.exit, trainErr, submitErr)
			}
			if c.exit != exitcode.Done {
				continue
			}
			var planned struct{ Job job.Spec }
			var submitted job.Spec
			if json.Unmarshal([]byte(dryRun), &planned) != nil || json.Unmarshal(cluster.Submitted.Spec, &submitted) != nil {
				t.Fatalf("cannot parse %s or %s", dryRun, cluster.Submitted.Spec)
			}
			submitted.ValFrom = planned.Job.ValFrom // cluster workers have only packs
			if changes := planned.Job.Changes(submitted); len(changes) > 0 {
				t.Errorf("%s %s by %s: submit differs from train: %s", c.option, c.value, source[0], strings.Join(changes, ", "))
			}
		}
	}
}
