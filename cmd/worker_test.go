package cmd

import (
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"mp/cmd/cli"
	"mp/cmd/drill"
	"mp/coordinator/server"
	"mp/job"
	"mp/localcluster"
)

// startCluster starts a coordinator and two workers, all of them processes, that compute a job of so many epochs.
func startCluster(t *testing.T, epochs int) *drill.TestCluster {
	t.Helper()
	args, _ := shortRun(t)
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if code, _, stderr := callMain("data", "pack", args[1]); code != localcluster.ExitDone { // before workers race for packs
		t.Fatal(stderr)
	}
	f, err := drill.NewTestCluster(t.Context(), drill.TestClusterConfig{Program: program, Dir: t.TempDir(), Data: args[1], Coordinators: 1, FailAfter: 5 * time.Second, NATS: server.NATSNone})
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
	s.Data, s.Device, s.ImageSize, s.BatchSize, s.Shards, s.Threads = cli.ImagesOfTheCluster, job.DeviceCPU, "32", 8, 4, 1
	if err := f.Submit(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	if err := f.UntilWorkers(t.Context(), 2); err != nil {
		t.Fatal(err)
	}
	return f
}

// A worker that is asked to leave hands its work to others or, as the last one, saves it: nothing is done twice.
func TestSIGTERMDrainsAWorker(t *testing.T) {
	t.Parallel()
	f := startCluster(t, 1000)
	for _, p := range []*localcluster.Process{f.Workers["worker 1"], f.Workers["worker 2"]} {
		if err := f.UntilUpdate(t.Context(), f.Now().GetUpdate()+3); err != nil {
			t.Fatal(err)
		}
		p.Signal(syscall.SIGTERM)
		<-p.Done
		if p.Code != localcluster.ExitDrained {
			t.Errorf("%s ended with %d (%s), want %d:\n%s", p.Name, p.Code, p.Cause, localcluster.ExitDrained, strings.Join(localcluster.LastLines(p.Log, 5), "\n"))
		}
	}
	stood := f.Now().GetUpdate()
	if _, err := f.StartWorker(1); err != nil {
		t.Fatal(err)
	}
	if err := f.UntilUpdate(t.Context(), stood+1); err != nil {
		t.Fatal(err)
	}
	f.Mu.Lock()
	defer f.Mu.Unlock()
	for i, s := range f.Steps[1:] {
		if s.Update < f.Steps[i].Update {
			t.Errorf("went back from update %d to %d", f.Steps[i].Update, s.Update)
		}
	}
	for _, e := range f.Events {
		if e.Warning {
			t.Errorf("warns, though nothing has failed: %s", e.Text)
		}
	}
}
