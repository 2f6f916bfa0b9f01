package membership

import "errors"

// Errors that State.Apply returns in Result.Err, wrapped with details.
var (
	// ErrCommand is returned for a malformed command, such as one with a number out of range.
	ErrCommand = errors.New("invalid command")
	// ErrStale is returned for a command that is based on a replaced view. The leader should decide
	// again.
	ErrStale = errors.New("stale view")
	// ErrUnknown is returned if a job, worker or file does not exist.
	ErrUnknown = errors.New("not found")
	// ErrState is returned if the state of the job or cluster does not allow the command.
	ErrState = errors.New("not allowed in the current state")
	// ErrJob is returned for an invalid job specification. Retrying does not help.
	ErrJob = errors.New("invalid job")
	// ErrRefused is returned if a worker may not join. Result.Refusal has the details.
	ErrRefused = errors.New("worker rejected")
)

// Result is the outcome of State.Apply.
type Result struct {
	Err      error       // if set, only State.Index has changed
	Worker   uint64      // ID of the worker, after Join or Leave
	Job      string      // ID of the job, after Submit and other commands that change its state
	Refusal  *Refusal    // after Leave or a rejected Join: send it to the worker before closing its session
	View     bool        // State.View is new: send it to its members and to those of the replaced view
	Events   []Event     // the emitted events, in order; must not be modified
	Archived []JobRecord // old ended jobs of which State now keeps only a summary; the coordinator must store them
	Dropped  []string    // after Checkpoint: files that can be deleted, relative to the run directory
}

// RefusalKind determines what a worker does after its session has ended.
type RefusalKind string

// The refusal kinds.
const (
	RefuseConfiguration RefusalKind = "configuration" // the worker is incompatible and must exit
	RefuseFenced        RefusalKind = "fenced"        // it lost its membership, and may join again as a new worker
	RefuseDrained       RefusalKind = "drained"       // it was drained and must exit
	RefuseFinished      RefusalKind = "finished"      // no work is left, so it exits
)

// Refusal is the last message of a worker's session: why it ends, and what the worker does next.
type Refusal struct {
	Kind    RefusalKind
	Text    string
	Advice  string
	Unsaved bool // with RefuseDrained: the job's newest state is in no checkpoint, and is lost with the worker
}

func (r *Refusal) Error() string { return r.Text + "; " + r.Advice }

// Topics of events.
const (
	TopicView       = "view"  // a view was replaced, or training recovered in it
	TopicFault      = "fault" // a job was rolled back
	TopicJoin       = "join"
	TopicLeave      = "leave"
	TopicDrain      = "drain"
	TopicCheckpoint = "checkpoint"
	TopicCopy       = "copy"
	TopicResult     = "result" // a client added or withdrew a result
	TopicLeader     = "leader"
	TopicJob        = "job"
	TopicSlow       = "slow" // a worker is slow or makes no progress
	TopicStandby    = "standby"
	TopicQuarantine = "quarantine" // a repeatedly failing device is kept out of views, or released
	TopicDisk       = "disk"       // a worker is set aside for a disk fault, or has recovered
	TopicRevoke     = "revoke"     // access tokens were revoked
)

// Event is an entry of the cluster's event log, which is in raft order.
type Event struct {
	Sequence       uint64  `json:"sequence"` // 1, 2, 3, ... without gaps
	Time           int64   `json:"time,omitempty"`
	Job            string  `json:"job,omitempty"`
	Topic          string  `json:"topic"`
	Text           string  `json:"text"`
	Advice         string  `json:"advice,omitempty"` // what the user can do about it
	Warning        bool    `json:"warning,omitempty"`
	View           uint64  `json:"view,omitempty"`
	Worker         uint64  `json:"worker,omitempty"`
	Update         uint64  `json:"update,omitempty"`
	DetectSeconds  float64 `json:"detectSeconds,omitempty"`  // time taken to detect a fault
	RecoverSeconds float64 `json:"recoverSeconds,omitempty"` // time from a fault to the next update

	// These are set from typedLevel on, the level that added typed values to the text.
	JobState      JobState   `json:"jobState,omitempty"`      // the state that Job entered
	Waiting       WaitReason `json:"waiting,omitempty"`       // what a queued job, or a view without members, waits for
	OutageSeconds float64    `json:"outageSeconds,omitempty"` // how long the leader could not write its raft log
}
