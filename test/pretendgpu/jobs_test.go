package pretendgpu

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"mp/cmd/cli"
	"mp/data"
	"mp/data/pack"
	"mp/data/synth"
	"mp/ops"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testenv"
	"mp/test/testjob"
	"mp/worker"
)

// A job gets the same weights on a GPU that has trained other jobs as on a fresh one, and leaks no
// memory. The packs have equal sizes, so each tends to be mapped at the address of the previous
// one.
func TestJobsDoNotLeakGPUState(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	var datasets []string
	for seed := range uint64(3) {
		dir := t.TempDir()
		if err := testjob.WriteImages(t.Context(), synth.Config{Dir: dir, Classes: 3, Train: 16, Val: 4, Seed: seed + 1}); err != nil {
			t.Fatal(err)
		}
		datasets = append(datasets, dir)
	}
	trainAll := func(datasets ...string) (weights, memory []string) {
		code, stdout, stderr := runChild(t, "jobs", nil, datasets...)
		for line := range strings.Lines(stdout) {
			sum, bytes, _ := strings.Cut(strings.TrimSpace(line), " ")
			weights, memory = append(weights, sum), append(memory, bytes)
		}
		if code != 0 || len(weights) != len(datasets) {
			t.Fatalf("training %d jobs exited with %d:\n%s%s", len(datasets), code, stdout, stderr)
		}
		return weights, memory
	}
	got, memory := trainAll(datasets...)
	want, _ := trainAll(datasets[2])
	if got[2] != want[0] || got[0] == got[1] {
		t.Errorf("three datasets give the weights %v on one GPU; the last gives %s on a fresh one", got, want[0])
	}
	if memory[1] != memory[0] || memory[2] != memory[0] {
		t.Errorf("bytes in use after each job: %v, want no growth", memory)
	}
}

// trainJobsSequentially trains one job per dataset on GPU 0. After each it prints the hash of the
// weights and the device memory in use.
func trainJobsSequentially(datasets []string) error {
	gpu, err := cli.OpenDevice("0", 1)
	if err != nil {
		return err
	}
	defer gpu.Close()
	for _, dir := range datasets {
		gpu.FastPaths().BeginJob(dir) // Unlike a cluster's, standalone jobs all have the same ID.
		result, err := trainOneJob(gpu, dir)
		if err != nil {
			return err
		}
		memory, err := gpu.MemoryInUse()
		if err != nil {
			return err
		}
		fmt.Println(result.SHA256, memory)
	}
	return nil
}

// messagePrinter writes a job's messages to the standard error.
type messagePrinter struct{}

func (messagePrinter) Emit(e metrics.Event) {
	if e.Message != nil {
		fmt.Fprintln(os.Stderr, e.Message.Text)
	}
}

func trainOneJob(gpu *ops.Device, dir string) (result worker.Result, err error) {
	c := worker.Config{Device: gpu, Sink: messagePrinter{}}
	if c.Data.Train, err = pack.Open(pack.Path(dir, data.Train)); err != nil {
		return result, err
	}
	defer c.Data.Train.Close()
	if c.Data.Val, err = pack.Open(pack.Path(dir, data.Val)); err != nil {
		return result, err
	}
	defer c.Data.Val.Close()
	if c.Directory, err = os.MkdirTemp(dir, "run"); err != nil {
		return result, err
	}
	if c.Spec, err = job.Default(job.Spec{Model: job.ModelSimpleNet}); err != nil {
		return result, err
	}
	s := &c.Spec
	s.Data, s.Epochs, s.BatchSize, s.Shards, s.Threads, s.ImageSize, s.Warmup, s.Pictures = dir, 1, 4, 1, 1, "32", 0, false
	s.Noise = float64(1+int(c.Data.Train.Hash()[0])) / 1024 // a constant on the device that differs between the jobs
	w, err := worker.New(context.Background(), c)
	if err != nil {
		return result, err
	}
	defer w.Close()
	return w.Run(context.Background())
}
