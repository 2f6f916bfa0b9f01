package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"image"
	"image/png"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"mp/coordinator"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics"
)

// The long job: a million steps.
const (
	longEpochs     = 2400
	longEpochSteps = 417
	longSteps      = longEpochs * longEpochSteps
	longWorkers    = 64
	longUID        = "0123456789abcdef0123456789abcdef"
)

// openLongRun opens the sinks of a run directory, as a coordinator does when its job starts or resumes.
func openLongRun(t testing.TB, dir string) jobSink {
	t.Helper()
	r := newRunSinks(Config{Coordinator: coordinator.Config{RunsDir: filepath.Dir(dir)}})
	r.LookupJob = func(string) (*mppb.Job, error) {
		return &mppb.Job{Uid: longUID, Directory: filepath.Base(dir), Spec: []byte("{}"), Started: 1}, nil
	}
	sink, err := r.sink("job-1")
	if err != nil {
		t.Fatal(err)
	}
	return sink.(jobSink)
}

// longJob emits the events of an adversarial job on GPUs, with numbers of full length and pictures of the largest size.
type longJob struct {
	sink     metrics.Sink
	spec     job.Spec
	picture  []byte
	random   func() float64
	now      time.Time
	sequence uint64
	reports  [longWorkers]metrics.ReportSchedule
}

func (l *longJob) emit(e metrics.Event) {
	l.sequence++
	e.Time, e.JobUID = l.now, longUID
	e.Origin = &metrics.Origin{Worker: "worker-64", Stream: time.Unix(1e9, 123456789), Sequence: l.sequence}
	l.sink.Emit(e)
}

func (l *longJob) logStep(epoch, step int) {
	x, update := l.random, (epoch-1)*longEpochSteps+step
	l.now = l.now.Add(2*time.Second + 1)
	l.emit(metrics.Event{Kind: metrics.KindStep, Step: &metrics.Step{
		Epoch: epoch, Epochs: longEpochs, Step: step, Steps: longEpochSteps, Update: update, Loss: metrics.Value(x()), Top1: x(), Top5: x(),
		ImagesPerSecond: x(), LearningRate: x(), GradientNorm: metrics.Value(x()), DataWait: x(), MemoryBytes: 4e10, ETASeconds: x(),
	}})
	for i := range l.reports {
		due := metrics.Worker{View: 1, Update: update}
		if !l.reports[i].Select(&due, metrics.ReportScale{Steps: longSteps, Workers: longWorkers}, l.now) {
			continue
		}
		l.emit(metrics.Event{Kind: metrics.KindWorker, Worker: &metrics.Worker{
			Worker: uint64(i + 1), Name: fmt.Sprintf("worker %d (gpu-node-%d, GPU %d)", i+1, i/8, i%8), View: 1, Update: update, Shards: []int{i},
			ShardSeconds: x(), ImagesPerSecond: x(), MemoryBytes: 4e10, ArrivalSkew: x(), ReduceSeconds: x(), ReduceHidden: x(),
			GPU: &metrics.GPU{Busy: new(.99), UsedBytes: 5e10, TotalBytes: 8e10}, Transient: due.Transient,
			StepTime: &metrics.StepTime{Step: x(), Data: x(), Compute: x(), Communication: x(), Stragglers: x()},
		}})
	}
}

func (l *longJob) endEpoch(epoch int) {
	x, update, digest := l.random, epoch*longEpochSteps, strings.Repeat("0", 64)
	l.emit(metrics.Event{Kind: metrics.KindEpoch, Epoch: &metrics.Epoch{
		Epoch: epoch, Epochs: longEpochs, Update: update, Loss: metrics.Value(x()), Top1: x(), Top5: x(), ImagesPerSecond: x(), Seconds: x(),
	}})
	l.emit(metrics.Event{Kind: metrics.KindValidation, Validation: &metrics.Validation{
		Epoch: epoch, Epochs: longEpochs, Update: update, Images: 10_000, Loss: metrics.Value(x()), Top1: x(), Top5: x(), ImagesPerSecond: x(),
		Seconds: x(), Best: epoch == 7, Robust: &metrics.Robust{Images: 1024, Loss: metrics.Value(x()), Top1: x(), Top5: x(), CleanTop1: new(x())},
	}})
	l.emit(metrics.Event{Kind: metrics.KindState, State: &metrics.State{Epoch: epoch, Update: update, SHA256: digest, OptimizerSHA256: digest}})
	l.emit(metrics.Event{Kind: metrics.KindMessage, Message: &metrics.Message{Topic: "checkpoint", Text: digest}})
	if !l.spec.ShowsSamplesAfter(epoch, 224) {
		return
	}
	for _, tag := range []string{metrics.TagImages, metrics.TagSaliency, metrics.TagAdversarial} {
		l.emit(metrics.Event{Kind: metrics.KindSampleImage, SampleImage: &metrics.SampleImage{
			Tag: tag, Epoch: epoch, Update: update, File: metrics.SampleImagePath(update, tag), PNG: l.picture,
		}})
	}
}

// writeLongRun returns the run directory of the long job. go test -artifacts keeps it.
func writeLongRun(t testing.TB) string {
	t.Helper()
	spec, err := job.Default(job.Spec{})
	if err != nil {
		t.Fatal(err)
	}
	spec.Epochs = longEpochs
	text, err := json.Marshal(spec)
	if err != nil {
		t.Fatal(err)
	}
	picture := make([]byte, metrics.MaxSampleImageBytes)
	if err := png.Encode(bytes.NewBuffer(picture[:0]), image.NewGray(image.Rect(0, 0, 1, 1))); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.ArtifactDir(), "long")
	sink := openLongRun(t, dir)
	l := longJob{sink: sink, spec: spec, picture: picture, random: rand.New(rand.NewPCG(1, 2)).Float64, now: time.Unix(1e9, 123456789)}
	l.emit(metrics.Event{Kind: metrics.KindStart, Start: &metrics.Start{Updates: longSteps, Job: text}})
	for epoch := 1; epoch <= longEpochs; epoch++ {
		for step := spec.PrintFreq; step < longEpochSteps; step += spec.PrintFreq {
			l.logStep(epoch, step)
		}
		l.logStep(epoch, longEpochSteps)
		l.endEpoch(epoch)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestLongJobLogs(t *testing.T) {
	dir := writeLongRun(t)
	t.Run("logs, TensorBoard files and pictures have at most 200 MB", func(t *testing.T) {
		var total int64
		err := filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
			if err == nil {
				total += info.Size()
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		if t.Logf("%d MB", total/1e6); total > 200e6 {
			t.Errorf("the run has %d bytes", total)
		}
	})
	t.Run("the outline is small and has the latest results", func(t *testing.T) {
		log, err := os.Open(filepath.Join(dir, rundir.MetricsFile))
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		outline, err := metrics.Outline(log)
		if err != nil {
			t.Fatal(err)
		}
		if len(outline) > 6e6 {
			t.Errorf("it has %d bytes", len(outline))
		}
		var history metrics.History
		if err := metrics.Scan(bytes.NewReader(outline), history.Add); err != nil {
			t.Fatal(err)
		}
		if got := len(history.Validations()); got != longEpochs {
			t.Errorf("it has %d validations, want %d", got, longEpochs)
		}
		if steps, _ := history.Steps(); steps[len(steps)-1].Update != longSteps {
			t.Errorf("its last step is %+v", steps[len(steps)-1])
		}
	})
}

// BenchmarkResumeLongJob measures the part of a resume that grows with the logs. peak-MB is all memory that the Go runtime
// has obtained, which never shrinks.
func BenchmarkResumeLongJob(b *testing.B) {
	dir := writeLongRun(b)
	for b.Loop() {
		if metrics.LastStart(dir) == nil {
			b.Fatal("the run has no start event")
		}
		if err := openLongRun(b, dir).Close(); err != nil {
			b.Fatal(err)
		}
	}
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	b.ReportMetric(float64(memory.Sys)/1e6, "peak-MB")
}
