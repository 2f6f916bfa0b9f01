package cluster

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/app/faultcluster"
	"mp/app/launch"
	"mp/coordinator/server"
	"mp/internal/exitcode"
	"mp/internal/process"
	"mp/run/job"
	"mp/test/cmdtest"
)

// startCluster starts a coordinator and two workers as processes, and submits a job with the given
// number of epochs.
func startCluster(t *testing.T, epochs int) *faultcluster.Cluster {
	t.Helper()
	args, _ := cmdtest.ShortTrainArgs(t)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	// pack first, so that the workers do not race
	if code, _, stderr := cmdtest.Run("data", "pack", args[1]); code != exitcode.Done {
		t.Fatal(stderr)
	}
	f, err := faultcluster.Start(t.Context(), faultcluster.Config{Program: program, Environ: os.Environ(), Dir: t.TempDir(), Data: args[1], Coordinators: 1, FailAfter: 5 * time.Second, NATS: server.NATSNone})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	for i := 1; i <= 2; i++ {
		if _, err := f.StartWorker(i); err != nil {
			t.Fatal(err)
		}
	}
	s, err := job.Default(job.Spec{Model: job.ModelSimpleNet, Epochs: epochs})
	if err != nil {
		t.Fatal(err)
	}
	s.Data, s.Device, s.ImageSize, s.BatchSize, s.Shards, s.Threads = launch.WorkersDataset, job.DeviceCPU, "32", 8, 4, 1
	if err := f.Submit(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	if err := f.WaitForWorkers(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	return f
}

// On SIGTERM a worker hands its shards to other workers or, if it is the last, saves a checkpoint.
// No update is repeated.
func TestSIGTERMDrainsAWorker(t *testing.T) {
	t.Parallel()
	f := startCluster(t, 1000)
	for _, p := range []*process.Process{f.Workers["worker 1"], f.Workers["worker 2"]} {
		if err := f.WaitForUpdate(t.Context(), f.JobStatus().GetUpdate()+3); err != nil {
			t.Fatal(err)
		}
		p.Signal(syscall.SIGTERM)
		<-p.Done
		if p.Code != exitcode.Drained {
			t.Errorf("%s exited with %d (%s), want %d:\n%s", p.Name, p.Code, p.Cause, exitcode.Drained, strings.Join(process.LastLines(p.Log, 5), "\n"))
		}
	}
	lastUpdate := f.JobStatus().GetUpdate()
	if _, err := f.StartWorker(1); err != nil {
		t.Fatal(err)
	}
	if err := f.WaitForUpdate(t.Context(), lastUpdate+1); err != nil {
		t.Fatal(err)
	}
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for i, s := range f.Commits[1:] {
		if s.Update < f.Commits[i].Update {
			t.Errorf("rolled back from update %d to %d", f.Commits[i].Update, s.Update)
		}
	}
	for _, e := range f.Events {
		if e.Warning {
			t.Errorf("unexpected warning: %s", e.Text)
		}
	}
}

func TestCoordinatorAndWorkerRejectInvalidFlags(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"coordinator --peers a", "expected comma-separated ID=HOST:PORT"},
		{"coordinator --peers a=1.2.3.4:1,b=1.2.3.4:2,c=1.2.3.4:3", "set --id"},
		{"coordinator --peers a=1.2.3.4:1,b=1.2.3.4:2 --id a --nats none", "even number"},
		{"coordinator --fail-after 1ms --nats none", "fail-after"},
		{"coordinator --nats somewhere", "expected embedded, none or a URL"},
		{"coordinator --nats none --nats-listen :4222", "applies only to the embedded NATS server"},
		{"coordinator --nats nats://a:4222 --nats-listen :4222", "applies only to the embedded NATS server"},
		{"coordinator --monitor 7090 --nats none", "expected HOST:PORT"},
		{"worker --cpu --gpu 0 --data x", "cannot be used together"},
		{"worker --cpu --cache-size -1", "size in gigabytes"},
		{"worker --cpu --data x --coordinator y", "expected a comma-separated list of HOST:PORT"},
		{"worker --cpu --data /nowhere --coordinator 127.0.0.1:1", "no folder"},
	} {
		t.Chdir(t.TempDir())
		code, _, stderr := cmdtest.Run(strings.Fields(c.args)...)
		if code != exitcode.BadInput || !strings.Contains(stderr, c.want) || strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: exit code %d, %q; want %d and %q", c.args, code, stderr, exitcode.BadInput, c.want)
		}
	}
}
