package membership

import (
	"cmp"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"strconv"

	"mp/internal/jobstate"
	"mp/internal/sharding"
)

// State is the replicated state of the cluster. Only Apply may modify it. Snapshots encode it as
// JSON, which round-trips exactly. It is not safe for concurrent use: the caller must lock it, or
// read it between calls of Apply.
type State struct {
	Index       uint64              `json:"index"`   // raft index of the last applied entry
	Workers     []*Worker           `json:"workers"` // sorted by ID
	Current                         // the newest view; the only one below concurrentLevel
	Others      []Current           `json:"others,omitempty"`     // the current views of other jobs, sorted by number
	Jobs        []*Job              `json:"jobs"`                 // in submission order; about 100 have ended
	Archive     []Archived          `json:"archive,omitempty"`    // older ended jobs, sorted by number
	JobCount    uint64              `json:"jobCount"`             // the number in the newest job ID
	Events      []Event             `json:"events"`               // the newest 10,000
	Sequence    uint64              `json:"sequence"`             // of the newest event
	Quarantines []*QuarantineRecord `json:"quarantines"`          // of devices kept out of views for failing repeatedly
	Revoked     []Revocation        `json:"revoked,omitempty"`    // revoked tokens and certificates
	Removals    []Removal           `json:"removals,omitempty"`   // run directories of removed jobs; the newest 1,000
	Deliveries  []Delivery          `json:"deliveries,omitempty"` // sorted by job, then target
	// Destinations names the targets to which the latest leader delivers.
	Destinations map[Target]string `json:"destinations,omitempty"`
	// Level is the revision of the commands that follow in the log.
	Level uint32 `json:"level,omitempty"`
	// CredentialKey is the random key with which any coordinator can verify a worker credential that
	// another one issued. It is empty until the first leader sets it.
	CredentialKey []byte `json:"passKey,omitempty"`
	// RestoredFrom names the source of a restored state, until the first leader has logged the restore.
	RestoredFrom string `json:"restoredFrom,omitempty"`

	workersVersion uint64 // incremented when Workers changes, to invalidate caches; not replicated
}

// Current is a view that has not been replaced.
type Current struct {
	View View `json:"view"`
	// Failure is the first worker loss in this view, in log order, or nil.
	Failure *ViewFailure `json:"first,omitempty"`
}

// Worker is a worker that has joined the cluster.
type Worker struct {
	ID     uint64 `json:"id"`     // raft index of its Join; never reused
	Hello  Hello  `json:"hello"`  // its description of itself
	Joined int64  `json:"joined"` // Unix nanoseconds
}

// View is a numbered list of a job's workers with their shards. The zero value precedes the first
// view.
type View struct {
	Number  uint64     `json:"number"`
	Job     string     `json:"job,omitempty"`
	Members []Member   `json:"members,omitempty"` // in rank order
	Reason  string     `json:"reason,omitempty"`
	Advice  string     `json:"advice,omitempty"`
	Fault   bool       `json:"fault,omitempty"`   // the view is a response to a fault
	Waiting WaitReason `json:"waiting,omitempty"` // what a view without members waits for
	// DatasetFailed is set if the view has no members because a worker failed to get the dataset.
	DatasetFailed bool `json:"datasetFailed,omitempty"`
	// Save marks a save view: the members stop training, rank 0 uploads a checkpoint to the
	// coordinators, and then all wait.
	Save bool `json:"save,omitempty"`
	// Committed, Checkpoint and CheckpointUpdate are the job's committed update, and the name and
	// update of its newest checkpoint, when the view was created. A training state older than
	// Committed is stale and must not be used.
	Committed        uint64 `json:"committed,omitempty"`
	Checkpoint       string `json:"checkpoint,omitempty"`
	CheckpointUpdate uint64 `json:"checkpointUpdate,omitempty"`
}

// JobState is the replicated state of a job, one of jobstate.Stored. A new one needs a new Level.
type JobState string

// The job states.
const (
	JobQueued   JobState = jobstate.Queued
	JobRunning  JobState = jobstate.Running
	JobPaused   JobState = jobstate.Paused
	JobDraining JobState = jobstate.Draining
	JobDone     JobState = jobstate.Done
	JobFailed   JobState = jobstate.Failed
	JobCanceled JobState = jobstate.Canceled
)

// Ended reports whether the state is terminal.
func (s JobState) Ended() bool { return jobstate.HasEnded(string(s)) }

// Job is a submitted job: its specification, its progress and its files.
type Job struct {
	ID             string          `json:"id"` // "job-1", "job-2", ...
	State          JobState        `json:"state"`
	Parked         bool            `json:"parked,omitempty"` // paused, with its workers released for other jobs
	Spec           json.RawMessage `json:"spec"`             // its options, a job.Spec
	Directory      string          `json:"directory"`        // name of its run directory
	Data           Dataset         `json:"data"`
	Version        string          `json:"version,omitempty"` // the version of mp that its workers run
	MinWorkers     uint32          `json:"minWorkers,omitempty"`
	Key            string          `json:"key,omitempty"` // idempotency key of the submit request
	Plan           Plan            `json:"plan"`
	AutoShards     bool            `json:"openShards,omitempty"` // the number of shards is chosen when the job starts
	AutoOptions    []string        `json:"open,omitempty"`       // other options that are chosen when it starts
	Resolution     string          `json:"decided,omitempty"`    // the chosen values and their reasons, for display
	FormerVersions []string        `json:"former,omitempty"`     // worker versions before Version
	Hash           uint64          `json:"hash,omitempty"`       // sum of the hashes of its training images' indices; set at the start

	Attack   *Attack `json:"attack,omitempty"` // an attack job's parts and workers; nil for a training job
	Identity         // its unique ID, a hash of its options, and the names of the options that the user set
	Sharing          // its priority, its maximum number of workers, and whether it may mix GPU models
	Binding  Binding `json:"binding,omitzero"` // the arithmetic and libraries of its workers; set at the start

	Update          uint64  `json:"update"` // number of committed updates
	EpochsDone      uint32  `json:"epochsDone"`
	ImagesPerSecond float64 `json:"imagesPerSecond,omitempty"`

	Submitted int64    `json:"submitted"` // Unix nanoseconds
	Started   int64    `json:"started,omitempty"`
	Ended     int64    `json:"ended,omitempty"`
	Reason    string   `json:"reason"`            // why it is in its state, for display
	Outcome   *Outcome `json:"outcome,omitempty"` // final accuracy and checksums, once it is done

	Wait       WaitReason `json:"wait,omitempty"`       // what a queued training job waits for
	Uncopied   string     `json:"uncopied,omitempty"`   // with JobDone: why its copy to --checkpoints is incomplete
	RequeueFor string     `json:"requeueFor,omitempty"` // why the leader drained it; any leader requeues it

	// AwaitsCopy is set from a restore until the leader has compared the job with its copy in --checkpoints, which
	// may be newer. The job gets no workers meanwhile.
	AwaitsCopy bool `json:"awaitsCopy,omitempty"`

	Checkpoints []StoredCheckpoint `json:"checkpoints,omitempty"` // sorted by update, then name
	Files       []FileState        `json:"files,omitempty"`       // sorted by path
	Inputs      []FileState        `json:"inputs,omitempty"`      // files that Spec refers to; the job waits until they are in Files
	Uploaders   Uploaders          `json:"crew,omitzero"`         // the workers that may upload its files
	JobLedger   JobLedger          `json:"book"`
}

// StoredCheckpoint is a complete checkpoint whose files the coordinators have.
type StoredCheckpoint struct {
	Name   string   `json:"name"`
	Update uint64   `json:"update"`
	Time   int64    `json:"time"`
	Best   bool     `json:"best,omitempty"` // it has only the best epoch's parameters
	Files  []string `json:"files"`          // paths in the run directory
}

// Plan holds the options of a job's specification that membership needs.
type Plan struct {
	Shards  uint32 `json:"shards"` // that views assign; it follows the option shard-changes
	Batch   uint32 `json:"batch"`
	Epochs  uint32 `json:"epochs"`
	Keep    uint32 `json:"keep"`           // checkpoints to keep
	HeldOut uint32 `json:"held,omitempty"` // training images held out for validation
	// Resumes is set if the job resumes another run's checkpoint, so its ledger may start after
	// epoch 0.
	Resumes bool `json:"resumes,omitempty"`
	// DropLast is set if an epoch skips an incomplete last batch, unless that is its only one.
	DropLast bool `json:"dropLast,omitempty"`
}

// QuarantineRecord is the history of a device that has been kept out of views for failing
// repeatedly.
type QuarantineRecord struct {
	Machine string `json:"machine"`
	Device  string `json:"device"`
	Count   uint32 `json:"level"`           // number of quarantines so far
	Active  bool   `json:"active"`          // it is in quarantine now
	Until   int64  `json:"until,omitempty"` // Unix nanoseconds, for display
	Reason  string `json:"reason"`
}

// Revocation denies access to the certificates and tokens of a name.
type Revocation struct {
	Name string `json:"name,omitempty"` // empty: all tokens issued until Time
	Mark string `json:"mark,omitempty"` // the short hash of Name that tokens contain
	Time int64  `json:"time"`           // Unix nanoseconds
}

// ViewFailure describes the first worker that a view lost, and counts later ones.
type ViewFailure struct {
	Worker        uint64   `json:"worker"`
	Text          string   `json:"text"` // "worker 3 (host b, cuda:0) vanished at epoch 4 step 112: connection reset"
	Advice        string   `json:"advice,omitempty"`
	DetectSeconds float64  `json:"detectSeconds,omitempty"`
	Later         []string `json:"more,omitempty"` // up to 3 later departures, for display
	Count         int      `json:"count"`          // total number of departures
}

// New returns the state of an empty cluster.
func New() *State { return &State{} }

func (s *State) findWorker(id uint64) (int, bool) {
	return slices.BinarySearchFunc(s.Workers, id, func(w *Worker, id uint64) int { return cmp.Compare(w.ID, id) })
}

// Worker returns the worker with the given ID, or nil.
func (s *State) Worker(id uint64) *Worker {
	if i, ok := s.findWorker(id); ok {
		return s.Workers[i]
	}
	return nil
}

// Name returns a worker's display name, such as "worker 3 (host b, cuda:0)".
func (s *State) Name(id uint64) string {
	if w := s.Worker(id); w != nil {
		return w.displayName()
	}
	return "worker " + strconv.FormatUint(id, 10)
}

func (w *Worker) shortName() string {
	if w.Hello.Name != "" {
		return w.Hello.Name
	}
	return "worker " + strconv.FormatUint(w.ID, 10)
}

func (w *Worker) displayName() string {
	return w.shortName() + " (host " + w.Hello.Host + ", " + w.Hello.Device + ")"
}

// Job returns the job with the ID, or nil.
func (s *State) Job(id string) *Job {
	i, found := slices.BinarySearchFunc(s.Jobs, id, func(j *Job, id string) int { // their numbers ascend
		return cmp.Or(len(j.ID)-len(id), cmp.Compare(j.ID, id))
	})
	if !found {
		return nil
	}
	return s.Jobs[i]
}

// Running returns the first job that is running, paused or draining, or nil. Below concurrentLevel it is the only one.
func (s *State) Running() *Job {
	for _, j := range s.Jobs {
		if j.isActive() {
			return j
		}
	}
	return nil
}

// activeJob returns the job with the given ID if it is active, or nil.
func (s *State) activeJob(id string) *Job {
	if j := s.Job(id); j != nil && j.isActive() {
		return j
	}
	return nil
}

// findView returns the oldest current view for which match is true, or nil.
func (s *State) findView(match func(*View) bool) *Current {
	for i := range s.Others {
		if match(&s.Others[i].View) {
			return &s.Others[i]
		}
	}
	if match(&s.View) {
		return &s.Current
	}
	return nil
}

// Views yields the current views, oldest first. No worker is in two of them, and no job has two.
func (s *State) Views() iter.Seq[*View] {
	return func(yield func(*View) bool) { s.findView(func(v *View) bool { return !yield(v) }) }
}

// ViewOf returns a job's current view, or nil.
func (s *State) ViewOf(job string) *View {
	if c := s.findView(func(v *View) bool { return v.Job == job }); c != nil && job != "" {
		return &c.View
	}
	return nil
}

// ViewWith returns the view of which a worker is a member, or nil.
func (s *State) ViewWith(worker uint64) *View {
	if c := s.findView(func(v *View) bool { return v.findMember(worker) != nil }); c != nil {
		return &c.View
	}
	return nil
}

// LatestView returns a job's current view or, if it has none, the newest view. For a worker that is in
// no view, the result supersedes the last view that the worker was sent.
func (s *State) LatestView(job string) *View { return cmp.Or(s.ViewOf(job), &s.View) }

// isActive reports whether j is a training job that may have a view: it is running, draining, or
// paused without being parked.
func (j *Job) isActive() bool {
	switch j.State {
	case JobRunning:
		return j.Attack == nil
	case JobPaused:
		return !j.Parked
	}
	return j.State == JobDraining
}

// findMember returns the member with the given worker ID, or nil.
func (v *View) findMember(id uint64) *Member {
	for i := range v.Members {
		if v.Members[i].Worker == id {
			return &v.Members[i]
		}
	}
	return nil
}

func (j *Job) epoch() sharding.Epoch {
	return sharding.Epoch{
		SplitImages: int(j.Data.TrainImages),
		HeldOut:     int(j.Plan.HeldOut),
		Batch:       int(j.Plan.Batch),
		DropLast:    j.Plan.DropLast,
	}
}

// imagesPerEpoch returns the number of images that the job trains on, or 0 if its dataset is not
// known yet.
func (j *Job) imagesPerEpoch() uint64 { return uint64(j.epoch().Images()) }

// updatesPerEpoch returns the number of updates in an epoch, or 0 if the dataset is not known yet.
func (j *Job) updatesPerEpoch() uint64 { return uint64(j.epoch().Updates()) }

// Updates returns the job's total number of updates, or 0 if its dataset is not known yet. For an
// attack it counts parts.
func (j *Job) Updates() uint64 {
	if j.Attack != nil {
		return j.Attack.Parts
	}
	return j.updatesPerEpoch() * uint64(j.Plan.Epochs)
}

// LatestCheckpoint returns the newest checkpoint from which training can resume, or nil. Best checkpoints are
// skipped, because they contain only the parameters.
func (j *Job) LatestCheckpoint() *StoredCheckpoint {
	for i := len(j.Checkpoints) - 1; i >= 0; i-- {
		if !j.Checkpoints[i].Best {
			return &j.Checkpoints[i]
		}
	}
	return nil
}

// checkpointUpdate returns the update of the newest resumable checkpoint, or 0 if there is none.
func (j *Job) checkpointUpdate() uint64 {
	if n := j.LatestCheckpoint(); n != nil {
		return n.Update
	}
	return 0
}

// describePosition formats the job's training position for messages. Epochs and steps count from 1.
func (j *Job) describePosition() string {
	steps := j.updatesPerEpoch()
	if steps == 0 {
		return "before the first step"
	}
	return fmt.Sprintf("at epoch %d step %d", j.Update/steps+1, j.Update%steps+1)
}
