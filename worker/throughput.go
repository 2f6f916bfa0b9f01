package worker

import (
	"time"

	"mp/run/job"
	"mp/run/metrics"
	"mp/run/metrics/score"
	"mp/worker/train"
)

// throughputMeter measures this process's training speed, and builds the step and epoch events.
type throughputMeter struct {
	estimator *metrics.Meter // of the current throughput and the ETA
	start     time.Time
	reports   metrics.ReportSchedule

	epochStart  time.Time
	epochTally  score.BatchMetrics // of the epoch's steps that ran in this process
	lastLog     time.Time          // of the last step event
	dataWait    time.Duration      // time spent waiting for the loader since lastLog
	lastUpdate  time.Time          // zero after a pause
	totalTime   time.Duration      // of the completed epochs, without validation
	totalImages float64            // of the completed epochs

	shard   movingMean // compute time of a shard
	step    movingMean // time between two updates
	reduce  movingMean // all-reduce time per step
	exposed movingMean // all-reduce time per step after the last gradient was ready
}

func newThroughputMeter(r *train.Replica, now time.Time) *throughputMeter {
	return &throughputMeter{estimator: newEstimator(r, now), start: now, lastLog: now, epochStart: now}
}

// newEstimator returns a throughput and ETA estimator that starts at r's current position.
func newEstimator(r *train.Replica, now time.Time) *metrics.Meter {
	j := r.Job
	return metrics.NewMeter(j.Updates(r.State.Position), remainingWork(j.Spec, j.Sizes, j.StepsPerEpoch()*j.Spec.Replays()), now)
}

// attackStepCost is the time of one attack iteration relative to an update without an attack. It is
// lower because an attack needs no weight gradients.
const attackStepCost = 2. / 3

// remainingWork returns a function that estimates the relative cost of the updates after done. Later epochs may have
// larger images, and attacks after --adv-start.
func remainingWork(s job.Spec, sizes job.Sizes, updatesPerEpoch int) func(done int) float64 {
	return func(done int) (work float64) {
		for epoch := done / updatesPerEpoch; epoch < s.Epochs; epoch++ {
			cost := float64(sizes.At(epoch) * sizes.At(epoch))
			if s.IsAdversarial() && epoch >= s.AdvStart {
				cost *= 1 + attackStepCost*float64(s.AdvSteps)
			}
			work += cost * float64(min(updatesPerEpoch, (epoch+1)*updatesPerEpoch-done))
		}
		return work
	}
}

// movingMean averages durations. It is the plain mean of the first eight values, so that a slow first step does not
// dominate, and then an exponential moving average.
type movingMean struct{ n, seconds float64 }

func (m *movingMean) add(d time.Duration) {
	m.n = min(m.n+1, 8)
	m.seconds += (d.Seconds() - m.seconds) / m.n
}

// startEpoch resets the per-epoch measurements.
func (m *throughputMeter) startEpoch(now time.Time) {
	m.epochTally = score.BatchMetrics{}
	m.dataWait = 0
	m.lastLog = now
	m.epochStart = now
	m.pause(now)
}

// pause excludes the time since the last update from the throughput.
func (m *throughputMeter) pause(now time.Time) {
	m.estimator.Pause(now)
	m.lastUpdate = time.Time{}
}

// addUpdate records an update that finished at now.
func (m *throughputMeter) addUpdate(t score.BatchMetrics, now time.Time) {
	m.epochTally.Add(t)
	m.estimator.Update(int(t.Images), now)
	if !m.lastUpdate.IsZero() {
		m.step.add(now.Sub(m.lastUpdate))
	}
	m.lastUpdate = now
}

// overlapFraction returns the fraction of the all-reduce time that overlapped computation, from 0 to 1.
func (m *throughputMeter) overlapFraction() float64 {
	if m.reduce.seconds == 0 {
		return 0
	}
	return max(0, 1-m.exposed.seconds/m.reduce.seconds)
}

// meanThroughput returns the images per second over the completed epochs.
func (m *throughputMeter) meanThroughput() float64 {
	return m.totalImages / max(m.totalTime.Seconds(), 1e-9)
}

// endLogInterval returns the event for the steps since the last call, and starts the next interval.
func (m *throughputMeter) endLogInterval(r *train.Replica, now time.Time) metrics.Event {
	j := r.Job
	pos := r.State.Position
	// The ledger has the loss and accuracy of all workers. Report sums them since the last logged
	// step.
	sinceLastLog := r.State.History.Ledger.TrainingMetrics().Report.Score()
	lastStep := pos.Step - 1
	stepsPerEpoch := j.StepsPerEpoch()
	// Step counts within the epoch. Update, despite its name, counts the steps of the entire run.
	step := &metrics.Step{
		Epoch: lastStep/stepsPerEpoch + 1, Epochs: j.Spec.Epochs, Step: lastStep%stepsPerEpoch + 1, Steps: stepsPerEpoch, Update: pos.Step,
		Loss: metrics.Value(sinceLastLog.Loss), Top1: sinceLastLog.Top1, Top5: sinceLastLog.Top5,
		ImagesPerSecond: m.estimator.Throughput(now),
		LearningRate:    j.Schedule.LR(j.Updates(pos) - 1),
		GradientNorm:    metrics.Value(r.Stepper.GradientNorm()),
		DataWait:        m.dataWait.Seconds() / max(now.Sub(m.lastLog).Seconds(), 1e-9),
		MemoryBytes:     r.MemoryInUse(),
		ETASeconds:      m.estimator.ETA(now).Seconds(),
		Scalars:         r.State.MethodScalars(false),
	}
	step.LossScale, step.SkippedSteps = r.Stepper.LossScale()
	m.dataWait = 0
	m.lastLog = now
	return metrics.Event{Time: now, Kind: metrics.KindStep, Step: step}
}

// endEpoch adds the epoch whose last step has just completed to the totals, and returns its event.
func (m *throughputMeter) endEpoch(r *train.Replica, now time.Time) metrics.Event {
	elapsed := now.Sub(m.epochStart)
	pos := r.State.Position
	m.totalTime += elapsed
	m.totalImages += float64(m.epochTally.Images)
	allSteps := r.State.History.Ledger.TrainingMetrics().Epoch
	sinceEpochStart := allSteps.Score()
	// A process that joined or resumed during the epoch has timed only part of it.
	seconds := elapsed.Seconds() * max(1, float64(allSteps.Images)/float64(m.epochTally.Images))
	// Update, despite its name, counts the steps of the entire run.
	return metrics.Event{Time: now, Kind: metrics.KindEpoch, Epoch: &metrics.Epoch{
		Epoch: pos.Epoch + 1, Epochs: r.Job.Spec.Epochs, Update: pos.Step,
		Loss: metrics.Value(sinceEpochStart.Loss), Top1: sinceEpochStart.Top1, Top5: sinceEpochStart.Top5,
		ImagesPerSecond: float64(m.epochTally.Images) / max(elapsed.Seconds(), 1e-9), Seconds: seconds,
		Scalars: r.State.MethodScalars(true),
	}}
}
