package server

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"mp/coordinator/membership"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/job"
	"mp/run/metrics"
	"mp/run/web"
)

// The JSON output of `mp jobs`. Times are RFC 3339 and are omitted until they are known.
type (
	// JobInfo summarizes a job.
	JobInfo struct {
		ID              string          `json:"id"`
		State           string          `json:"state"`            // one of jobstate.All
		Reason          string          `json:"reason,omitempty"` // why it is in that state
		Directory       string          `json:"directory"`
		Update          uint64          `json:"update"`  // updates so far
		Updates         uint64          `json:"updates"` // total for the job; 0 if not known yet
		EpochsDone      uint32          `json:"epochs_done"`
		Epochs          int             `json:"epochs"`
		Workers         uint32          `json:"workers"`
		View            uint64          `json:"view"` // number of its current view; 0 if there is none
		ImagesPerSecond float64         `json:"images_per_second"`
		Submitted       *time.Time      `json:"submitted,omitempty"`
		Started         *time.Time      `json:"started,omitempty"`
		Ended           *time.Time      `json:"ended,omitempty"`
		Outcome         *outcomeInfo    `json:"outcome,omitempty"`
		Spec            json.RawMessage `json:"spec,omitempty"`
		Decided         string          `json:"decided,omitempty"` // options that the coordinator chose when the job started, and why

		Kind         string   `json:"kind,omitempty"` // "attack"; empty: training
		Priority     int32    `json:"priority"`
		MinWorkers   uint32   `json:"min_workers"`             // 0: the coordinator's default
		MaxWorkers   uint32   `json:"max_workers"`             // 0: no limit
		MixedDevices bool     `json:"mixed_devices,omitempty"` // its workers may differ in arithmetic
		Arithmetic   string   `json:"arithmetic,omitempty"`    // the device type that it is bound to
		Libtorch     string   `json:"libtorch,omitempty"`      // the version that it is bound to
		WorkerNames  []string `json:"worker_names,omitempty"`  // in rank order
		Waiting      string   `json:"waiting,omitempty"`       // why it has no workers

		UID         string `json:"uid"`                   // unique across clusters
		Fingerprint string `json:"fingerprint,omitempty"` // hash of the resolved options and the input files

		Deliveries []DeliveryInfo `json:"deliveries,omitempty"` // the pending ones

		Progress *JobProgress `json:"progress,omitempty"` // nil if the run's logs were not read

		Parsed job.Spec `json:"-"` // Spec, decoded
	}
	// DeliveryInfo is a pending delivery of a job's run.
	DeliveryInfo struct {
		Target string    `json:"target"` // a membership.Target
		Since  time.Time `json:"since"`
		Error  string    `json:"error,omitempty"` // empty unless it is failing
	}
	// JobProgress has the latest results in a run's logs.
	JobProgress struct {
		Step        *metrics.Step       `json:"step,omitempty"`
		Validation  *metrics.Validation `json:"validation,omitempty"`
		Best        *metrics.Validation `json:"best,omitempty"`
		SecondsLeft *float64            `json:"seconds_left,omitempty"` // estimated, while the job runs
		Faults      int                 `json:"faults"`                 // that changed its workers
		Device      string              `json:"device,omitempty"`
		Version     string              `json:"version,omitempty"` // of the workers' mp

		HasFewClasses bool `json:"-"` // top-5 accuracy says little
	}
	// outcomeInfo is the final result of a job.
	outcomeInfo struct {
		BestTop1        float64 `json:"best_top1"` // per cent
		BestTop5        float64 `json:"best_top5"`
		BestEpoch       uint32  `json:"best_epoch"`
		Epochs          uint32  `json:"epochs"`
		Checkpoint      string  `json:"checkpoint"`
		SHA256          string  `json:"sha256"` // of the weights
		OptimizerSHA256 string  `json:"optimizer_sha256"`
	}
	// WorkerInfo describes a worker.
	WorkerInfo struct {
		Worker          uint64    `json:"worker"`
		Name            string    `json:"name"`
		Host            string    `json:"host"`
		Device          string    `json:"device"`
		Address         string    `json:"address"`
		State           string    `json:"state"` // its role, as the leader sees it
		Phase           string    `json:"phase"` // what it last reported doing
		View            uint64    `json:"view"`
		Update          uint64    `json:"update"`
		Shards          []uint32  `json:"shards"`
		ShardSeconds    float64   `json:"shard_seconds"` // recent mean time to compute one shard
		ImagesPerSecond float64   `json:"images_per_second"`
		ArrivalSkew     float64   `json:"arrival_skew"` // seconds the ring waits for it in a step
		MemoryBytes     uint64    `json:"memory_bytes"`
		Joined          time.Time `json:"joined"`

		StepTime *metrics.StepTime `json:"step_time,omitempty"`
		Standby  string            `json:"standby,omitempty"`   // why the job runs without it
		SetAside string            `json:"set_aside,omitempty"` // the fault for which it gets no jobs
	}
	// LedgerInfo is the ledger of one epoch.
	LedgerInfo     = web.Ledger
	checkpointInfo = web.Checkpoint
	// EventInfo is a cluster event.
	EventInfo struct {
		Sequence       uint64    `json:"sequence"`
		Time           time.Time `json:"time"`
		Topic          string    `json:"topic"`
		Text           string    `json:"text"`
		Advice         string    `json:"advice,omitempty"`
		Warning        bool      `json:"warning,omitempty"`
		DetectSeconds  float64   `json:"detect_seconds,omitempty"`  // from a failed worker's last sign of life to the detection
		RecoverSeconds float64   `json:"recover_seconds,omitempty"` // from the detection to the next committed update
	}
	// JobDetail is the output of `mp jobs show`.
	JobDetail struct {
		Job         JobInfo          `json:"job"`
		Workers     []WorkerInfo     `json:"workers"`
		Ledger      []LedgerInfo     `json:"ledger"`
		Checkpoints []checkpointInfo `json:"checkpoints"`
		Events      []EventInfo      `json:"events"`

		GPUUse *job.GPUUse `json:"gpu_use,omitempty"` // nil unless the job has workers with GPUs
	}
)

// RunInfoOf returns what identifies a job as the owner of its run directory.
func RunInfoOf(j *mppb.Job) checkpoint.RunInfo {
	return checkpoint.RunInfo{UID: j.Uid, Job: j.Id, Fingerprint: j.Fingerprint}
}

// NewJobInfo converts a job to its JSON form.
func NewJobInfo(j *mppb.Job) JobInfo {
	i := JobInfo{
		ID: j.Id, UID: j.Uid, Fingerprint: j.Fingerprint, State: client.FormatState(j), Reason: j.Reason,
		Directory: j.Directory, Update: j.Update, Updates: j.Updates,
		EpochsDone: j.EpochsDone, Workers: j.Workers, View: j.View, ImagesPerSecond: j.ImagesPerSecond, Decided: j.Decided,
		Submitted: optionalTime(j.Submitted), Started: optionalTime(j.Started), Ended: optionalTime(j.Ended),
		Kind: j.Kind, Priority: j.Priority, MinWorkers: j.MinWorkers, MaxWorkers: j.MaxWorkers, MixedDevices: j.MixedDevices,
		Arithmetic: j.Arithmetic, Libtorch: j.Libtorch, WorkerNames: j.WorkerNames, Waiting: j.Waiting,
	}
	if json.Unmarshal(j.Spec, &i.Parsed) == nil {
		i.Spec = []byte(job.RemoveGuard(string(j.Spec)))
		i.Epochs = i.Parsed.Epochs
	}
	i.Deliveries = ListDeliveries(j)
	if o := j.Outcome; o != nil {
		i.Outcome = &outcomeInfo{BestTop1: o.BestTop1, BestTop5: o.BestTop5, BestEpoch: o.BestEpoch, Epochs: o.Epochs, Checkpoint: o.Checkpoint,
			SHA256: o.Sha256, OptimizerSHA256: o.OptimizerSha256}
	}
	return i
}

// ListDeliveries converts a job's pending deliveries to their JSON form.
func ListDeliveries(j *mppb.Job) (all []DeliveryInfo) {
	for _, d := range j.Deliveries {
		all = append(all, DeliveryInfo{Target: d.Target, Since: time.Unix(0, d.Since), Error: d.Error})
	}
	return all
}

// DescribeFailures returns one line for each failing delivery, such as "not copied to --mlflow: connection refused".
func DescribeFailures(deliveries []DeliveryInfo) (lines []string) {
	for _, d := range deliveries {
		target := "--" + d.Target
		if d.Target == string(membership.TargetReplicas) {
			target = "all coordinators"
		}
		if d.Error != "" {
			lines = append(lines, "not copied to "+target+": "+strings.ReplaceAll(d.Error, "\n", "; "))
		}
	}
	return lines
}

// optionalTime converts Unix nanoseconds to a time, and 0 to nil.
func optionalTime(ns int64) *time.Time {
	if ns == 0 {
		return nil
	}
	t := time.Unix(0, ns)
	return &t
}

// ListSetAside returns those of the workers that are set aside, in their JSON form.
func ListSetAside(workers []*mppb.WorkerInfo) (aside []WorkerInfo) {
	for _, w := range workers {
		if w.SetAside != "" {
			aside = append(aside, newWorkerInfo(w))
		}
	}
	return aside
}

func newWorkerInfo(w *mppb.WorkerInfo) WorkerInfo {
	i := WorkerInfo{
		Worker: w.Worker, Name: w.Name, Host: w.Host, Device: w.Device, Address: w.Address, State: w.State,
		Phase: strings.ToLower(w.Phase.String()),
		View:  w.View, Update: w.Update, Shards: append([]uint32{}, w.Shards...), ShardSeconds: w.ShardSeconds,
		ImagesPerSecond: w.ImagesPerSecond,
		ArrivalSkew:     w.ArrivalSkew, MemoryBytes: w.MemoryBytes, Joined: time.Unix(0, w.Joined), Standby: w.Standby, SetAside: w.SetAside,
	}
	if t := w.StepTime; t != nil {
		i.StepTime = &metrics.StepTime{
			Step: t.Data + t.Compute + t.Communication + t.Stragglers,
			Data: t.Data, Compute: t.Compute, Communication: t.Communication, Stragglers: t.Stragglers,
		}
	}
	return i
}

// NewLedgerInfo converts an epoch's ledger to its JSON form, in which epochs count from 1. Proven
// means that the epoch is complete (Whole) and used each expected sample exactly once.
func NewLedgerInfo(l *mppb.Ledger) LedgerInfo {
	eachSampleOnce := l.Missing == 0 && l.Repeated == 0
	asExpected := l.Images == l.ExpectedImages && l.Hash == l.ExpectedHash
	i := LedgerInfo{
		Epoch: l.Epoch + 1, Images: l.Images, ExpectedImages: l.ExpectedImages, Missing: l.Missing, Repeated: l.Repeated,
		Hash: fmt.Sprintf("%016x", l.Hash), Complete: l.Whole, LeftOut: l.LeftOut,
		Proven: l.Whole && eachSampleOnce && asExpected,
	}
	if l.Whole { // the expected hash is known only for a complete epoch
		i.ExpectedHash = fmt.Sprintf("%016x", l.ExpectedHash)
	}
	return i
}

func newCheckpointInfo(c *mppb.Checkpoint) checkpointInfo {
	i := checkpointInfo{Name: c.Name, Update: c.Update, Time: time.Unix(0, c.Time), Best: c.Best, Complete: true}
	for _, f := range c.Files {
		i.Bytes += f.Size
		i.Complete = i.Complete && f.Whole
	}
	return i
}

// NewEventInfo converts an event to its JSON form.
func NewEventInfo(e *mppb.Event) EventInfo {
	return EventInfo{Sequence: e.Sequence, Time: time.Unix(0, e.Time), Topic: e.Topic, Text: e.Text, Advice: e.Advice, Warning: e.Warning,
		DetectSeconds: e.DetectSeconds, RecoverSeconds: e.RecoverSeconds}
}

// NewJobDetail converts a job's details to their JSON form, in which lists are never null.
func NewJobDetail(d *mppb.JobDetail) JobDetail {
	i := JobDetail{
		Job: NewJobInfo(d.Job), Workers: []WorkerInfo{}, Ledger: []LedgerInfo{}, Checkpoints: []checkpointInfo{},
		Events: []EventInfo{},
	}
	gpus := 0
	for _, w := range d.Workers {
		i.Workers = append(i.Workers, newWorkerInfo(w))
		if strings.HasPrefix(w.Device, "cuda") && w.Standby == "" {
			gpus++
		}
	}
	if s := i.Job.Parsed; gpus > 0 && d.Job.Kind == "" && s.Shards > 0 && s.BatchSize > 0 {
		i.GPUUse = s.EstimateGPUUse(gpus, int(d.Job.Update))
	}
	for _, l := range d.Ledger {
		ledger := NewLedgerInfo(l)
		ledger.HeldOut = uint64(i.Job.Parsed.AdvWatchImages) // the number of held-out images
		i.Ledger = append(i.Ledger, ledger)
	}
	for _, c := range d.Checkpoints {
		i.Checkpoints = append(i.Checkpoints, newCheckpointInfo(c))
	}
	for _, e := range d.Events {
		i.Events = append(i.Events, NewEventInfo(e))
	}
	return i
}
