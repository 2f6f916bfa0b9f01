package membership

import (
	"cmp"
	"encoding/json"

	"mp/internal/cudalibs"
)

// Command is an entry of the raft log, encoded as JSON, which State.Apply executes and answers with
// a Result. Exactly one of its pointers must be set.
type Command struct {
	// Time is the leader's wall-clock time in Unix nanoseconds, for display. Leader.Decide leaves
	// it 0 and the proposer sets it.
	Time int64 `json:"time,omitempty"`

	Join             *Join             `json:"join,omitempty"`
	Leave            *Leave            `json:"leave,omitempty"`
	SetView          *SetView          `json:"setView,omitempty"`
	Progress         *Progress         `json:"progress,omitempty"`
	Submit           *Submit           `json:"submit,omitempty"`
	ControlJob       *ControlJob       `json:"steer,omitempty"`
	Start            *Start            `json:"start,omitempty"`
	End              *End              `json:"end,omitempty"`
	RollBack         *RollBack         `json:"rollBack,omitempty"`
	File             *File             `json:"file,omitempty"`
	Checkpoint       *Checkpoint       `json:"checkpoint,omitempty"`
	Quarantine       *Quarantine       `json:"quarantine,omitempty"`
	Release          *Release          `json:"release,omitempty"`
	Note             *Note             `json:"note,omitempty"`
	Revoke           *Revoke           `json:"revoke,omitempty"`
	SetCredentialKey *SetCredentialKey `json:"passKey,omitempty"`
	SetLevel         *SetLevel         `json:"setLevel,omitempty"`
	SetAttack        *SetAttack        `json:"setAttack,omitempty"` // updates the state, progress and workers of an attack job
	Adopt            *Adopt            `json:"adopt,omitempty"`     // replaces a job's checkpoints with newer ones from its run directory
	Reconcile        *Reconcile        `json:"reconcile,omitempty"`
	SetTarget        *SetTarget        `json:"setTarget,omitempty"`
	Deliver          *Deliver          `json:"deliver,omitempty"`
}

// Join adds a worker to the cluster. Result.Worker is its ID, or Result.Refusal explains why it was
// rejected.
type Join struct {
	Hello Hello `json:"hello"`
}

// Hello is a worker's description of itself, sent when it connects.
type Hello struct {
	Version    string  `json:"version"`            // of mp
	Host       string  `json:"host"`               // host name, for display
	Machine    string  `json:"machine"`            // an ID that all workers of one machine share
	Device     string  `json:"device"`             // such as "cpu:0" or "cuda:1"
	Address    string  `json:"address"`            // host:port at which other workers reach it
	Data       Dataset `json:"data"`               // its local dataset; may be zero
	Previous   uint64  `json:"previous,omitempty"` // its worker ID in an earlier session; 0: none
	PID        uint32  `json:"pid,omitempty"`
	Name       string  `json:"name,omitempty"` // for display; may be empty
	Arithmetic string  `json:"arithmetic,omitempty"`

	Processor         string `json:"processor,omitempty"`    // the kind of device, which determines the automatic precision
	Cores             uint32 `json:"cores,omitempty"`        // CPU cores that it may use
	MachineCores      uint32 `json:"machineCores,omitempty"` // CPU cores of the entire machine
	DeviceUUID        string `json:"deviceUUID,omitempty"`   // of a GPU; unlike Device, the same in every process
	cudalibs.Versions        // of cuDNN and cuBLAS; libtorch's is in Capabilities
}

// deviceKey identifies the worker's device. A device has at most one worker, and is the unit of
// quarantine.
func (h Hello) deviceKey() deviceKey { return deviceKey{h.Machine, cmp.Or(h.DeviceUUID, h.Device)} }

// Dataset identifies a dataset by content. The zero value matches any dataset.
type Dataset struct {
	TrainSHA256 string `json:"trainSHA256,omitempty"`
	ValSHA256   string `json:"valSHA256,omitempty"`
	TrainImages uint32 `json:"trainImages,omitempty"`
	ValImages   uint32 `json:"valImages,omitempty"`
	Classes     uint32 `json:"classes,omitempty"`
	Directory   string `json:"directory,omitempty"`   // where the worker has it, for display
	LeftOut     uint32 `json:"leftOut,omitempty"`     // unreadable training images, not counted in TrainImages
	ExtraSHA256 string `json:"extraSHA256,omitempty"` // of the pack of --extra-data; empty: no extra data
	ExtraImages uint32 `json:"extraImages,omitempty"` // number of images in that pack
}

// Sharing holds the options with which a job shares the cluster with other jobs.
type Sharing struct {
	MaxWorkers   uint32 `json:"maxWorkers,omitempty"`   // 0: no limit
	Priority     int32  `json:"priority,omitempty"`     // a job takes workers from jobs of lower priority
	MixedDevices bool   `json:"mixedDevices,omitempty"` // it may use GPUs of different models together
}

// Cause is the reason why a worker left the cluster.
type Cause string

// The causes. A fault is logged as a warning and becomes the reason of the next view. All faults
// except Absent count towards quarantine.
const (
	Vanished Cause = "vanished" // fault: its connection broke
	Failed   Cause = "failed"   // fault: it reported an error and disconnected
	Silent   Cause = "silent"   // fault: no heartbeat within the failure timeout
	Stuck    Cause = "stuck"    // fault: it is alive, but blocked other workers for too long
	Accused  Cause = "accused"  // fault: other workers blamed it for repeated ring failures
	Absent   Cause = "absent"   // fault: it did not reconnect after a leader change
	Drained  Cause = "drained"  // it requested to leave, and its shards were reassigned
	Expelled Cause = "revoked"  // its token was revoked
	Finished Cause = "finished" // no work is left
)

// IsFault reports whether the cause is a failure rather than an orderly departure.
func (c Cause) IsFault() bool { return c != Drained && c != Finished && c != Expelled }

// Leave removes a worker from the cluster. The coordinator that has its session sends it
// Result.Refusal, the last message, which tells it whether to exit or to join again.
type Leave struct {
	Worker        uint64  `json:"worker"`
	Cause         Cause   `json:"cause"`
	Text          string  `json:"text"`                    // such as "connection reset" or "no heartbeat for 1.0 s"
	DetectSeconds float64 `json:"detectSeconds,omitempty"` // time taken to detect the fault
	Unsaved       bool    `json:"unsaved,omitempty"`       // with Drained: the job's newest state is lost with the worker
	Job           string  `json:"job,omitempty"`           // with Unsaved: the ID of that job
}

// SetView replaces the current view whose number is Base. It fails with ErrStale if there is no
// such view. From the level at which several jobs can run at once (concurrentLevel), Base is 0 for
// a job that has no view.
type SetView struct {
	Base    uint64     `json:"base"`
	Job     string     `json:"job,omitempty"` // empty for an idle view, which has no members
	Members []Member   `json:"members,omitempty"`
	Reason  string     `json:"reason"`            // if the replaced view lost a worker, Apply uses that as the reason
	Advice  string     `json:"advice,omitempty"`  // what the user can do about the reason
	Fault   bool       `json:"fault,omitempty"`   // the view is a response to a fault
	Save    bool       `json:"save,omitempty"`    // the members stop training and save a checkpoint
	Waiting WaitReason `json:"waiting,omitempty"` // what a view without members waits for
	Binding Binding    `json:"binding,omitzero"`  // a more specific arithmetic and libraries for the job; zero: unchanged

	DatasetFailed bool `json:"datasetFailed,omitempty"` // if it waits for workers: one failed to get the dataset

	// From reshardLevel on:
	Shards       uint32 `json:"shards,omitempty"`       // replaces the job's Plan.Shards; 0: unchanged
	ShardChanges string `json:"shardChanges,omitempty"` // replaces that option of the job; empty: unchanged
}

// Member is a worker in a view. Its rank is its index in View.Members.
type Member struct {
	Worker    uint64   `json:"worker"`
	Shards    []uint32 `json:"shards,omitempty"`    // ascending; empty: it only applies the updates
	ValShards []uint32 `json:"valShards,omitempty"` // ascending; validation has as many shards as a batch
}

// Progress commits the updates that all members with the training state have applied. It fails with
// ErrStale if View is not current.
type Progress struct {
	Job             string        `json:"job"`
	View            uint64        `json:"view"`
	Update          uint64        `json:"update"`              // updates that all of them have applied
	Validated       uint32        `json:"validated,omitempty"` // epochs completed, including validation
	Ledger          []LedgerEntry `json:"ledger,omitempty"`    // as reported by the slowest member
	ImagesPerSecond float64       `json:"imagesPerSecond,omitempty"`
	RecoverSeconds  float64       `json:"recoverSeconds,omitempty"` // since a fault; only in the first Progress after it
}

// LedgerEntry counts the samples that updates [From, To) of an epoch consumed.
type LedgerEntry struct {
	Epoch  uint32 `json:"epoch"`
	From   uint64 `json:"from"`
	To     uint64 `json:"to"`
	Images uint64 `json:"images"`
	Hash   uint64 `json:"hash"` // sum of the hashes of the images' indices, each from Fingerprint
}

// Submit appends a job to the queue. Result.Job is its ID.
type Submit struct {
	Spec        json.RawMessage `json:"spec"`                 // the job's options, a job.Spec
	Directory   string          `json:"directory,omitempty"`  // run directory; empty: derived from the time and Spec
	Data        Dataset         `json:"data"`                 // zero: the dataset of its first worker
	MinWorkers  uint32          `json:"minWorkers,omitempty"` // 0: the coordinator's default
	Key         string          `json:"key,omitempty"`        // idempotency key: a repeated request returns the same job
	AutoShards  bool            `json:"openShards,omitempty"` // the number of shards is automatic: Start replaces it in Spec
	AutoOptions []string        `json:"open,omitempty"`       // names of the other automatic options, which Start replaces
	Inputs      []FileState     `json:"inputs,omitempty"`     // files that Spec refers to; the job waits for their upload
	By          string          `json:"by,omitempty"`         // the submitter, if authenticated by a certificate
	Attack      *Attack         `json:"attack,omitempty"`     // set for an attack job: its number of parts
	IsLocal     bool            `json:"local,omitempty"`      // from mp train, whose user may have given Directory any name
	Sharing                     // its priority, its maximum number of workers, and whether it may mix GPU models
	Identity                    // its unique ID, a hash of its options, and the names of the options that the user set
}

// JobAction is an action that a user requests for a job.
type JobAction string

// The job actions.
const (
	Pause  JobAction = "pause"  // stop between two updates; the job keeps its workers, and they keep its state
	Resume JobAction = "resume" // continue after a pause, or requeue after a drain
	Drain  JobAction = "drain"  // finish the step, save a checkpoint, release the workers and wait for Resume
	Cancel JobAction = "cancel"
	Remove JobAction = "remove" // delete an ended job and its run directory
)

// ControlJob applies an action to a job. It fails with ErrUnknown if the job does not exist, and with
// ErrState if its state does not allow the action.
type ControlJob struct {
	Job    string    `json:"job"`
	Action JobAction `json:"verb"`
	By     string    `json:"by,omitempty"` // the requester, for display
}

// Revoke invalidates some or all of the access tokens that have been issued.
type Revoke struct {
	Name string `json:"name,omitempty"` // of the tokens, or of the user or worker that presents them; empty: all
	Mark string `json:"mark,omitempty"` // the short hash of Name that tokens contain
	Time int64  `json:"time,omitempty"` // of a revocation that the state has lost, in Unix nanoseconds; 0: now
	By   string `json:"by,omitempty"`   // the requester, for display
}

// Start moves a queued job to the state JobRunning.
type Start struct {
	Job     string  `json:"job"`
	Data    Dataset `json:"data"`             // of its first workers
	Version string  `json:"version"`          // the version of mp that its first workers run
	Binding Binding `json:"binding,omitzero"` // the arithmetic and libraries that its workers must have

	// The values of the job's automatic options, chosen for its first workers.
	Shards     uint32                     `json:"shards,omitempty"`
	Options    map[string]json.RawMessage `json:"options,omitempty"` // keyed by option name
	Resolution string                     `json:"decided,omitempty"` // the values and their reasons, for display
}

// End ends a job or, if State is JobPaused, completes its drain.
type End struct {
	Job     string   `json:"job"`
	State   JobState `json:"state"` // JobDone, JobFailed, or JobPaused
	Reason  string   `json:"reason"`
	Advice  string   `json:"advice,omitempty"`
	Outcome *Outcome `json:"outcome,omitempty"`
	Worker  uint64   `json:"worker,omitempty"` // the worker that reported the end

	// RequeueFor is set, with JobPaused, if the leader drained the job and will requeue it. It names
	// what the job makes way for, such as a preempting job's ID.
	RequeueFor string `json:"requeueFor,omitempty"`

	Uncopied string `json:"uncopied,omitempty"` // with JobDone: the value of Job.Uncopied
}

// Outcome is the final result of a job.
type Outcome struct {
	BestTop1        float64 `json:"bestTop1"` // validation accuracy, in percent
	BestTop5        float64 `json:"bestTop5"`
	BestEpoch       uint32  `json:"bestEpoch"`
	Epochs          uint32  `json:"epochs"`          // epochs completed
	Checkpoint      string  `json:"checkpoint"`      // name of the best epoch's checkpoint
	SHA256          string  `json:"sha256"`          // of the final weights and batch norm statistics
	OptimizerSHA256 string  `json:"optimizerSHA256"` // of the final optimizer state
}

// RollBack moves a job back to Update, the newest state that still exists. Later updates are
// removed from the ledger and computed again. It fails with ErrStale if View is not current.
type RollBack struct {
	Job    string `json:"job"`
	View   uint64 `json:"view"`
	Update uint64 `json:"update"`
	Reason string `json:"reason"`
}

// File records that a coordinator has a complete copy of a run's file. Different content replaces
// the earlier file.
type File struct {
	Job  string    `json:"job"`
	Node string    `json:"node"` // the coordinator; empty: no coordinator has the file any more
	File FileState `json:"file"`
}

// FileState identifies a file of a run.
type FileState struct {
	Path   string   `json:"path"` // relative to the run directory
	Size   uint64   `json:"size"`
	SHA256 string   `json:"sha256"`
	Nodes  []string `json:"nodes,omitempty"` // coordinators that have it, sorted; set by Apply; none if a backup omitted it
}

// Checkpoint records a complete checkpoint, whose files must have been recorded with File. Apply
// drops the checkpoints beyond the job's keep-checkpoints and lists their files in Result.Dropped.
// The newest best checkpoint is always kept.
type Checkpoint struct {
	Job    string   `json:"job"`
	Name   string   `json:"name"` // "update-00000500"
	Update uint64   `json:"update"`
	Best   bool     `json:"best,omitempty"` // it has the best epoch's parameters, and training cannot resume from it
	Files  []string `json:"files"`          // their paths
}

// Quarantine keeps a repeatedly failing device out of views until it is released, unless there are
// too few workers without it.
type Quarantine struct {
	Machine string  `json:"machine"`
	Device  string  `json:"device"`
	Seconds float64 `json:"seconds"` // intended duration, for display
	Reason  string  `json:"reason"`
}

// Release ends a quarantine. With Forget it also deletes the device's quarantine history.
type Release struct {
	Machine string `json:"machine"`
	Device  string `json:"device"`
	Forget  bool   `json:"forget,omitempty"`
}

// Note appends an event to the cluster's event log. With Waits it also records why a queued job is
// waiting.
type Note struct {
	Topic   string `json:"topic"` // the event's category, such as "join" or "job"
	Text    string `json:"text"`
	Advice  string `json:"advice,omitempty"`
	Warning bool   `json:"warning,omitempty"`
	Job     string `json:"job,omitempty"`
	Worker  uint64 `json:"worker,omitempty"`
	Waits   bool   `json:"waits,omitempty"`  // Text explains why the queued Job does not start
	Copied  bool   `json:"copied,omitempty"` // the copy of Job is complete

	Wait          WaitReason `json:"wait,omitempty"`          // with Waits: what the job waits for, as a typed value
	OutageSeconds float64    `json:"outageSeconds,omitempty"` // how long the leader could not write its raft log
}

// SetLevel raises the cluster's level, State.Level.
type SetLevel struct {
	Level uint32 `json:"level"`
}

// SetCredentialKey sets the key that signs worker credentials, with which a worker proves its ID.
// The first leader of a cluster proposes it.
type SetCredentialKey struct {
	Key []byte `json:"key"`
}
