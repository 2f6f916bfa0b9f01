package worker

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"mp/data/pack"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/test/testjob"
)

// WRN-70-16 has 3.2 GB of state and 1.1 GB of best weights.
func TestSavingALargeModelFor2400Epochs(t *testing.T) {
	const epochs, bytes, stall = 2400, 4_300_000_000, 3 * time.Second
	for _, epochTime := range []time.Duration{5 * time.Second, 30 * time.Second, 4 * time.Minute} {
		t.Run(epochTime.String(), func(t *testing.T) {
			now := time.Unix(1e9, 0)
			p, saves, longest := newSavePolicy(now), 0, time.Duration(0)
			for epoch := range epochs {
				now = now.Add(epochTime)
				longest = max(longest, now.Sub(p.last.at))
				if progress := float64(epoch+1) / epochs; p.canAfford(progress, now) {
					now, saves = now.Add(stall), saves+1
					p.record(saveRecord{at: now, stall: stall, bytes: bytes, progress: progress})
				}
			}
			if share := float64(saves) * stall.Seconds() / (epochs * epochTime.Seconds()); share > .005 {
				t.Errorf("saving takes %.2f %% of the time", 100*share)
			}
			if saves*bytes > 700e9 {
				t.Errorf("%d GB are uploaded", saves*bytes/1e9)
			}
			if longest > time.Hour {
				t.Errorf("%s pass without a checkpoint", longest)
			}
		})
	}
}

// announcementSink reads the run's best checkpoint whenever an epoch is announced as the best.
type announcementSink struct {
	dir               string
	announced, stored []int // epochs
}

func (s *announcementSink) Emit(e metrics.Event) {
	if e.Validation == nil || !e.Validation.Best {
		return
	}
	header, _ := checkpoint.ReadHeader(os.DirFS(s.dir), checkpoint.WeightsBest) // epoch 0 if there is none
	s.announced = append(s.announced, e.Validation.Epoch)
	s.stored = append(s.stored, header.Meta.Epoch)
}

func TestBestWeightsAreStoredBeforeTheyAreAnnounced(t *testing.T) {
	t.Parallel()
	s := plateauJob(t)
	s.Model, s.ImageSize, s.ValSize = "resnet8", "16", "16"
	s.Epochs, s.EarlyStop, s.BatchSize, s.Shards = 11, 2, 45, 1
	sink := &announcementSink{dir: t.TempDir()}
	w := newStandaloneWorker(t, s, sink.dir, testjob.Images(t), sink)
	w.engine.saves.record(saveRecord{at: time.Now().Add(-time.Hour), stall: time.Minute})
	if _, err := w.Run(t.Context()); err != nil {
		t.Fatal(err)
	}

	if len(sink.announced) == 0 || !slices.Equal(sink.stored, sink.announced) {
		t.Errorf("epochs %v were announced while %v were stored", sink.announced, sink.stored)
	}
}

func TestExpensiveCheckpointsAreSkippedUnlessRequested(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(*job.Spec)
		first  int // epoch with a logged state
	}{
		"default":             {func(*job.Spec) {}, 10},
		"keep-checkpoints":    {func(s *job.Spec) { s.KeepCheckpoints = 5 }, 7},
		"checkpoint-every":    {func(s *job.Spec) { s.CheckpointEvery = 1000 }, 1},
		"checkpoint-interval": {func(s *job.Spec) { s.CheckpointInterval = "1m" }, 1},
		"rerun by mp verify":  {func(s *job.Spec) { s.Replay = "99/99/0" }, 1},
		"selected best":       {func(s *job.Spec) { s.ValRole = job.ValHeldOut }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, sink := plateauJob(t), &recordingSink{}
			s.Model, s.ImageSize, s.ValSize, s.FreezeStats = "resnet8", "16", "16", true
			s.Epochs, s.EarlyStop, s.BatchSize, s.Shards = 11, 0, 45, 1
			s.ValRole = job.ValTest
			c.change(&s)
			w := newStandaloneWorker(t, s, t.TempDir(), testjob.Images(t), sink)
			w.engine.saves.record(saveRecord{at: time.Now().Add(-time.Hour), stall: time.Minute})
			r, err := w.Run(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			first := sink.events[slices.IndexFunc(sink.events, func(e metrics.Event) bool { return e.State != nil })]
			if first.State.Epoch != c.first {
				t.Errorf("the first logged state is of epoch %d, want %d", first.State.Epoch, c.first)
			}
			best, err := checkpoint.Read(r.Checkpoint)
			if err != nil {
				t.Fatal(err)
			}
			if want := map[string]int{job.ValHeldOut: 1, job.ValTest: 11}[s.ValRole]; best.Meta.Epoch != want {
				t.Errorf("the best checkpoint is of epoch %d, want %d", best.Meta.Epoch, want)
			}
		})
	}
}

// stallMeter sums the time from the last step or validation image of an epoch to the next step.
type stallMeter struct {
	controlPlane
	since time.Time // zero during an epoch
	total time.Duration
}

func (m *stallMeter) Emit(e metrics.Event) {
	if e.Progress != nil && e.Progress.Done == e.Progress.Total {
		m.since = time.Now()
	}
}

func (m *stallMeter) updateStatus(change func(*mppb.Status)) {
	var s mppb.Status
	if change(&s); s.Phase == mppb.Phase_COMPUTING && !m.since.IsZero() {
		m.total, m.since = m.total+time.Since(m.since), time.Time{}
	}
}

// BenchmarkSaveStall trains ResNet-18 in epochs of 45 images, with the initial stallBurst already spent.
func BenchmarkSaveStall(b *testing.B) {
	b.Run("every epoch", func(b *testing.B) { measureSaveStall(b, 1000, 10*time.Second) })
	b.Run("default", func(b *testing.B) { measureSaveStall(b, 0, 80*time.Second) })
}

func measureSaveStall(b *testing.B, checkpointEvery int, duration time.Duration) {
	s, p, meter := testjob.Short(b, "resnet18", 1), testjob.Images(b), &stallMeter{}
	s.Epochs, s.ImageSize, s.CheckpointEvery = 2400, "64", checkpointEvery
	s.EMA = 0 // The meter would count swapping it out, which belongs to the validation.
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: s.Threads})
	if err != nil {
		b.Fatal(err)
	}
	defer device.Close()
	w, err := New(b.Context(), Config{Spec: s, Data: pack.Dataset{Train: p[0], Val: p[1]}, Directory: b.TempDir(), Device: device, Sink: meter})
	if err != nil {
		b.Fatal(err)
	}
	defer w.Close()
	meter.controlPlane, w.engine.control = w.engine.control, meter
	w.engine.saves.checkpoints.spend(stallBurst, time.Now())
	ctx, cancel := context.WithCancel(b.Context())
	defer time.AfterFunc(duration, cancel).Stop()
	if _, err := w.Run(ctx); !errors.Is(err, ErrStopped) {
		b.Fatal(err)
	}
	b.ReportMetric(100*meter.total.Seconds()/duration.Seconds(), "%stall")
}

func TestWaitsForKeptCheckpointsAreReportedOnceAboveATenth(t *testing.T) {
	for wait, want := range map[time.Duration]int{900 * time.Millisecond: 0, 1100 * time.Millisecond: 1} {
		var p savePolicy
		reports := 0
		for epoch := range int64(20) {
			end := time.Unix(10*epoch, 0)
			if _, isCostly := p.recordWait(end.Add(-wait), end); isCostly {
				reports++
			}
		}
		if reports != want {
			t.Errorf("waits of %s in epochs of 10 s give %d reports, want %d", wait, reports, want)
		}
	}
}
