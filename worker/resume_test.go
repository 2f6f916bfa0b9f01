package worker

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/pack"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testenv"
	"mp/test/testjob"
)

// stopAt is a sink that cancels the run at a given update, or after the last validation image.
type stopAt struct {
	update    int
	validated bool
	cancel    context.CancelFunc
}

func (s stopAt) Emit(e metrics.Event) {
	atStep := e.Step != nil && e.Step.Update == s.update
	atEnd := s.validated && e.Progress != nil && e.Progress.Title == "validate" && e.Progress.Done == e.Progress.Total
	if atStep || atEnd {
		s.cancel()
	}
}

// whileValidating is a value for runJob's stop: it cancels the run after the last image of the
// first validation.
const whileValidating = -1

// runJob runs a job in dir on a standalone worker. If stop is positive, it cancels the run after
// that many updates.
func runJob(t *testing.T, s job.Spec, dir string, p testjob.Packs, stop int) (Result, error) {
	t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: s.Threads})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	w, err := New(ctx, Config{Spec: s, Data: pack.Dataset{Train: p[0], Val: p[1]}, Directory: dir, Device: device, Sink: stopAt{stop, stop == whileValidating, cancel}})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	return w.Run(ctx)
}

func TestResumedRunIsBitIdentical(t *testing.T) {
	t.Parallel()
	p := testjob.Images(t)
	for _, c := range []struct {
		model  string
		shards int
		stops  []int
	}{
		{job.ModelSceneNet, 2, []int{1, 3, 5, whileValidating}},
		{job.ModelSimpleNet, 1, []int{2}},
		{job.ModelSimpleViT, 1, []int{4}},
	} {
		t.Run(c.model, func(t *testing.T) {
			s := testjob.Short(t, c.model, c.shards)
			s.BatchSize = 16 // three updates per epoch, the last with a partial batch
			want, err := runJob(t, s, t.TempDir(), p, 0)
			if err != nil {
				t.Fatal(err)
			}
			if !testenv.IsLong() {
				c.stops = c.stops[len(c.stops)-1:]
			}
			for _, stop := range c.stops {
				dir := t.TempDir()
				if _, err := runJob(t, s, dir, p, stop); !errors.Is(err, ErrStopped) {
					t.Fatalf("stopped after update %d: got %v, want ErrStopped", stop, err)
				}
				if best, _, err := checkpoint.Best(dir); stop == whileValidating && (err != nil || !strings.HasPrefix(filepath.Base(best), "best-")) {
					t.Errorf("stopped while validating: the best checkpoint is %q, %v", best, err)
				}
				again := s
				again.Resume = dir
				got, err := runJob(t, again, dir, p, 0)
				if err != nil {
					t.Fatalf("resumed after update %d: %v", stop, err)
				}
				if got.SHA256 != want.SHA256 {
					t.Errorf("resumed after update %d: weights are %s, want %s", stop, got.SHA256, want.SHA256)
				}
				if got.Best.Top1 != want.Best.Top1 || got.Best.Top5 != want.Best.Top5 || got.BestEpoch != want.BestEpoch {
					t.Errorf("resumed after update %d: best is %+v of epoch %d, want %+v of epoch %d", stop, got.Best, got.BestEpoch, want.Best, want.BestEpoch)
				}
			}
		})
	}
}

func TestResumeFromOtherRunResetsBest(t *testing.T) {
	p := testjob.Images(t)
	s := testjob.Short(t, job.ModelSimpleNet, 1)
	first, second := t.TempDir(), t.TempDir()
	if _, err := runJob(t, s, first, p, 7); !errors.Is(err, ErrStopped) { // after the validation of epoch 1
		t.Fatal(err)
	}
	s.Resume = first
	got, err := runJob(t, s, second, p, 0)
	if err != nil {
		t.Fatal(err)
	}
	if got.BestEpoch != 2 || filepath.Dir(filepath.Dir(got.Checkpoint)) != second {
		t.Errorf("best is epoch %d in %s, want the only epoch validated here, 2, in %s", got.BestEpoch, got.Checkpoint, second)
	}
}

func TestResumeRejectsInvalidCheckpoints(t *testing.T) {
	p := testjob.Images(t)
	dir := t.TempDir()
	s := testjob.Short(t, job.ModelSimpleNet, 1)
	if _, err := runJob(t, s, dir, p, 2); !errors.Is(err, ErrStopped) {
		t.Fatal(err)
	}
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	c := Config{Data: pack.Dataset{Train: p[0], Val: p[1]}, Directory: dir, Device: device, Sink: stopAt{}}
	c.Spec = testjob.Short(t, job.ModelSceneNet, 1)
	c.Spec.Resume = dir
	if _, err := New(context.Background(), c); !errors.Is(err, job.ErrConfig) {
		t.Errorf("another model's checkpoint: got %v, want job.ErrConfig", err)
	}
	latest, _, err := checkpoint.Latest(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(filepath.Join(latest, "model.safetensors"), 1000); err != nil {
		t.Fatal(err)
	}
	c.Spec = s
	c.Spec.Resume = dir
	if _, err := New(context.Background(), c); !errors.Is(err, checkpoint.ErrFormat) {
		t.Errorf("a truncated checkpoint: got %v, want checkpoint.ErrFormat", err)
	}
}
