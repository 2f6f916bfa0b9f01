package checkpoints

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/run/experiment"
	"mp/run/metrics"
	"mp/run/result"
	"mp/test/cmdtest"
)

// checkResults compares the kinds and states of a run's results with want, and returns them.
func checkResults(t *testing.T, want string, args ...string) []result.Listed {
	t.Helper()
	var listing result.Listing
	cmdtest.RunJSON(t, &listing, append([]string{"runs", "results"}, args...)...)
	var got []string
	for _, r := range listing.Results {
		got = append(got, string(r.State)+" "+r.Kind)
	}
	if strings.Join(got, ", ") != want {
		t.Fatalf("got %q, want %s", got, want)
	}
	return listing.Results
}

func checkResultTags(t *testing.T, run string, want ...string) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(run, rundir.ResultEventsFolder, "*", "events.*"))
	var events strings.Builder
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		events.Write(content)
	}
	tags := []string{metrics.TagImages, metrics.TagAdversarial, metrics.TagSaliency}
	got := slices.DeleteFunc(tags, func(tag string) bool { return !strings.Contains(events.String(), tag) })
	if !slices.Equal(got, want) {
		t.Errorf("TensorBoard has the tags %q, want %q", got, want)
	}
}

func TestResultsAreStoredAndWithdrawn(t *testing.T) {
	t.Parallel()
	train := cmdtest.TinyTrainArgs(t)
	images := train[1]
	fetched := filepath.Join(t.TempDir(), "run")
	_, address := cmdtest.StartCoordinator(t, "--runs", t.TempDir(), "--fail-after", "60s", "--expect-workers", "1")
	cmdtest.StartProcess(t, "worker", "--cpu", "--restart=false", "--threads", "1", "--cache", t.TempDir(), "--coordinator", address)
	cluster := "--coordinator=" + address
	mp := func(t *testing.T, want int, args ...string) {
		t.Helper()
		if code, _, stderr := cmdtest.Run(args...); code != want {
			t.Fatalf("%v exited with %d, want %d: %s", args, code, want, stderr)
		}
	}
	mp(t, exitcode.Done, "submit", images, "--model", train[3], "--epochs", "1", "--pictures=false", "--name", "a", "--watch", cluster, "--wait=1m")
	mp(t, exitcode.Done, "jobs", "fetch", "1", "--out", fetched, cluster)

	var evaluated eval.Result
	var attacked adversarial.Result
	mp(t, exitcode.Done, "evaluate", fetched, images, "--threads=1", "--batch-size=3")
	cmdtest.RunJSON(t, &evaluated, "evaluate", fetched, images, "--threads=1", "--out", filepath.Join(fetched, "report", "clean"))
	mp(t, exitcode.Done, "explain", fetched, images, "--method=saliency", "--threads=1", "--weights=last")
	cmdtest.RunJSON(t, &attacked, "attack", fetched, images, "--attack=fgsm", "--threads=1", cluster)
	stored := checkResults(t, "current evaluation, current explanation, current attack", "a", cluster)

	t.Run("figures", func(t *testing.T) {
		if got := stored[0].Lines[0].Figures["loss"]; got != evaluated.Loss {
			t.Errorf("got a loss of %g, want %g", got, evaluated.Loss)
		}
		if got := stored[2].Lines[0].Figures["top1"]; got != attacked.Rows[0].Top1 {
			t.Errorf("got %g %% under attack, want %g", got, attacked.Rows[0].Top1)
		}
	})
	t.Run("another copy has the pictures", func(t *testing.T) {
		other := filepath.Join(t.TempDir(), "run")
		mp(t, exitcode.Done, "jobs", "fetch", "1", "--out", other, cluster)
		checkResultTags(t, other, metrics.TagImages, metrics.TagAdversarial, metrics.TagSaliency)
	})
	t.Run("bad input", func(t *testing.T) {
		mp(t, exitcode.BadInput, "runs", "withdraw", "a", "unknown", cluster)
		mp(t, exitcode.BadInput, "runs", "withdraw", fetched)
		mp(t, exitcode.BadInput, "runs", "results", images)
	})
	t.Run("withdrawal on the cluster", func(t *testing.T) {
		mp(t, exitcode.Done, "runs", "withdraw", "a", stored[2].ID, cluster)
		var table experiment.Table
		cmdtest.RunJSON(t, &table, "runs", "table", cluster)
		if robust := table.Rows[0].Robust; robust != nil {
			t.Errorf("the table has a robust accuracy of %v", *robust)
		}

		mp(t, exitcode.Done, "jobs", "fetch", "1", "--out", fetched, cluster)
		checkResults(t, "current evaluation, current explanation, withdrawn attack", fetched)
		checkResultTags(t, fetched, metrics.TagImages, metrics.TagSaliency)
	})
	t.Run("resume", func(t *testing.T) {
		mp(t, exitcode.Done, "runs", "withdraw", fetched, stored[0].ID)
		mp(t, exitcode.Done, "train", "--resume", fetched, "--epochs=2", "--cpu", "--http=none", "--fail-after=60s")
		checkResults(t, "withdrawn evaluation, outdated explanation, withdrawn attack", fetched)
		checkResultTags(t, fetched)
	})
}
