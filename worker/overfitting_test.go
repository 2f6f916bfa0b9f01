package worker

import (
	"errors"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"mp/data"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testjob"
	"mp/worker/train"
)

// fakePerfectEpoch records a robust accuracy of 100 % for the first epoch, so that the second one
// collapses.
func fakePerfectEpoch(r *train.Replica) {
	if e := &r.State.History.Ledger[0]; e.HeldOut > 0 {
		e.Robust, e.Top1 = e.HeldOut, 0
	}
}

// collapseSink records messages and robust results, and calls fakePerfectEpoch after the first
// validation.
type collapseSink struct {
	worker   *Worker
	messages []metrics.Message
	robust   []metrics.Robust
}

func (d *collapseSink) Emit(e metrics.Event) {
	if e.Message != nil {
		d.messages = append(d.messages, *e.Message)
	}
	if v := e.Validation; v != nil {
		if v.Robust != nil {
			d.robust = append(d.robust, *v.Robust)
		}
		if v.Epoch == 1 {
			fakePerfectEpoch(d.worker.engine.replica)
		}
	}
}

func TestCollapseIsLoggedAndHandled(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	ends := map[string]string{}
	for _, watch := range []string{job.WatchWarn, job.WatchStop, job.WatchRollback, job.WatchPGD} {
		t.Run(watch, func(t *testing.T) {
			s := testjob.WithHeldOut(t, watch)
			d := &collapseSink{}
			d.worker = newStandaloneWorker(t, s, t.TempDir(), p, d)
			got, err := d.worker.Run(t.Context())
			r := d.worker.engine.replica
			index := slices.IndexFunc(d.messages, func(s metrics.Message) bool { return s.Topic == "overfitting" })
			if index < 0 || !strings.Contains(d.messages[index].Text, "catastrophic overfitting in epoch 2: PGD-10 accuracy") || d.messages[index].Advice == "" {
				t.Errorf("messages are %+v, want one for epoch 2 with advice", d.messages)
			}
			if len(d.robust) < 2 || d.robust[0].Images != 6 {
				t.Errorf("robust results are %+v, want 6 images in each", d.robust)
			}
			if watch == job.WatchStop {
				if err == nil || !strings.Contains(err.Error(), "catastrophic overfitting in epoch 2") || r.State.Position.Epoch != 2 || d.worker.engine.savedPos != r.State.Position {
					t.Errorf("got %v at %+v, saved at %+v; want a stop after epoch 2 with a checkpoint", err, r.State.Position, d.worker.engine.savedPos)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			ends[watch] = got.SHA256
			if watch == job.WatchWarn {
				return
			}
			c := newTestCluster(t, s, p)
			at := func(h *testWorker, m moment) {
				if m == (moment{"before", 5}) {
					fakePerfectEpoch(h.engine.replica)
				}
			}
			c.add(at)
			c.add(at)
			c.join()
			c.checkResult(got)
		})
	}
	if ends[job.WatchWarn] == ends[job.WatchRollback] || ends[job.WatchWarn] == ends[job.WatchPGD] {
		t.Errorf("the response to a collapse does not change the weights: %v", ends)
	}
}

// The held-out metrics do not depend on the workers, and no held-out image is trained on.
func TestHeldOutImagesAreExcludedFromTraining(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	var allHash uint64
	for id := range int32(45) {
		allHash += data.Fingerprint(id)
	}
	held, err := data.HoldOut(p[0], 6)
	if err != nil {
		t.Fatal(err)
	}
	trainHash := allHash - train.SumFingerprints(held)
	s := testjob.Adversarial(t, testjob.Cheap(t), job.AdversarialFree)
	s.Epochs, s.AdvWatchImages, s.ValBatch, s.Interpolation, s.Scale = 2, 6, 1, "random", "144"
	d := &collapseSink{}
	w := newStandaloneWorker(t, s, t.TempDir(), p, robustSink{d})
	got, err := w.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := w.engine.replica.State.History.Ledger
	for _, e := range want {
		if e.Images != 39 || e.To-e.From != 5 || e.Hash != trainHash || e.HeldOut != 6 {
			t.Errorf("epoch %d: %d images in %d updates with hash %#x, %d held out; want 39 in 5 with %#x, 6 held out",
				e.Epoch+1, e.Images, e.To-e.From, e.Hash, e.HeldOut, trainHash)
		}
		r := d.robust[e.Epoch]
		if r.Images != 6 || r.Top1 != 100*float64(e.Robust)/6 || *r.CleanTop1 != 100*float64(e.Clean)/6 {
			t.Errorf("epoch %d: the event has %+v, the ledger has %+v", e.Epoch+1, r, e)
		}
	}

	c := newTestCluster(t, s, p)
	var died atomic.Bool
	join := onceAt(1, moment{"after", 4}, func(*testWorker) {
		c.add(nil)
		c.join()
	})
	at := func(h *testWorker, m moment) {
		join(h, m)
		if h.id == 2 && m.phase == "validate" && !died.Swap(true) {
			c.kill(h)
		}
	}
	for range 3 {
		c.add(at)
	}
	c.join()
	c.checkResult(got)
	for _, h := range c.workers {
		if r := h.engine.replica; !h.dead && !reflect.DeepEqual(r.State.History.Ledger, want) {
			t.Errorf("worker %d has the ledger %+v, want %+v", h.id, r.State.History.Ledger, want)
		}
	}
	if all := strings.Join(c.views, "; "); !strings.Contains(all, "worker 2 died") || !strings.Contains(all, "join (4 members)") {
		t.Errorf("want a death and a join; views: %s", all)
	}

	dir := t.TempDir()
	if _, err := runJob(t, s, dir, p, whileValidating); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	s.Resume = dir
	again := newStandaloneWorker(t, s, dir, p, discardSink{})
	if _, err := again.Run(t.Context()); err != nil || !reflect.DeepEqual(again.engine.replica.State.History.Ledger, want) {
		t.Errorf("resumed: %v, ledger %+v, want %+v", err, again.engine.replica.State.History.Ledger, want)
	}
}

// robustSink only records robust results.
type robustSink struct{ *collapseSink }

func (d robustSink) Emit(e metrics.Event) {
	if v := e.Validation; v != nil && v.Robust != nil {
		d.robust = append(d.robust, *v.Robust)
	}
}
