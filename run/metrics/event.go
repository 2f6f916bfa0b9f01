// Package metrics defines the events of a run and delivers them to sinks such as the console and
// the log files. It owns the Sink interface, the fan-out and the sinks that need no server. It
// makes no decisions about a run and imports no training or cluster code. Start reading at Event,
// then at Fanout.
package metrics

import (
	"encoding/json"
	"fmt"
	"math"
	"time"

	"mp/internal/cudalibs"
	"mp/internal/legacytext"
	"mp/run/job"
	"mp/run/metrics/classification"
)

// Kind identifies the payload of an Event.
type Kind string

// Kinds of events.
const (
	KindStart       Kind = "start"      // a run starts or resumes
	KindStep        Kind = "step"       // a logged training step
	KindEpoch       Kind = "epoch"      // an epoch of training has ended
	KindValidation  Kind = "validation" // a validation has ended
	KindMessage     Kind = "story"      // a log message
	KindSummary     Kind = "summary"    // the run has ended
	KindProgress    Kind = "progress"   // progress of a task; displayed, never stored
	KindWorker      Kind = "worker"     // statistics of one worker
	KindView        Kind = "view"       // a view replaced another, or completed its first step after a fault
	KindFault       Kind = "fault"      // a failure or an impending one
	KindLeader      Kind = "leader"     // a coordinator became the leader
	KindGoodput     Kind = "goodput"    // goodput and fault statistics so far
	KindSampleImage Kind = "picture"    // a sample image from training
	KindHistograms  Kind = "histograms" // distributions of weights and gradients
	KindState       Kind = "state"      // checksums of the training state, for verification
	KindRecap       Kind = "recap"      // events that a killed worker may not have sent; never stored
)

// Event is one entry of a run's logs. Only the payload that Kind names is set. Its JSON is a file format:
// names and units never change.
type Event struct {
	Time time.Time `json:"time"`
	Kind Kind      `json:"kind"`

	Origin *Origin `json:"origin,omitempty"`  // nil if the event did not pass through NATS
	JobUID string  `json:"job_uid,omitempty"` // unique ID of the job, in the events of its workers

	Start      *Start        `json:"start,omitempty"`
	Step       *Step         `json:"step,omitempty"`
	Epoch      *Epoch        `json:"epoch,omitempty"`
	Validation *Validation   `json:"validation,omitempty"`
	Message    *Message      `json:"story,omitempty"`
	Summary    *Summary      `json:"summary,omitempty"`
	Progress   *TaskProgress `json:"progress,omitempty"`

	Worker  *Worker        `json:"worker,omitempty"`
	View    *View          `json:"view,omitempty"`
	Fault   *Fault         `json:"fault,omitempty"`
	Leader  *Leader        `json:"leader,omitempty"`
	Goodput *GoodputReport `json:"goodput,omitempty"`

	Recap *Recap `json:"recap,omitempty"`

	SampleImage *SampleImage `json:"picture,omitempty"`
	Histograms  *Histograms  `json:"histograms,omitempty"`
	State       *State       `json:"state,omitempty"`
}

// BelongsTo reports whether e can be an event of the job whose unique ID is uid. That includes events without an
// ID, which come from coordinators and earlier versions.
func (e Event) BelongsTo(uid string) bool { return e.JobUID == "" || e.JobUID == uid }

// Origin indicates where in a NATS stream an event was read. Sinks use it to drop duplicates. Emitters leave it nil.
type Origin struct {
	Worker   string    `json:"worker"`   // the emitter
	Stream   time.Time `json:"stream"`   // creation time of the stream; a new stream restarts at sequence 1
	Sequence uint64    `json:"sequence"` // in the stream
}

// Start records that a run started or resumed.
type Start struct {
	Directory string          `json:"directory"`
	Device    string          `json:"device"`            // description for display
	Update    int             `json:"update"`            // updates done before; more than 0 in a resumed run
	Updates   int             `json:"updates"`           // total for the run
	From      *State          `json:"from,omitempty"`    // the checkpoint that a resumed run continues, without OptimizerSHA256
	Job       json.RawMessage `json:"job,omitempty"`     // the job's spec
	Version   string          `json:"version,omitempty"` // of the program
	Classes   int             `json:"classes,omitempty"` // in the dataset; earlier versions omit it

	Arithmetic  string `json:"arithmetic,omitempty"`   // the GPU model and libraries, or CPU instruction set, that determine rounding
	TrainSHA256 string `json:"train_sha256,omitempty"` // from the pack's header
	ValSHA256   string `json:"val_sha256,omitempty"`
	ExtraSHA256 string `json:"extra_sha256,omitempty"` // of --extra-data

	cudalibs.Versions // of cuDNN and cuBLAS
}

// HasFewClasses reports whether top-5 accuracy is known to say little about the run.
func (s *Start) HasFewClasses() bool {
	return s != nil && s.Classes > 0 && s.Classes < classification.MinTop5Classes
}

// IsUnsupervised reports whether the run has no accuracy. Its events then have 0 in those fields.
func (s *Start) IsUnsupervised() bool {
	var options job.MethodOptions
	return s != nil && json.Unmarshal(s.Job, &options) == nil && options.IsUnsupervised()
}

// State identifies the training state after an update by the hexadecimal SHA-256 of its tensors
// (checkpoint.Digest). Repeating the run reproduces it.
type State struct {
	Epoch           int    `json:"epoch"` // epochs done, validation included
	Update          int    `json:"update"`
	Replay          int    `json:"replay,omitempty"` // updates done with the next batch, in free adversarial training
	SHA256          string `json:"sha256"`           // of weights and running statistics
	OptimizerSHA256 string `json:"optimizer_sha256"` // of the optimizer state and the EMA
}

// Position returns a string that identifies the state's training position.
func (s State) Position() string { return fmt.Sprintf("%d/%d/%d", s.Update, s.Epoch, s.Replay) }

// Step is a logged training step. Epochs and steps count from 1.
type Step struct {
	Epoch           int     `json:"epoch"`
	Epochs          int     `json:"epochs"`
	Step            int     `json:"step"`  // in the epoch
	Steps           int     `json:"steps"` // of the epoch
	Update          int     `json:"update"`
	Loss            Value   `json:"loss"` // mean since the last reported step
	Top1            float64 `json:"top1"` // per cent, likewise
	Top5            float64 `json:"top5"`
	ImagesPerSecond float64 `json:"images_per_second"`
	LearningRate    float64 `json:"learning_rate"`
	GradientNorm    Value   `json:"gradient_norm"` // before clipping; 0 when not measured
	DataWait        float64 `json:"data_wait"`     // fraction of the time spent waiting for data
	MemoryBytes     int64   `json:"memory_bytes"`  // resident on a CPU, allocated on a GPU
	ETASeconds      float64 `json:"eta_seconds"`   // to the end of the run

	LossScale    float64 `json:"loss_scale,omitempty"`    // after this step; only in fp16
	SkippedSteps int     `json:"skipped_steps,omitempty"` // updates of the run that were skipped because fp16 gradients overflowed

	Scalars Scalars `json:"scalars,omitempty"` // what a training method logs: means like Loss, by name
}

// Epoch holds the training metrics of a completed epoch.
type Epoch struct {
	Epoch           int     `json:"epoch"`
	Epochs          int     `json:"epochs"`
	Update          int     `json:"update"`
	Loss            Value   `json:"loss"`
	Top1            float64 `json:"top1"`
	Top5            float64 `json:"top5"`
	ImagesPerSecond float64 `json:"images_per_second"`
	Seconds         float64 `json:"seconds"` // extrapolated if the reporting worker ran only part of the epoch

	Scalars Scalars `json:"scalars,omitempty"` // what a training method logs: means over the epoch, by name
}

// Validation is one pass over the validation images.
type Validation struct {
	Epoch           int     `json:"epoch"`
	Epochs          int     `json:"epochs"`
	Update          int     `json:"update"`
	Images          int     `json:"images"`
	Loss            Value   `json:"loss"`
	Top1            float64 `json:"top1"`
	Top5            float64 `json:"top5"`
	ImagesPerSecond float64 `json:"images_per_second"`
	Seconds         float64 `json:"seconds"`
	Best            bool    `json:"best"`             // best so far, by the metric that selects the best checkpoint
	Robust          *Robust `json:"robust,omitempty"` // on the held-out training images, if any
	ClassMetric

	// Warnings of an adversarial epoch explain why its attacks or its robust accuracy cannot be trusted, each as "subject: kind: details".
	Warnings []string `json:"warnings,omitempty"`
}

// ClassMetric is a mean over classes, in percent. Only the one that selects the best checkpoint is
// set, if any.
type ClassMetric struct {
	BalancedAccuracy *float64 `json:"balanced_accuracy,omitempty"`
	MacroF1          *float64 `json:"macro_f1,omitempty"`
}

// NamedMetric is a value of a ClassMetric.
type NamedMetric struct {
	Key, Title string // as in JSON, and for display
	Value      float64
}

// List returns the metrics that are set.
func (m ClassMetric) List() (set []NamedMetric) {
	if m.BalancedAccuracy != nil {
		set = append(set, NamedMetric{"balanced_accuracy", "balanced accuracy", *m.BalancedAccuracy})
	}
	if m.MacroF1 != nil {
		set = append(set, NamedMetric{"macro_f1", "macro F1", *m.MacroF1})
	}
	return set
}

// Robust holds the metrics of an epoch on held-out training images under attack.
type Robust struct {
	Attack    string   `json:"attack,omitempty"` // such as PGD-10; like Norm and Eps, empty in events of earlier versions
	Norm      string   `json:"norm,omitempty"`
	Eps       string   `json:"eps,omitempty"` // as written in the job, such as 8/255
	Images    int      `json:"images"`
	Loss      Value    `json:"loss"`
	Top1      float64  `json:"top1"` // per cent
	Top5      float64  `json:"top5"`
	CleanTop1 *float64 `json:"clean_top1,omitempty"` // of the same images, unattacked; nil: not measured
}

// Message is a log message. Text and Advice are for display; code reads the other fields.
type Message struct {
	Topic   string `json:"topic"` // machine-readable keyword: resume, checkpoint, drain, ...
	Text    string `json:"text"`
	Advice  string `json:"advice,omitempty"` // what to do, if anything
	Warning bool   `json:"warning,omitempty"`
	Detail  bool   `json:"detail,omitempty"` // shown only in verbose mode

	// Earlier versions set none of these, and drop them from the events that they copy.
	JobState string `json:"job_state,omitempty"` // that the job entered; read it with EnteredState
	// What the queued job waits for: "workers" (too few suitable ones), "dataset" (a worker failed to
	// get it), "busy" (other jobs use the workers) or "gathering" (more may be about to join).
	Waiting string `json:"waiting,omitempty"`
	Epoch   int    `json:"epoch,omitempty"` // with TopicOverfitting
	NCCL    string `json:"nccl,omitempty"`  // with TopicAllReduce: NCCLActive, NCCLFailed, or empty if NCCL has not started

	// The job's option shard-changes, and the number of updates after which the sender knew of it.
	ShardChanges string `json:"shard_changes,omitempty"`
	Update       int    `json:"update,omitempty"`
}

// EnteredState returns the state that the job entered, one of jobstate.Stored. It is empty if the
// message is about something else.
func (s Message) EnteredState() string {
	if s.JobState != "" || s.Waiting != "" {
		return s.JobState
	}
	return legacytext.JobState(s.Topic, s.Text) // earlier versions state it only in the text
}

// TopicOverfitting is the topic of the warning about catastrophic overfitting.
const TopicOverfitting = "overfitting"

// TopicCrash is the topic of the warning that mp train ended because all of its workers failed.
const TopicCrash = "crash"

// TopicRounding is the topic of the warning that a worker rounds differently for lack of GPU memory, so
// that the run's weights are not reproducible bit for bit.
const TopicRounding = "rounding"

// ChangesRounding reports whether e is the warning of TopicRounding.
func (e Event) ChangesRounding() bool { return e.Message != nil && e.Message.Topic == TopicRounding }

// Headline returns the first line of the run's summary if the message outweighs the accuracy, and
// otherwise "". After catastrophic overfitting, a model is not robust whatever its top-1.
func (s Message) Headline() string {
	if s.Topic != TopicOverfitting || !s.Warning {
		return ""
	}
	if s.Epoch == 0 {
		return legacytext.OverfittingHeadline(s.Text) // earlier versions name the epoch only in the text
	}
	return fmt.Sprintf("catastrophic overfitting in epoch %d", s.Epoch)
}

// Summary is the last event of a run.
type Summary struct {
	Title           string   `json:"title"`              // short description of the run
	Headline        string   `json:"headline,omitempty"` // a warning to show before the accuracy, such as catastrophic overfitting
	BestTop1        float64  `json:"best_top1"`
	BestTop5        float64  `json:"best_top5"` // of the same epoch
	BestEpoch       int      `json:"best_epoch"`
	Epochs          int      `json:"epochs"`
	Ended           string   `json:"ended,omitempty"` // reason for early stopping
	Seconds         float64  `json:"seconds"`
	ImagesPerSecond float64  `json:"images_per_second"` // in training; 0 if unknown
	Directory       string   `json:"directory"`
	Checkpoint      string   `json:"checkpoint"`        // of the best epoch
	SHA256          string   `json:"sha256"`            // of the final weights
	Skipped         int      `json:"skipped,omitempty"` // unreadable images
	Next            []string `json:"next"`              // commands to try
	ClassMetric              // of the best epoch

	Selection     string `json:"selection,omitempty"`      // what selected the best epoch
	SelectionLoss Value  `json:"selection_loss,omitempty"` // the best epoch's validation loss, if that selected it

	Adversarial string   `json:"adversarial,omitempty"` // the attack that the run trained against, with its eps; empty in natural training
	Robust      *Robust  `json:"robust,omitempty"`      // of the best epoch; nil if it was not measured
	Warnings    []string `json:"warnings,omitempty"`    // of the best and the last epoch: see Validation

	Goodput *GoodputReport `json:"goodput,omitempty"` // nil if not tracked
	Resumed bool           `json:"resumed,omitempty"` // Seconds and Goodput exclude the training before --resume
}

// TaskProgress is the progress of a task.
type TaskProgress struct {
	Title string `json:"title"`
	Done  int64  `json:"done"`
	Total int64  `json:"total"`
}

// Value is a float that may be non-finite when training diverges. NaN and infinities are null in
// JSON.
type Value float64

// MarshalJSON encodes v, or null if v is not finite.
func (v Value) MarshalJSON() ([]byte, error) {
	if f := float64(v); math.IsNaN(f) || math.IsInf(f, 0) {
		return []byte("null"), nil
	}
	return json.Marshal(float64(v))
}

// UnmarshalJSON reads what MarshalJSON writes; null becomes NaN.
func (v *Value) UnmarshalJSON(text []byte) error {
	if string(text) == "null" {
		*v = Value(math.NaN())
		return nil
	}
	return json.Unmarshal(text, (*float64)(v))
}
