package metrics

import (
	"path/filepath"
	"time"

	"mp/internal/fspath"
)

// ClusterStats is a snapshot of the cluster from one coordinator. A follower's snapshot may be
// stale.
type ClusterStats struct {
	IsLeader      bool              // this coordinator is the leader
	Term          uint64            // raft term
	Applied       uint64            // index of the last applied raft log entry
	Committed     uint64            // raft commit index
	LeaderChanges uint64            // since the process started
	Failures      map[string]uint64 // workers lost under this leader since the process started, by cause
	Workers       map[string]int    // counts by state; see WorkerStates
	Jobs          []JobStats        // includes only the most recent finished jobs

	Disks                []DiskStats
	UnderReplicatedFiles int    // recorded files that some coordinator lacks
	LostFiles            int    // of which the leader found no intact copy
	FailingCopies        int    // runs whose last copy to --checkpoints failed
	CopyFailures         uint64 // failed attempts since the process started
	Deliveries           []DeliveryStats
}

// DeliveryStats counts the runs of which one target lacks a part.
type DeliveryStats struct {
	Target  string
	Pending int
	Failing int // the last attempt failed; only the leader counts these
}

// WorkerStates returns the keys of ClusterStats.Workers.
func WorkerStates() []string {
	return []string{WorkerComputing, WorkerCopying, WorkerWaiting, WorkerAway, WorkerQuarantined, WorkerSetAside}
}

// States of workers.
const (
	WorkerComputing   = "computing"   // in a view and training
	WorkerCopying     = "copying"     // in a view and copying the training state
	WorkerWaiting     = "waiting"     // in no view
	WorkerAway        = "away"        // disconnected from the leader
	WorkerQuarantined = "quarantined" // excluded after repeated device failures
	WorkerSetAside    = "set_aside"   // its disk fails; it also counts in one of the first three states
)

// JobStats is a snapshot of one job.
type JobStats struct {
	ID       string
	State    string    // one of jobstate.Stored
	Update   uint64    // updates committed
	Updates  uint64    // total; 0 if not known yet
	Epochs   uint32    // completed
	Lost     uint64    // samples missing from the ledger in the committed updates
	Repeated uint64    // samples that the ledger has twice
	Saved    time.Time // time of the latest checkpoint; zero if there is none
	// done, failed or cancelled
	Ended bool
}

// WorkerStats is a worker's snapshot of its own status.
type WorkerStats struct {
	Joined       bool   // admitted by a coordinator, with an open session
	Worker       uint64 // ID; 0 until assigned
	Phase        string // ready, computing, copying, ...
	Job          string // empty: none
	Update       uint64 // completed updates of Job
	View         uint64
	Progress     uint64  // units of work completed since the process started
	Memory       uint64  // bytes, as last reported
	ShardSeconds float64 // to compute one shard, recent mean
	Skew         float64 // seconds per step that the other workers waited for this one, recent mean
	PerStep      float64 // seconds between two updates, recent mean
	GPU          *GPU    // nil without a GPU or driver statistics
	Disks        []DiskStats
}

// DiskStats is the space, in bytes, on the file system of a directory.
type DiskStats struct {
	Directory  string // the flag that names it, such as "runs"
	Free, Size uint64
}

// ReadDisks measures directories, given by their flags. One that does not exist yet counts as its parent.
func ReadDisks(paths map[string]string) (disks []DiskStats) {
	for flag, path := range paths {
		for !fspath.Exists(path) && path != filepath.Dir(path) {
			path = filepath.Dir(path)
		}
		if free, size, err := fspath.Space(path); err == nil {
			disks = append(disks, DiskStats{Directory: flag, Free: free, Size: size})
		}
	}
	return disks
}
