package testcluster

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"mp/data"
	"mp/data/pack"
	"mp/data/synth"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/test/testjob"
	"mp/worker"
)

// withOtherDataset returns a worker option that selects a second dataset.
func withOtherDataset(t *testing.T) func(*worker.Config) {
	dir := t.TempDir()
	if err := testjob.WriteImages(t.Context(), synth.Config{Dir: dir, Classes: 3, Train: 30, Val: 12, Seed: 2}); err != nil {
		t.Fatal(err)
	}
	open := func(split data.Split) *pack.Pack {
		p, err := pack.Open(pack.Path(dir, split))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { p.Close() })
		return p
	}
	train, val := open(data.Train), open(data.Val)
	return func(c *worker.Config) { c.Data.Train, c.Data.Val = train, val }
}

func (k *Cluster) submitWith(s job.Spec, r *mppb.SubmitRequest) (id string) {
	k.t.Helper()
	var err error
	if r.Spec, err = json.Marshal(s); err != nil {
		k.t.Fatal(err)
	}
	k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
		j, err := c.Submit(ctx, r)
		id = j.GetId()
		return err
	})
	return id
}

// One job shrinks for a second one, is preempted by a third and resumes, while a job on another
// dataset runs concurrently.
func TestConcurrentJobsMatchReferenceRuns(t *testing.T) {
	t.Parallel()
	s := Spec(t, job.ModelSimpleNet, 2)
	s.ImageSize, s.ValSize, s.Shards, s.Pictures = "32", "32", 2, false
	first, second := &mppb.Dataset{TrainImages: trainImages}, &mppb.Dataset{TrainImages: 30}
	k := New(t, Config{})
	k.StartWorker("3", withOtherDataset(t))
	wantOther := k.Finish(k.Submit(s))
	k.StartWorker("1")
	k.StartWorker("2")
	k.WaitForWorkers(3)
	want := k.Finish(k.submitWith(s, &mppb.SubmitRequest{Data: first, MaxWorkers: 1}))
	if wantOther.Sha256 == want.Sha256 {
		t.Fatal("both datasets give the same weights")
	}

	release := k.Throttle(2)
	defer release()
	long := k.submitWith(s, &mppb.SubmitRequest{Data: first, MaxWorkers: 2})
	k.WaitForJob(long, "two workers", func(d *mppb.JobDetail) bool { return d.Job.Workers == 2 && d.Job.Update > 0 })
	concurrent := k.submitWith(s, &mppb.SubmitRequest{Data: second, MaxWorkers: 1, Priority: 2})
	urgent := k.submitWith(s, &mppb.SubmitRequest{Data: first, MaxWorkers: 1, Priority: 1})
	k.WaitForJob(long, "one worker", func(d *mppb.JobDetail) bool { return d.Job.Workers == 1 })
	last := k.submitWith(s, &mppb.SubmitRequest{Data: first, MaxWorkers: 1, Priority: 1})
	k.WaitForJob(long, "its checkpoint", func(d *mppb.JobDetail) bool { return strings.Contains(formatEvents(d), "saving "+long) })
	release()

	for _, id := range []string{long, urgent, last} {
		CheckBitIdentical(t, id, k.Finish(id), want)
	}
	CheckBitIdentical(t, concurrent, k.Finish(concurrent), wantOther)
	if text := k.EventLog(long); !strings.Contains(text, "starts again from update") || strings.Contains(text, "rolled back") {
		t.Errorf("%s should resume from its checkpoint without a rollback:\n%s", long, text)
	}
}
