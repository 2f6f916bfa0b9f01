package testcluster

import (
	"context"
	"strings"
	"testing"

	"mp/protocol/mppb"
	"mp/run/job"
)

// Workers respond to the probes of mp doctor --cluster before and after a job, and report a
// breakdown of their step time.
func TestProbesAndStepTimes(t *testing.T) {
	t.Parallel()
	s, want := referenceRun(t, job.ModelSimpleNet)
	k := New(t, Config{MinWorkers: 2, Secure: true})
	k.StartWorker("1")
	k.StartWorker("2")
	k.WaitForWorkers(2)
	var workers []*mppb.WorkerInfo
	k.callLeader(func(ctx context.Context, c mppb.ClusterClient) error {
		reply, err := c.Workers(ctx, &mppb.WorkersRequest{})
		workers = reply.GetWorkers()
		return err
	})
	probe := func(r *mppb.ProbeRequest) (reply *mppb.ProbeReply) {
		r.Worker = workers[0].Worker
		k.callLeader(func(ctx context.Context, c mppb.ClusterClient) (err error) {
			reply, err = c.Probe(ctx, r)
			return err
		})
		return reply
	}
	// The client's address is ignored.
	link := &mppb.ProbeRequest{Peer: workers[1].Worker, Milliseconds: 200, Address: k.Addresses()}
	if r := probe(link); r.Error != "" || r.BytesPerSecond <= 0 || r.RoundTripSeconds <= 0 {
		t.Errorf("link probe: got %v, want a bandwidth and a round-trip time", r)
	}
	// torchvision's ResNet-18 has 11,176,512 parameters below its head.
	if r := probe(&mppb.ProbeRequest{}); !strings.HasPrefix(r.Workload, "resnet18") || r.GradientBytes/4/100_000 != 111 || r.ImageSeconds <= 0 {
		t.Errorf("the speed before any job: %v", r)
	}
	id := k.Submit(s)
	k.WaitForJob(id, "step times", func(d *mppb.JobDetail) bool {
		return len(d.Workers) == 2 && d.Workers[0].StepTime.GetCompute() > 0 && d.Workers[1].StepTime.GetCommunication() > 0
	})
	CheckBitIdentical(t, "probes", k.Finish(id), want)
	if r := probe(&mppb.ProbeRequest{}); r.Workload != id || r.GradientBytes == 0 || r.ImageSeconds <= 0 {
		t.Errorf("the speed after a job: %v", r)
	}
}
