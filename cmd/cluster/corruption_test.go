package cluster

import (
	"errors"
	"os"
	"strings"
	"testing"

	"mp/coordinator/files"
	"mp/internal/exitcode"
	"mp/internal/glob"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// Resubmitting the dataset, as the wait reason suggests, replaces the coordinator's corrupt copy. A
// corrupt pack is never uploaded.
func TestResubmitRepairsCorruptPack(t *testing.T) {
	t.Parallel()
	args, runs := cmdtest.TrainArgs(t, 8)
	_, address := cmdtest.StartCoordinator(t, "--runs", runs, "--nats", "none", "--expect-workers", "1", "--fail-after", "20s")
	submit := func(want int) {
		t.Helper()
		flags := "--cpu --model simplenet --image-size 32 --batch-size 4 --shards 1 --threads 1 --epochs 1 --pictures=false --coordinator " + address
		if code, _, stderr := cmdtest.Run(append([]string{"submit", args[1]}, strings.Fields(flags)...)...); code != want {
			t.Fatalf("mp submit exited with %d, want %d: %s", code, want, stderr)
		}
	}
	corrupt := func(dir string, offset int64) {
		t.Helper()
		paths, _ := glob.In(dir, "*.pack")
		if len(paths) == 0 {
			t.Fatalf("%s has no packs", dir)
		}
		f, _ := os.OpenFile(paths[0], os.O_WRONLY, 0)
		_, err := f.WriteAt([]byte("damage"), offset)
		if err := errors.Join(err, f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	await := func(text string) {
		t.Helper()
		testutil.WaitUntil(t, "job-1 shows "+text, func() bool {
			_, stdout, _ := cmdtest.Run("jobs", "show", "1", "--json", "--coordinator", address)
			return strings.Contains(stdout, text)
		})
	}
	submit(exitcode.Done)
	corrupt(files.DatasetsDir(runs), 30)
	cmdtest.StartProcess(t, "worker", "--cpu", "--restart=false", "--threads", "1", "--cache", t.TempDir(), "--scratch", t.TempDir(), "--coordinator", address)
	await("submit the job with its dataset")
	submit(exitcode.Done)
	await(`"state":"done"`)

	corrupt(args[1], 20_000)
	submit(exitcode.BadInput)
}
