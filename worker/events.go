package worker

import (
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"mp/run/job"
	"mp/run/metrics"
)

// emit stamps an event with the time and the job's unique ID, and passes it to the job's sink.
func (e *engine) emit(event metrics.Event) {
	event.Time = time.Now()
	event.JobUID = e.jobView.GetJobUid()
	e.events.Emit(event)
}

// emitMessage emits a log message.
func (e *engine) emitMessage(message metrics.Message) {
	if message.Topic == metrics.TopicReplay { // the normal case
		message.Detail = true
	}
	e.emit(metrics.Event{Kind: metrics.KindMessage, Message: &message})
}

// emitProgress emits an event for a progress bar.
func (e *engine) emitProgress(title string, done, total int64) {
	e.emit(metrics.Event{Kind: metrics.KindProgress, Progress: &metrics.TaskProgress{Title: title, Done: done, Total: total}})
}

// logNewWarnings logs the first warning of each kind in a job. A validation event always has all of its own warnings.
func (e *engine) logNewWarnings(warnings []string) {
	for _, w := range warnings {
		if kind := metrics.WarningKind(w); !slices.Contains(e.loggedWarnings, kind) {
			e.loggedWarnings = append(e.loggedWarnings, kind)
			e.emitMessage(metrics.Message{Topic: metrics.TopicDiagnostics, Warning: true, Text: "warning: " + w})
		}
	}
}

// lastStepNumber returns the number within its epoch, from 1, of the step that has just completed.
func (v *viewRun) lastStepNumber() int {
	return (v.position().Step-1)%v.replica.Job.StepsPerEpoch() + 1
}

// isLogDue reports whether the last step is logged: every --print-freq steps, and at the end of an epoch.
func (v *viewRun) isLogDue() bool {
	step := v.lastStepNumber()
	return step%v.spec().PrintFreq == 0 || step == v.replica.Job.StepsPerEpoch()
}

// emitStep emits the events after a step. The writer reports the training metrics, and each worker
// its own timings. Between logged steps it emits only progress and finished state digests.
func (v *viewRun) emitStep(now time.Time) {
	v.reportFallbacks()
	if v.isWriter {
		v.emitProgress("train", int64(v.lastStepNumber()), int64(v.replica.Job.StepsPerEpoch()))
	}
	v.emitStateDigest(false)
	if !v.isLogDue() {
		return
	}
	event := v.meter.endLogInterval(v.replica, now)
	if v.isWriter {
		v.emit(event)
	}
	if v.self().Worker == 0 { // A standalone worker has no ID.
		return
	}
	scale := metrics.ReportScale{Steps: v.replica.Job.TotalSteps(), Workers: len(v.view.Members)}
	if report := v.workerEvent(); v.meter.reports.Select(report.Worker, scale, now) {
		v.emit(report)
	}
}

// workerEvent returns this worker's timings and resource use.
func (v *viewRun) workerEvent() metrics.Event {
	m := v.meter
	self := v.self()
	w := &metrics.Worker{Worker: self.Worker, Name: self.Name, View: v.view.Number, Update: v.position().Step}
	for _, s := range self.Shards {
		w.Shards = append(w.Shards, int(s))
	}
	// ReduceHidden is the fraction of the all-reduce that overlapped computation. ArrivalSkew is
	// the time per step that the group waits for this worker.
	w.ShardSeconds = m.shard.seconds
	w.ReduceSeconds = m.reduce.seconds
	w.ReduceHidden = m.overlapFraction()
	w.ImagesPerSecond = v.localThroughput()
	w.MemoryBytes = v.replica.MemoryInUse()
	w.ArrivalSkew = v.group.arrivalSkew.seconds
	w.GPU = gpuUsage(v.device)
	w.StepTime = v.timer.breakdown()
	return metrics.Event{Kind: metrics.KindWorker, Worker: w}
}

// emitStart emits a recap and, if the run starts or resumes from a checkpoint in this view, the start event.
func (v *viewRun) emitStart() {
	start, err := v.describeStart()
	if err != nil {
		return // Training can continue without this event.
	}
	v.emitRecap(*start)
	if v.replica.State.Origin.Advanced {
		return
	}
	if v.view.MixedDevices {
		v.emitMessage(metrics.Message{Topic: "devices", Text: "with --mixed-devices, this run is not reproducible bit for bit"})
	}
	if v.replica.State.Origin.HasOtherArithmetic && start.Update < start.Updates {
		v.emitMessage(metrics.Message{Topic: "resume", Warning: true, Text: "another version of mp trained this run so far: it continues with " +
			"this version's arithmetic, so its weights may differ from those of an uninterrupted run (see `mp help upgrading`)"})
	}
	v.emit(metrics.Event{Kind: metrics.KindStart, Start: start})
}

// describeStart returns the start event for the replica's current position.
func (v *viewRun) describeStart() (*metrics.Start, error) {
	st := v.replica.State
	meta, err := st.Meta()
	if err != nil {
		return nil, err
	}
	threads := "1 thread"
	if n := v.device.Threads(); n > 1 {
		threads = fmt.Sprintf("%d threads", n)
	}
	trainHash := v.data.Train.Hash()
	valHash := v.data.Val.Hash()
	start := &metrics.Start{
		Directory: v.view.Directory, Device: fmt.Sprintf("%s, %s", v.device, threads),
		From: st.Origin.Checkpoint, Update: st.Position.Step, Updates: st.Job.TotalSteps(), Job: meta.Job,
		Classes: len(v.data.Train.Classes()), Version: v.version, Arithmetic: v.device.Arithmetic(), Versions: v.device.Libraries(),
		TrainSHA256: hex.EncodeToString(trainHash[:]), ValSHA256: hex.EncodeToString(valHash[:]),
	}
	if v.data.Extra != nil {
		start.ExtraSHA256 = fmt.Sprintf("%x", v.data.Extra.Hash())
	}
	if v.view.MixedDevices {
		start.Arithmetic = job.MixedArithmetic
	}
	return start, nil
}

// maxRecapEpochs keeps a recap event below the message size limit of NATS.
const maxRecapEpochs = 1000

// emitRecap repeats the run's start and validations, which the previous writer may have failed to deliver.
// current is the start event for the current position.
func (v *viewRun) emitRecap(current metrics.Start) {
	origin := &v.replica.State.Origin
	isNewRun := !origin.Advanced && origin.Checkpoint == nil
	if v.standalone || isNewRun { // A standalone worker writes its events directly, so it loses none.
		return
	}
	start := &current
	switch {
	case v.spec().Resume == "":
		start.From = nil
		start.Update = 0
	case origin.Checkpoint != nil && origin.Advanced:
		start.Update = origin.Step
	default: // Either the start event follows, or the state came from a peer and its origin is unknown.
		start = nil
	}
	for rest := v.replica.State.History.Ledger.Validations(v.spec().Epochs); start != nil || len(rest) > 0; start = nil {
		n := min(len(rest), maxRecapEpochs)
		v.emit(metrics.Event{Kind: metrics.KindRecap, Recap: &metrics.Recap{Start: start, Validations: rest[:n]}})
		rest = rest[n:]
	}
}
