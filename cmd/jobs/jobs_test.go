package jobs

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"mp/coordinator/membership"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/test/cmdtest"
	"mp/test/testutil"
)

func newRunningJob(t *testing.T) *mppb.Job {
	t.Helper()
	s, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	s.Name, s.Data = "first", "/srv/photos"
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	return &mppb.Job{Id: "job-1", Uid: "0123456789abcdef0123456789abcdef", State: mppb.Job_RUNNING, Spec: text, Directory: "20260102-030405-scenenet", Update: 1234, Updates: 5000, EpochsDone: 6, Workers: 3,
		ImagesPerSecond: 312.4, Submitted: time.Date(2026, 1, 2, 3, 4, 5, 0, time.Local).UnixNano(), Reason: "view 7"}
}

func TestJobsAsTableAndJSON(t *testing.T) {
	c := &cmdtest.FakeCluster{JobList: []*mppb.Job{newRunningJob(t), {Id: "job-2", State: mppb.Job_QUEUED, Directory: "later"}}}
	address := c.Serve(t)
	code, stdout, stderr := cmdtest.Run("jobs", "--coordinator", address)
	want := `id     state    run                           updates        epochs  workers  images/s  best top-1  submitted            loss  left  model     data    reason
job-1  running  20260102-030405-scenenet  1,234/5,000  25 %    6/26        3       312              2026-01-02 03:04:05              scenenet  photos  view 7
job-2  queued   later                               0           0/0        0
`
	if code != 0 || stdout != want {
		t.Errorf("exit code %d, %q:\n%s\nwant\n%s", code, stderr, stdout, want)
	}
	code, stdout, _ = cmdtest.Run("jobs", "--coordinator", address, "--json")
	var got struct{ Jobs []map[string]any }
	err := json.Unmarshal([]byte(stdout), &got)
	jobsMatch := len(got.Jobs) == 2 && got.Jobs[0]["state"] == "running" && got.Jobs[0]["update"] == 1234.0
	if err != nil || code != 0 || !jobsMatch {
		t.Errorf("exit code %d, %s, %v", code, stdout, err)
	}
	if code, stdout, _ := cmdtest.Run("jobs", "--coordinator", (&cmdtest.FakeCluster{}).Serve(t)); code != 0 || !strings.HasPrefix(stdout, "no jobs") {
		t.Errorf("without jobs: %d, %q", code, stdout)
	}
}

func TestJobsAreFoundByName(t *testing.T) {
	older, newer := newRunningJob(t), newRunningJob(t)
	newer.Id, newer.Directory = "job-2", "20260103-030405-first"
	c := &cmdtest.FakeCluster{JobList: []*mppb.Job{older, newer}, Detail: &mppb.JobDetail{Job: newer}}
	address := c.Serve(t)
	for line, want := range map[string]string{
		"jobs show first":               "job first: job-2, the newest of 2 with this name",
		"jobs pause " + older.Directory: older.Directory + ": job-1\n",
		"jobs cancel first":             "pass one of job-1, job-2",
		"jobs remove first --yes":       "pass one of job-1, job-2",
		"jobs fetch other":              `no job has the ID or name "other"`,
		"watch other":                   `no job has the ID or name "other"`,
	} {
		_, _, stderr := cmdtest.Run(append(strings.Fields(line), "--coordinator", address)...)
		cmdtest.WantAll(t, stderr, want)
	}
	if r := c.ControlRequest; r.GetId() != "job-1" || r.GetVerb() != mppb.SteerRequest_PAUSE {
		t.Errorf("the last action was %v, want a pause of job-1", r)
	}
}

func TestActionsTakeSeveralJobsOrAGrid(t *testing.T) {
	c := &cmdtest.FakeCluster{JobList: []*mppb.Job{
		{Id: "job-1", State: mppb.Job_DONE, Key: membership.GridKeyPrefix + "g/a"},
		{Id: "job-2", State: mppb.Job_QUEUED, Key: membership.GridKeyPrefix + "g/b"},
		{Id: "job-3", State: mppb.Job_PAUSED, Key: membership.GridKeyPrefix + "g/c"},
		{Id: "job-4", State: mppb.Job_QUEUED, Key: membership.GridKeyPrefix + "g2/a"},
	}}
	address := c.Serve(t)
	for line, want := range map[string]string{"cancel g": "job-3 job-2", "pause g 4 2": "job-4 job-2", "resume g": "job-3"} {
		_, stdout, stderr := cmdtest.Run(strings.Fields("jobs " + line + " --coordinator " + address)...)
		if got := strings.Join(regexp.MustCompile(`job-\d`).FindAllString(stdout, -1), " "); got != want {
			t.Errorf("%s: got %q, want %q\n%s", line, got, want, stderr)
		}
	}
}

func TestShowLedgerVerification(t *testing.T) {
	c := &cmdtest.FakeCluster{Detail: &mppb.JobDetail{Job: newRunningJob(t), Ledger: []*mppb.Ledger{
		{Epoch: 0, Images: 100, ExpectedImages: 100, Hash: 0xabc, ExpectedHash: 0xabc, Whole: true},
		{Epoch: 1, Images: 100, ExpectedImages: 100, Hash: 0xabd, ExpectedHash: 0xabc, Whole: true},
		{Epoch: 2, Images: 40, ExpectedImages: 40, Hash: 0x1, ExpectedHash: 0xabc},
	}}}
	address := c.Serve(t)
	code, stdout, _ := cmdtest.Run("jobs", "show", "1", "--ledger", "--coordinator", address)
	for _, want := range []string{"    1     100       100        0         0  0000000000000abc  0000000000000abc  every image once\n", "NOT VERIFIED\n", "0000000000000001  -                 in progress\n", "1 of 2 complete epochs verified\n"} {
		if code != 0 || !strings.Contains(stdout, want) {
			t.Errorf("exit code %d, no %q in\n%s", code, want, stdout)
		}
	}
	var d server.JobDetail
	_, stdout, _ = cmdtest.Run("jobs", "show", "1", "--json", "--coordinator", address)
	err := json.Unmarshal([]byte(stdout), &d)
	ledgerMatches := len(d.Ledger) == 3 && d.Ledger[0].Proven && !d.Ledger[1].Proven
	if err != nil || !ledgerMatches {
		t.Errorf("as JSON: %s", stdout)
	}
}

func TestShowLedgerReportsHeldOutImages(t *testing.T) {
	s, err := job.Default(job.Spec{Adversarial: job.AdversarialPGD})
	if err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	j := newRunningJob(t)
	j.Spec = text
	c := &cmdtest.FakeCluster{Detail: &mppb.JobDetail{Job: j, Ledger: []*mppb.Ledger{{Images: 99_500, ExpectedImages: 99_500, Hash: 0xabc, ExpectedHash: 0xabc, Whole: true}}}}
	address := c.Serve(t)
	code, stdout, _ := cmdtest.Run("jobs", "show", "1", "--ledger", "--coordinator", address)
	for _, want := range []string{" 99,500    99,500 ", "every image once except held-out images\n", "1 of 1 complete epoch verified; 500 images are held out by --adv-watch-images\n"} {
		if code != 0 || !strings.Contains(stdout, want) {
			t.Errorf("exit code %d, no %q in\n%s", code, want, stdout)
		}
	}
	var d server.JobDetail
	if _, stdout, _ = cmdtest.Run("jobs", "show", "1", "--json", "--coordinator", address); json.Unmarshal([]byte(stdout), &d) != nil || len(d.Ledger) != 1 || d.Ledger[0].HeldOut != 500 {
		t.Errorf("as JSON: %s", stdout)
	}
}

func TestShowListsWorkersCheckpointsAndEvents(t *testing.T) {
	c := &cmdtest.FakeCluster{Detail: &mppb.JobDetail{Job: newRunningJob(t),
		Workers: []*mppb.WorkerInfo{{Worker: 12, Name: "worker 1 (here, cpu:0)", State: "in view 7", Phase: mppb.Phase_REDUCING, Update: 1234, Shards: []uint32{0, 2}, ShardSeconds: 0.0253,
			StepTime: &mppb.StepTime{Data: 0.002, Compute: 0.4, Communication: 3.9, Stragglers: 0.098}}, {Worker: 13, State: "standby", Standby: "far is on standby: too slow"}},
		Checkpoints: []*mppb.Checkpoint{{Name: "update-00001000", Update: 1000, Files: []*mppb.FileState{{Size: 3 << 20, Whole: true}}}, {Name: "best-00001000", Update: 1000, Best: true, Files: []*mppb.FileState{{}}}},
		Events:      []*mppb.Event{{Sequence: 3, Topic: "view", Text: "worker 3 vanished", Advice: "see its log"}},
	}}
	code, stdout, _ := cmdtest.Run("jobs", "show", "1", "--coordinator", c.Serve(t))
	for _, want := range []string{"worker 1 (here, cpu:0)", "reducing", "0,2", "25.3 ms", "4400.0   2.0    400.0         3900.0        98.0\n", "\nfar is on standby: too slow\n", "update-00001000   1,000  3.0 MiB", "best uploading", "view        worker 3 vanished\n                      see its log\n"} {
		if code != 0 || !strings.Contains(stdout, want) {
			t.Errorf("exit code %d, no %q in\n%s", code, want, stdout)
		}
	}
}

func TestJobActionsAndErrors(t *testing.T) {
	t.Parallel()
	c := &cmdtest.FakeCluster{}
	address := c.Serve(t)
	code, stdout, _ := cmdtest.Run("jobs", "drain", "3", "--coordinator", address)
	requestedDrain := c.ControlRequest.GetVerb() == mppb.SteerRequest_DRAIN && c.ControlRequest.GetId() == "job-3"
	if code != 0 || stdout != "job-3 is paused: asked for\n" || !requestedDrain {
		t.Errorf("exit code %d, %q, request %v", code, stdout, c.ControlRequest)
	}
	code, _, stderr := cmdtest.Run("jobs", "show", "9", "--coordinator", address)
	if code != exitcode.BadInput || stderr != "mp jobs show: show job-9: rejected by the cluster: there is no job \"job-9\"; `mp jobs` lists them\n" {
		t.Errorf("unknown job: exit code %d, %q", code, stderr)
	}
	unusedAddress := testutil.FreeAddress(t)
	for _, args := range [][]string{{"jobs"}, {"jobs", "show", "1"}, {"jobs", "cancel", "1"}, {"jobs", "fetch", "1"}, {"submit"}} {
		code, _, stderr := cmdtest.Run(append(args, "--coordinator", unusedAddress, "--wait", "300ms")...)
		if code != exitcode.Failed || !strings.Contains(stderr, "cannot reach a coordinator at "+unusedAddress) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%v without a coordinator: exit code %d, %q", args, code, stderr)
		}
	}
	if code, _, stderr := cmdtest.Run("jobs", "--coordinator", "nowhere"); code != exitcode.BadInput || !strings.Contains(stderr, "expected a comma-separated list of HOST:PORT") {
		t.Errorf("invalid address: exit code %d, %q", code, stderr)
	}
}

func TestJobsListsWorkersAndWaitReason(t *testing.T) {
	c := &cmdtest.FakeCluster{JobList: []*mppb.Job{
		{Id: "job-1", State: mppb.Job_DONE, Arithmetic: "a CPU with AVX2"},
		{Id: "job-2", State: mppb.Job_RUNNING, Priority: 5, MaxWorkers: 9, Arithmetic: "a CPU with AVX2", WorkerNames: strings.Split("abcdefghi", "")},
		{Id: "job-3", State: mppb.Job_QUEUED, MixedDevices: true, Reason: "submitted", Waiting: "no GPU is free"},
	}}
	address := c.Serve(t)
	_, stdout, stderr := cmdtest.Run("jobs", "--coordinator", address)
	want := `no GPU is free

id     priority  max workers  device type      workers
job-2         5            9  a CPU with AVX2  a; b; c; d; e; f; g; h and 1 more
job-3         0               mixed GPUs       none
`
	if !strings.HasSuffix(stdout, want) {
		t.Errorf("got\n%s%s\nwant it to end with\n%s", stdout, stderr, want)
	}
	if _, stdout, _ = cmdtest.Run("jobs", "--coordinator", address, "--json"); !strings.Contains(stdout, `"i"`) || !strings.Contains(stdout, "no GPU is free") {
		t.Errorf("the JSON lacks a worker or the reason: %s", stdout)
	}
}
