package cmd

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

// The coordinator directory and the backup of each release start, and finish their jobs.
func TestClustersOfEarlierReleases(t *testing.T) {
	for _, c := range []struct {
		commit       string
		test         func(t *testing.T, data, runs string)
		hasDirectory bool
	}{
		{"f326a48", testPausedTLSJob, true},
		{"07b6f33", testPausedTLSJob, true},
		{"7538f5f", testQueuedJobs, true}, // a version before release 941b02d
		{"941b02d", testCluster941b02d, true},
		{"88f985b", testCluster88f985b, true},
		{"b4f0a12", testQueuedTwin, false},
		{"a38c6559", testDeliveriesA38c6559, true},
		{"4cec4eef", testQueuedTwin, true},
	} {
		t.Run(c.commit+"/backup", func(t *testing.T) {
			unpackRelease(t, c.commit)
			cmdtest.RunJSON(t, new(any), "coordinator", "restore", "mp.backup", "--data-dir", "restored", "--runs", "restored-runs")
			c.test(t, "restored", "restored-runs")
		})
		if !c.hasDirectory {
			continue
		}
		t.Run(c.commit+"/directory", func(t *testing.T) {
			unpackRelease(t, c.commit)
			c.test(t, "coordinator", "cluster-runs")
			cmdtest.OnlyMatch(t, "coordinator/raft/snapshots/*/state.bin") // the log is not replayed again
		})
	}
}

// testPausedTLSJob finishes the paused job of a cluster with TLS, whose tokens stay valid.
func testPausedTLSJob(t *testing.T, data, runs string) {
	address, _ := cmdtest.StartTLSCoordinator(t, "--data-dir", data, "--runs", runs)
	var client struct{ Token string }
	cmdtest.RunJSON(t, &client, "token", "--role", "client", "--data-dir", data)
	at := []string{"--coordinator", address, "--token", client.Token}

	var all struct{ Jobs []struct{ ID, State string } }
	testutil.WaitUntil(t, "no job is draining", func() bool { // a new leader drains the jobs of another version
		cmdtest.RunJSON(t, &all, append([]string{"jobs"}, at...)...)
		return !strings.Contains(fmt.Sprint(all.Jobs), "draining")
	})
	if got, want := fmt.Sprint(all.Jobs), "[{job-1 done} {job-2 paused} {job-3 cancelled}]"; got != want {
		t.Errorf("the cluster has %s, want %s", got, want)
	}

	token, err := os.ReadFile("client.token")
	if err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := cmdtest.Run("jobs", at[0], at[1], "--token", string(token)); code != exitcode.Done && !strings.Contains(stderr, "the token expired") { // in 2036
		t.Errorf("a token of that release: code %d, %s", code, stderr)
	}
	var detail struct {
		Job    struct{ State string }
		Ledger []struct{ Proven bool }
	}
	show := func() { cmdtest.RunJSON(t, &detail, append([]string{"jobs", "show", "2", "--ledger"}, at...)...) }
	control := func(action string) {
		if code, _, stderr := cmdtest.Run(append([]string{"jobs", action, "2"}, at...)...); code != exitcode.Done {
			t.Fatalf("%s: code %d, %s", action, code, stderr)
		}
	}
	if strings.Contains(t.Name(), "f326a48") { // later releases drain a paused job when its worker leaves
		control("drain")
		testutil.WaitUntil(t, "the paused job is drained", func() bool { show(); return detail.Job.State == "paused" })
	}
	control("resume")

	var worker struct{ Token string }
	cmdtest.RunJSON(t, &worker, "token", "--role", "worker", "--data-dir", data)
	p, err := process.Start(process.Config{Name: "worker", Program: os.Args[0], Log: "worker.log",
		Args: []string{"worker", "--cpu", "--slot", "0", "--threads", "1", "--data", "images", "--scratch", "scratch", at[0], at[1], "--token", worker.Token}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Signal(syscall.SIGKILL); <-p.Done })
	testutil.WaitUntil(t, "the paused job is done", func() bool {
		show()
		select {
		case <-p.Done:
			t.Fatalf("the worker exited: %s\n%s", p.Cause, strings.Join(process.LastLines("worker.log", 20), "\n"))
		default:
		}
		return detail.Job.State == "done"
	})
	for i, epoch := range detail.Ledger {
		if !epoch.Proven {
			t.Errorf("epoch %d did not use every image once", i+1)
		}
	}
	if len(detail.Ledger) != 4 {
		t.Errorf("the ledger has %d epochs, want 4", len(detail.Ledger))
	}
}

// testQueuedJobs runs two queued jobs on a worker that gets their uploaded dataset from the coordinator. The second has the higher priority.
func testQueuedJobs(t *testing.T, data, runs string) {
	_, address := cmdtest.StartCoordinator(t, "--data-dir", data, "--runs", runs, "--fail-after", "5s", "--expect-workers", "1")
	cmdtest.StartProcess(t, "worker", "--cpu", "--threads", "1", "--cache", t.TempDir(), "--coordinator", address)
	var all struct{ Jobs []server.JobInfo }
	testutil.WaitUntil(t, "both jobs have ended", func() bool {
		cmdtest.RunJSON(t, &all, "jobs", "--coordinator", address)
		return !slices.ContainsFunc(all.Jobs, func(j server.JobInfo) bool { return j.Ended == nil })
	})
	var got []string
	for _, j := range all.Jobs {
		got = append(got, fmt.Sprint(j.State, " ", j.Priority, " ", j.MaxWorkers))
	}
	if want := []string{"done 0 1", "done 5 0"}; !slices.Equal(got, want) {
		t.Errorf("got states, priorities and limits %q, want %q", got, want)
	}
}

// testCluster941b02d starts a coordinator, repeats the submissions of write.sh and finishes the
// paused job.
func testCluster941b02d(t *testing.T, data, runs string) {
	_, address := cmdtest.StartCoordinator(t, "--data-dir", data, "--runs", runs, "--fail-after", "5s", "--expect-workers", "1")
	const common = " --cpu --model net.safetensors --image-size 32 --pictures=false --coordinator "
	resubmit := func(want, flags string) {
		t.Helper()
		var got server.JobInfo
		cmdtest.RunJSON(t, &got, strings.Fields("submit "+flags+common+address)...)
		if got.ID != want {
			t.Errorf("mp submit %s returned %s, want %s", flags, got.ID, want)
		}
	}
	resubmit("job-1", "fewer --batch-size 8 --epochs 1 --name done --key first")
	resubmit("job-2", "images --batch-size 2 --shards 2 --adversarial pgd --adv-steps 4 --adv-watch-images 0 --checkpoint-every 7 --epochs 6 --name paused --key second")

	var detail server.JobDetail
	show := func(id string) server.JobInfo {
		detail = server.JobDetail{}
		cmdtest.RunJSON(t, &detail, "jobs", "show", id, "--ledger", "--coordinator", address)
		return detail.Job
	}
	first := show("1")
	if first.State != "done" {
		t.Errorf("job-1 is %s, want done", first.State)
	}
	if data == "coordinator" { // a backup has no files of finished jobs
		checkEvaluation(t, "done", .001, "fewer", "--checkpoint", filepath.Join(runs, first.Directory))
	}

	testutil.WaitUntil(t, "job-2 is paused", func() bool { return show("2").State == "paused" })
	cmdtest.RunJSON(t, new(server.JobInfo), "jobs", "resume", "2", "--coordinator", address)
	cmdtest.StartProcess(t, "worker", "--cpu", "--threads", "1", "--cache", t.TempDir(), "--coordinator", address)
	testutil.WaitUntil(t, "job-2 has ended", func() bool { return show("2").Ended != nil })
	if detail.Job.State != "done" || len(detail.Ledger) != 6 {
		t.Fatalf("job-2 is %s after %d epochs, want done after 6: %s", detail.Job.State, len(detail.Ledger), detail.Job.Reason)
	}
	for _, epoch := range detail.Ledger {
		if !epoch.Proven {
			t.Errorf("epoch %d did not use every image once", epoch.Epoch)
		}
	}
	if data == "coordinator" {
		testFetchUpdate941b02d(t, address)
	}
}

// testFetchUpdate941b02d fetches the finished job into the copy that the release fetched while it was paused.
func testFetchUpdate941b02d(t *testing.T, address string) {
	var detail server.JobDetail
	cmdtest.RunJSON(t, &detail, "jobs", "show", "2", "--coordinator", address)
	testutil.WaitUntil(t, "the fetched run has the metrics of the last epoch", func() bool {
		cmdtest.RunJSON(t, new(struct{}), "jobs", "fetch", "2", "--out", "fetched", "--coordinator", address)
		for _, e := range testutil.Events(t, "fetched/metrics.jsonl") {
			if e.State != nil && e.State.Epoch == 6 {
				return true
			}
		}
		return false
	})
	var got struct{ SHA256 string }
	cmdtest.RunJSON(t, &got, "checkpoint", "show", "fetched")
	if got.SHA256 != detail.Job.Outcome.SHA256 {
		t.Errorf("the fetched run has weights %s, want the job's %s", got.SHA256, detail.Job.Outcome.SHA256)
	}
}

// testCluster88f985b repeats the submissions of write.sh, and finishes the paused job on a worker
// that gets the dataset and the teacher from the coordinator.
func testCluster88f985b(t *testing.T, data, runs string) {
	if data == "coordinator" { // a backup has no files of finished jobs
		checkEvaluation(t, "photos-ended", .001, "photos", "--checkpoint", cmdtest.OnlyMatch(t, "cluster-runs/*-done"), "--weights", "last")
	}
	_, address := cmdtest.StartCoordinator(t, "--data-dir", data, "--runs", runs, "--fail-after", "5s", "--expect-workers", "1")
	t.Setenv("MP_COORDINATOR", address)
	const common = " --cpu --model net.safetensors --precision fp32 --threads 1 --shards 2 --pictures=false --batch-size 4 --checkpoint-every 4 --epochs 6" +
		" --optimizer adamw --lr 0.02"
	for want, flags := range map[string]string{
		"job-1": "photos --image-size 160 --store jpeg --augment crop --name done --key first",
		"job-2": "images --image-size 32 --training-method method.json --teacher teacher.safetensors --ema 0.9 --augment flip --name paused --key second",
	} {
		var got server.JobInfo
		cmdtest.RunJSON(t, &got, strings.Fields("submit "+flags+common)...)
		if got.ID != want {
			t.Errorf("mp submit %s returned %s, want %s", flags, got.ID, want)
		}
	}
	show := func(id string) server.JobInfo {
		var detail server.JobDetail
		cmdtest.RunJSON(t, &detail, "jobs", "show", id)
		return detail.Job
	}
	if state := show("1").State; state != "done" {
		t.Errorf("job-1 is %s, want done", state)
	}

	testutil.WaitUntil(t, "job-2 is paused", func() bool { return show("2").State == "paused" })
	cmdtest.RunJSON(t, new(server.JobInfo), "jobs", "resume", "2")
	cmdtest.StartProcess(t, "worker", "--cpu", "--threads", "1", "--cache", t.TempDir(), "--coordinator", address)
	var second server.JobInfo
	testutil.WaitUntil(t, "job-2 has ended", func() bool {
		second = show("2")
		return second.Ended != nil
	})
	if second.State != "done" {
		t.Fatalf("job-2 is %s, want done: %s", second.State, second.Reason)
	}
	checkEvaluation(t, "method-ended", resumedLossTolerance, "images", "--checkpoint", filepath.Join(runs, second.Directory), "--weights", "last")
}

// testQueuedTwin fetches a finished job, and trains the queued one, which has the same options.
func testQueuedTwin(t *testing.T, data, runs string) {
	_, address := cmdtest.StartCoordinator(t, "--data-dir", data, "--runs", runs, "--fail-after", "5s", "--expect-workers", "1")
	t.Setenv("MP_COORDINATOR", address)

	type finishedJob struct {
		Job struct {
			State, Directory string
			Outcome          struct{ SHA256 string }
		}
	}
	checkReleasedOutput[finishedJob](t, "job", "jobs", "show", "1")
	cmdtest.RunJSON(t, new(any), "jobs", "fetch", "1", "--out", "fetched")
	checkEvaluation(t, "done", .001, "images", "--checkpoint", "fetched", "--weights", "last")

	limitWorkersToBaseline(t)
	cmdtest.StartProcess(t, "worker", "--cpu", "--threads", "1", "--cache", t.TempDir(), "--coordinator", address)
	var second server.JobDetail
	testutil.WaitUntil(t, "job-2 has ended", func() bool {
		cmdtest.RunJSON(t, &second, "jobs", "show", "2")
		return second.Job.Ended != nil
	})
	if second.Job.State != "done" {
		t.Fatalf("job-2 is %s, want done: %s", second.Job.State, second.Job.Reason)
	}
	checkEvaluation(t, "done", resumedLossTolerance, "images", "--checkpoint", filepath.Join(runs, second.Job.Directory), "--weights", "last")
}

// testDeliveriesA38c6559 starts a coordinator whose job has reached neither --checkpoints nor MLflow. The destinations
// are those of the release, because a new one would get the job even without a pending delivery.
func testDeliveriesA38c6559(t *testing.T, data, runs string) {
	var mu sync.Mutex
	var requests strings.Builder
	mlflow := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		mu.Lock()
		defer mu.Unlock()
		requests.Write(body)
		io.WriteString(w, `{"experiment":{"experiment_id":"1"},"run":{"info":{"run_id":"r"}}}`)
	}))
	t.Cleanup(mlflow.Close)
	if err := os.RemoveAll("copies"); err != nil {
		t.Fatal(err)
	}

	var released, detail server.JobDetail
	readReleasedOutput(t, "job", &released)
	if got := released.Job.Deliveries; len(got) != 2 {
		t.Fatalf("the release had the deliveries %+v, want one for each target", got)
	}
	_, address := cmdtest.StartCoordinator(t, "--data-dir", data, "--runs", runs, "--checkpoints", "copies", "--mlflow", mlflow.URL)
	testutil.WaitUntil(t, "nothing is pending", func() bool {
		detail = server.JobDetail{}
		cmdtest.RunJSON(t, &detail, "jobs", "show", "1", "--coordinator", address)
		return len(detail.Job.Deliveries) == 0
	})
	if detail.Job.State != "done" {
		t.Errorf("job-1 is %s, want done: %s", detail.Job.State, detail.Job.Reason)
	}

	copied := filepath.Join("copies", released.Job.Directory)
	checkRecordVersions(t, copied+"/results/*.json", 1, 2) // an attack after the job's end
	for _, name := range testutil.Files(t, filepath.Join(runs, released.Job.Directory)) {
		if strings.HasPrefix(name, "checkpoints/update-00000005/") { // only the latest and the best are copied
			continue
		}
		if _, err := os.Stat(filepath.Join(copied, name)); err != nil {
			t.Errorf("the copy is incomplete: %v", err)
		}
	}
	checkEvaluation(t, "undelivered", .001, "images", "--checkpoint", copied, "--weights", "last")

	mu.Lock()
	defer mu.Unlock()
	cmdtest.WantAll(t, requests.String(), released.Job.UID, fmt.Sprint(released.Job.Progress.Validation.Loss), "FINISHED")
}
