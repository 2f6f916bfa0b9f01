package worker

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"mp/attack/method"
	"mp/internal/graphtext"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/test/testjob"
	"mp/worker/train"
)

// everythingJob returns a job whose training method has a teacher, views, a table, rows and a scalar. Its network has
// batch norm, and its second epoch reads what the first wrote.
func everythingJob(t *testing.T, p testjob.Packs) job.Spec {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, dir := testjob.Short(t, "wrn-10-1", 2), t.TempDir()
	s.ImageSize, s.ValSize, s.BatchSize, s.PrintFreq, s.ClipGrad = "16", "16", 16, 2, 1
	_, err := runJob(t, s, dir, p, 0)
	check(err)
	teacher, err := network.Read(network.File{Path: dir})
	check(err)
	text, err := os.ReadFile("train/testdata/everything.json")
	check(err)
	m, err := method.Read(string(text))
	check(err)
	s.TrainingMethod, s.Teacher, s.TeacherSHA256 = "everything.json", dir, train.TeacherDigest(teacher)
	check(train.EmbedMethod(&s, m))
	return s
}

// The optimizer's hash, which checkResult compares, covers the method's scalars, table and rows.
func TestTrainingMethodIsBitIdenticalThroughFaults(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := everythingJob(t, p)
	want := standaloneResult(t, s, p)
	t.Run("one worker with device buffers", func(t *testing.T) {
		c := newTestCluster(t, s, p)
		c.onGPU = true
		c.add(nil)
		c.join()
		c.checkResult(want)
	})
	for _, m := range []moment{{"during", 1}, {"signs", 4}} {
		t.Run(fmt.Sprintf("killed %s update %d", m.phase, m.update), func(t *testing.T) {
			c := newTestCluster(t, s, p)
			c.add(onceAt(1, m, c.kill))
			c.add(nil)
			c.join()
			if c.checkResult(want); len(c.views) < 2 {
				t.Errorf("no worker died; views: %v", c.views)
			}
		})
	}
	t.Run("joined", func(t *testing.T) {
		c := newTestCluster(t, s, p)
		c.add(onceAt(1, moment{"after", 2}, func(*testWorker) {
			c.add(nil)
			c.join()
		}))
		c.join()
		if c.checkResult(want); len(c.workers) < 2 {
			t.Errorf("no worker joined; views: %v", c.views)
		}
	})
	t.Run("resumed", func(t *testing.T) {
		dir, again := t.TempDir(), s
		for _, stop := range []int{2, 5} { // in either epoch
			if _, err := runJob(t, again, dir, p, stop); !errors.Is(err, ErrStopped) {
				t.Fatal(err)
			}
			again.Resume = dir
		}
		got, err := runJob(t, again, dir, p, 0)
		if err != nil || got.SHA256 != want.SHA256 || got.OptimizerSHA256 != want.OptimizerSHA256 {
			t.Fatalf("weights %.8s, optimizer %.8s, %v; want %.8s, %.8s", got.SHA256, got.OptimizerSHA256, err, want.SHA256, want.OptimizerSHA256)
		}
		state, err := checkpoint.Read(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"method.table.confidence", "method.rows.shift"} {
			if x, ok := checkpoint.Find(state.Optimizer, name); !ok || !slices.ContainsFunc(x.Float32s(), func(v float32) bool { return v != 0 }) {
				t.Errorf("the checkpoint has no values of %s", name)
			}
		}
	})
}

// The two copies of an image get different dropout masks, so their logits differ.
func TestTrainingMethodGivesEachImageItsOwnDropout(t *testing.T) {
	t.Parallel()
	m, err := method.Read(`{"version":1,"name":"m","constants":[],"values":[["mp.images",0],["cat",["%0","%0"]],["mp.net","%1","train",null],
		["unflatten.int","%2",0,[2,-1]],["select.int","%3",0,0],["select.int","%3",0,1],["sub.Tensor","%4","%5"],["square","%6"],
		["sum.dim_IntList","%7",[1],false],["mp.log","%8","distance"],["mp.result","%8","%4",["%9"]]]}`)
	s, dir := testjob.Short(t, "net.safetensors", 2), t.TempDir()
	s.TrainingMethod, s.ImageSize, s.ValSize, s.Epochs, s.LabelSmoothing = "m.json", "16", "16", 1, 0
	if err == nil {
		err = train.EmbedMethod(&s, m)
	}
	if err == nil {
		s.Graph = graphtext.Pack(`{"version":1,"name":"Net","classes":4,"side":16,"constants":[],"result":"%4","values":[
			["parameter","head.weight",[4,768]],["input"],["flatten.using_ints","%1",1],["dropout","%2",0.5],["linear","%3","%0"]]}`)
	}
	if err == nil {
		_, err = runJob(t, s, dir, testjob.Images(t), 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	state, err := checkpoint.Read(dir)
	if sum, ok := checkpoint.Find(state.Optimizer, "method.scalar.distance.epoch_sum"); err != nil || !ok || !(sum.Float32s()[0] > 0) {
		t.Errorf("the distance between the copies is missing or 0: %v", err)
	}
}
