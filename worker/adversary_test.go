package worker

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"mp/attack"
	"mp/data/pack"
	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/score"
	"mp/test/testenv"
	"mp/test/testjob"
	"mp/worker/train"
)

func TestAdversarialTrainingIsIndependentOfWorkerCount(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for i, strategy := range testjob.Strategies() {
		if !testenv.IsLong() && i%2 != 0 { // Keeps PGD (multi-step), N-FGSM (single-step) and TRADES (which also uses clean images).
			continue
		}
		s := testjob.Adversarial(t, testjob.Cheap(t), strategy)
		s.Epochs, s.AdvWarmup, s.AdvClean = 1, .5, .2
		if strategy == job.AdversarialTRADES || strategy == job.AdversarialFree {
			s.AdvAWP = .005
		}
		w := standaloneResult(t, s, p)
		t.Run(strategy, func(t *testing.T) {
			c := newTestCluster(t, s, p)
			for range 3 {
				c.add(nil)
			}
			c.join()
			c.checkResult(w)
		})
	}
}

// A worker dies between two steps of its attack. Its peers abandon their attacks and repeat them in
// the next view.
func TestDeathDuringAttackKeepsResult(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialPGD)
	s.Epochs = 1
	w := standaloneResult(t, s, p)
	for _, killAt := range []int32{1, 2, 3} {
		c := newTestCluster(t, s, p)
		var died atomic.Bool
		at := func(h *testWorker, m moment) {
			if h.id != 2 || m.phase != "agree" || died.Load() {
				return
			}
			r := h.engine.replica
			seen := int32(0)
			r.Env.OnProgress = func() { // Runs on the device's thread, once per forward pass of the attack.
				if r.State.Position.Step != 2 || died.Load() {
					return
				}
				if seen++; seen == killAt {
					for _, shard := range h.shards {
						if r.Stepper.Buffers.IsComputed(int(shard)) {
							t.Error("the shard was computed before its attack ended")
						}
					}
					died.Store(true)
					c.kill(h)
				}
			}
		}
		for range 3 {
			c.add(at)
		}
		c.join()
		c.checkResult(w)
		if !died.Load() || len(c.views) < 2 {
			t.Errorf("no worker died in forward pass %d; views: %v", killAt, c.views)
		}
	}
}

func TestDeathBetweenReplaysKeepsResult(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialFree)
	s.Epochs = 1
	w := standaloneResult(t, s, p)
	for i, m := range []moment{{"during", 4}, {"signs", 4}, {"signs", 5}, {"after", 7}} {
		if !testenv.IsLong() && i%2 != 0 {
			continue
		}
		t.Run(fmt.Sprintf("%s update %d", m.phase, m.update), func(t *testing.T) {
			c := newTestCluster(t, s, p)
			for range 3 {
				c.add(onceAt(uint64(m.update)%3+1, m, c.kill))
			}
			c.join()
			c.checkResult(w)
			if len(c.views) < 2 {
				t.Errorf("no worker died; views: %v", c.views)
			}
		})
	}
	for _, m := range []moment{{"signs", 8}, {"after", 9}} {
		t.Run(fmt.Sprintf("joined %s update %d", m.phase, m.update), func(t *testing.T) {
			c := newTestCluster(t, s, p)
			join := onceAt(1, m, func(*testWorker) {
				c.add(nil)
				c.join()
			})
			c.add(join)
			c.add(nil)
			c.join()
			c.checkResult(w)
			if n := len(c.views); n < 2 || !strings.HasSuffix(c.views[1], "join (3 members)") {
				t.Errorf("no worker joined; views: %v", c.views)
			}
		})
	}
}

// newStandaloneWorker returns a standalone worker for a job, with dir as its run directory.
func newStandaloneWorker(t *testing.T, s job.Spec, dir string, p testjob.Packs, sink metrics.Sink) *Worker {
	t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: s.Threads})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(device.Close)
	w, err := New(t.Context(), Config{Spec: s, Data: pack.Dataset{Train: p[0], Val: p[1]}, Directory: dir, Device: device, Sink: sink})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.Close)
	return w
}

func TestResumedAdversarialRunIsBitIdentical(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for strategy, stops := range map[string][]int{job.AdversarialPGD: {30}, job.AdversarialFree: {6, 21}} {
		s := testjob.Adversarial(t, testjob.Cheap(t), strategy)
		expected := standaloneResult(t, s, p)
		for _, stop := range stops { // Counts progress reports: one per shard, and with PGD one per forward pass.
			dir := t.TempDir()
			w := newStandaloneWorker(t, s, dir, p, discardSink{})
			ctx, cancel := context.WithCancel(t.Context())
			seen := 0
			w.engine.replica.Env.OnProgress = func() {
				if seen++; seen == stop {
					cancel()
				}
			}
			if _, err := w.Run(ctx); !errors.Is(err, ErrStopped) {
				t.Fatalf("%s, stopped at progress report %d: %v", strategy, stop, err)
			}
			at := w.engine.replica.State.Position
			cancel()
			if strategy == job.AdversarialFree && at.Replay == 0 && stop == 6 {
				t.Errorf("stopped at %+v, want the middle of a batch", at)
			}
			again := s
			again.Resume = dir
			if other := again; at.Replay > 0 {
				other.ImageSize = "48"
				if _, err := New(t.Context(), Config{Spec: other, Data: pack.Dataset{Train: p[0], Val: p[1]}, Directory: dir, Device: w.Device, Sink: discardSink{}}); !errors.Is(err, job.ErrConfig) {
					t.Errorf("different image size in the middle of a batch: got %v, want job.ErrConfig", err)
				}
			}
			got, err := runJob(t, again, dir, p, 0)
			if err != nil {
				t.Fatalf("%s, resumed at %+v: %v", strategy, at, err)
			}
			if got.SHA256 != expected.SHA256 || got.OptimizerSHA256 != expected.OptimizerSHA256 || got.BestEpoch != expected.BestEpoch {
				t.Errorf("%s, resumed at %+v: weights %.8s, optimizer %.8s, best in %d; want %.8s, %.8s, %d", strategy, at,
					got.SHA256, got.OptimizerSHA256, got.BestEpoch, expected.SHA256, expected.OptimizerSHA256, expected.BestEpoch)
			}
		}
	}
}

// lossUnderAttack returns the mean loss of two training batches under PGD-5.
func lossUnderAttack(t *testing.T, r *train.Replica, eps float64) float64 {
	t.Helper()
	pgd, err := attack.New("pgd", attack.Options{Eps: eps, Steps: 5, Start: attack.StartUniform})
	if err != nil {
		t.Fatal(err)
	}
	r.State.Position = train.Position{}
	f, err := train.NewShardLoader(r.Stepper, []int{0})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var sum, n float64
	for ; r.State.Position.Step < 2; r.State.Position.Step++ {
		b, err := f.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		err = r.Env.Device.Do(t.Context(), func(s *ops.Scope) error {
			net := r.State.AttackTarget(model.Mode{})
			found, err := pgd.Perturb(t.Context(), s, net, attack.Batch{X: net.Denormalize(s, train.Images(s, b)), Labels: b.Labels, Keys: b.Keys})
			if err != nil {
				return err
			}
			s.NoGrad(func() { sum += score.CrossEntropy(ops.Values[float32](s, net.Logits(s, found.X)), b.Labels) })
			n += float64(len(b.Labels))
			return s.Err()
		})
		f.Release(b)
		if err != nil {
			t.Fatal(err)
		}
	}
	return sum / n
}

func TestEveryStrategyLowersTheLossUnderAttack(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	s := testjob.Short(t, job.ModelSimpleNet, 1)
	s.ImageSize, s.Augment, s.EMA, s.Warmup, s.LabelSmoothing = "32", job.AugmentNone, 0, 0, 0
	s.Optimizer, s.Momentum, s.Nesterov, s.LR = job.AdamW, 0, false, .001 // learns in few steps
	s.BatchSize, s.Epochs = 15, 12
	dir := t.TempDir()
	if _, err := runJob(t, s, dir, p, 0); err != nil {
		t.Fatal(err)
	}
	start, _, err := checkpoint.Latest(dir)
	if err != nil {
		t.Fatal(err)
	}
	s.Init, s.Epochs, s.LR = start, 5, .0005
	const eps = 16. / 255
	loss := func(s job.Spec) float64 {
		w := newStandaloneWorker(t, s, t.TempDir(), p, discardSink{})
		if _, err := w.Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		return lossUnderAttack(t, w.engine.replica, eps)
	}
	natural := loss(s)
	for i, strategy := range testjob.Strategies() {
		if !testenv.IsLong() && i%3 != 0 { // Keeps PGD and free training. The gradients of the others have their own tests.
			continue
		}
		s := testjob.Adversarial(t, s, strategy)
		s.AdvEps, s.AdvWatchImages = "16/255", 0
		switch strategy {
		case job.AdversarialFGSMRS:
			s.AdvStepSize = "20/255"
		case job.AdversarialFree, job.AdversarialNFGSM:
			s.AdvStepSize = "16/255"
		default:
			s.AdvStepSize = "8/255"
		}
		got := loss(s)
		t.Logf("%s: loss under attack %.3f, natural training's %.3f", strategy, got, natural)
		if !(got < .8*natural) {
			t.Errorf("%s: the loss under attack is %.3f, natural training's %.3f", strategy, got, natural)
		}
	}
}

func TestBFloat16AttacksInFloat32(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialPGD)
	s.Precision, s.Epochs = job.BF16, 1
	w := standaloneResult(t, s, p)
	c := newTestCluster(t, s, p)
	c.add(nil)
	c.add(nil)
	c.join()
	c.checkResult(w)
}
