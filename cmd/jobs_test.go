package cmd

import (
	"strings"
	"testing"

	"mp/protocol/mppb"
)

func TestJobsListsWorkersAndWhyAJobWaits(t *testing.T) {
	c := &fakeCluster{jobs: []*mppb.Job{
		{Id: "job-1", State: mppb.Job_DONE, Arithmetic: "a CPU with AVX2"},
		{Id: "job-2", State: mppb.Job_RUNNING, Priority: 5, MaxWorkers: 9, Arithmetic: "a CPU with AVX2", WorkerNames: strings.Split("abcdefghi", "")},
		{Id: "job-3", State: mppb.Job_QUEUED, MixedDevices: true, Reason: "submitted", Waiting: "no GPU is free"},
	}}
	at := c.serve(t)
	_, stdout, stderr := callMain("jobs", "--coordinator", at)
	want := `no GPU is free

id     priority  max workers  device type      workers
job-2         5            9  a CPU with AVX2  a; b; c; d; e; f; g; h and 1 more
job-3         0               mixed GPUs       none
`
	if !strings.HasSuffix(stdout, want) {
		t.Errorf("got\n%s%s\nwant it to end with\n%s", stdout, stderr, want)
	}
	if _, stdout, _ = callMain("jobs", "--coordinator", at, "--json"); !strings.Contains(stdout, `"i"`) || !strings.Contains(stdout, "no GPU is free") {
		t.Errorf("the JSON lacks a worker or the reason: %s", stdout)
	}
}
