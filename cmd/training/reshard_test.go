package training

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/app/faultcluster"
	"mp/app/localcluster"
	"mp/cmd/cli"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/test/cmdtest"
	"mp/test/testenv"
	"mp/test/testutil"
)

// A job is resharded, loses its leader and all workers, is resharded by the next leader, and is finished by mp train.
func TestReshardedRunSurvivesFailoverAndRollback(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	args, runs := cmdtest.TrainArgs(t, 200)
	c, err := faultcluster.Start(t.Context(), faultcluster.Config{
		Program: os.Args[0], Environ: os.Environ(), Dir: t.TempDir(), Data: args[1], Coordinators: 3, FailAfter: 3 * time.Second, NATS: server.NATSEmbedded,
	})
	check(c, err)
	defer c.Close()
	var d server.JobDetail
	mp := func(result any, args ...string) {
		cmdtest.RunJSON(t, result, append(args, "--coordinator", c.Addresses())...)
	}
	await := func(what string, ok func() bool) {
		testutil.WaitUntil(t, what, func() bool {
			time.Sleep(50 * time.Millisecond) // a command is too expensive to repeat faster
			mp(&d, "jobs", "show", "1")
			return json.Unmarshal(d.Job.Spec, &d.Job.Parsed) == nil && ok()
		})
	}
	trainWith := func(workers, shards int) {
		for i := range workers {
			check(c.StartWorker(i + 1))
		}
		await("a step with the new shards", func() bool { return d.Job.Parsed.ShardsAt(int(d.Job.Update)-1) == shards })
	}
	mp(new(any), append([]string{"submit", args[1]}, strings.Fields("--model wrn-10-1 --image-size 16 --batch-size 12 --shards 1 --threads 1 --epochs 1000 "+
		"--schedule constant --warmup 0 --ema 0.9 --precision fp32 --pictures=false --print-freq 1 --reshard-after 100ms")...)...)
	trainWith(2, 2)
	leader, err := c.FindLeader(t.Context())
	check(leader, err)
	for _, p := range append(c.RunningWorkers(), leader.Process) {
		p.Signal(syscall.SIGKILL)
		<-p.Done
	}
	trainWith(3, 3)
	mp(new(any), "jobs", "drain", "1")
	await("the drain", func() bool { return d.Job.State == "paused" })
	for _, e := range d.Events {
		t.Log(e.Text)
	}
	run := filepath.Join(runs, "fetched")
	mp(new(any), "jobs", "fetch", "1", "--out", run)

	want := cmdtest.Train(t, "train", "--resume", run, "--epochs", strconv.Itoa(int(d.Job.EpochsDone)+2), "--workers", "2", "--http", "none", "--json")
	checkReproducible(t, want)
}

// checkReproducible verifies a run, and trains it again from its job file on one worker.
func checkReproducible(t *testing.T, want localcluster.Result) {
	t.Helper()
	if code, _, problems := cmdtest.Verify(t, want.Directory, "--all"); code != exitcode.Done {
		t.Errorf("mp verify exited with %d: %s", code, problems)
	}
	file := filepath.Join(want.Directory, rundir.JobFile)
	if got := cmdtest.Train(t, "train", "--job", file, "--workers", "1", "--runs", t.TempDir(), "--http", "none", "--json"); got.SHA256 != want.SHA256 {
		t.Errorf("the rerun has the weights %s, want %s", got.SHA256, want.SHA256)
	}
}

func TestReshardedRunIsReproducible(t *testing.T) {
	t.Parallel()
	r := cmdtest.Train(t, append(cmdtest.TinyTrainArgs(t), strings.Fields("--batch-size 5 --epochs 15 --shards 1 --workers 2 --reshard-after 1ms")...)...)
	if text, err := os.ReadFile(filepath.Join(r.Directory, rundir.JobFile)); !regexp.MustCompile(`shard-changes: "?2@`).Match(text) {
		t.Fatalf("the job file has no change to two shards (%v):\n%s", err, text)
	}
	checkReproducible(t, r)
}

func TestJobDetailStatesGPUUse(t *testing.T) {
	for options, want := range map[string]string{
		`"shards":8`:                       "7 GPUs, 57 % busy with 8 shards of 64 images\n  --shards 7 would keep them 99 % busy; --reshard-after",
		`"shards":8,"reshard-after":"2m"`:  "after 2m with these GPUs, the job changes to 7 shards",
		`"shards":8,"shard-changes":"7@5"`: "7 GPUs, 99 % busy with 7 shards of 73 or 74 images",
	} {
		d := server.NewJobDetail(&mppb.JobDetail{
			Job:     &mppb.Job{Update: 9, Spec: []byte(`{"batch-size":512,` + options + "}")},
			Workers: slices.Repeat([]*mppb.WorkerInfo{{Device: "cuda:0"}}, 7),
		})
		var out strings.Builder
		if err := cli.WriteJobDetail(&out, d, false); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("with %s: got %v, want %q in:\n%s", options, err, want, &out)
		}
	}
}
