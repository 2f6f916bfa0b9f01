package membership

// Phase is a worker's current activity. The values are those of the wire protocol's mppb.Phase.
type Phase int32

// The phases.
const (
	Loading   Phase = iota // starting up; not ready for a view
	Ready                  // waiting for a view
	Forming                // connecting the ring
	Copying                // fetching the training state
	Computing              // computing its shards
	Reducing               // in the all-reduce
	Validating
	Saving
	Paused // on request, or because no coordinator is reachable
)

// Status is the content of a worker's heartbeat.
type Status struct {
	Job             string
	View            uint64
	Phase           Phase
	Update          uint64  // updates done
	Progress        uint64  // grows with any work, even within a step
	CaughtUp        bool    // it has a complete training state of Job
	ShardSeconds    float64 // recent mean time to compute one shard; 0: unknown
	StepSeconds     float64 // recent mean time between two updates
	ImagesPerSecond float64
	MemoryBytes     uint64
	Validated       uint32        // epochs completed, including validation
	Ledger          []LedgerEntry // retained until the worker's next Status
	Fault           *Fault        // of the current view; may be repeated
	Leaving         bool          // it requests to be drained
	Finished        bool          // the job's last epoch is done and saved
	Outcome         *Outcome      // with Finished: the final accuracy and checksums
	Failure         string        // why the job cannot continue
	DiskFault       string        // why it cannot use its scratch directory
	ArrivalSkew     float64       // seconds per step that the ring waits for it
	InboundDelay    float64       // extra network delay per step from the previous rank, in seconds
	StepTime        StepTime      // zero until a step of View is done
	Prepared        []Prepared    // for each of its needs: whether it has the dataset
	Replica         Replica       // in a job that mixes GPU models: its state at the newest checkpoint
}

// Replica identifies a worker's training state by its checksum after an update.
type Replica struct {
	Update uint64
	SHA256 string
}

// StepTime is the breakdown of a worker's mean step time, in seconds: loading data, computing,
// communicating, and waiting for slower members.
type StepTime struct{ Data, Compute, Communication, Stragglers float64 }

// Fault is a worker's report that its view has failed.
type Fault struct {
	View    uint64
	Suspect uint64 // the worker that it blames; 0: unknown
	Kind    string // the kind of ring error, such as "silence" for a timeout, or kindLocal
	Text    string
}

// kindMemory is the Fault.Kind of a worker that rebuilds its replica with less GPU memory.
const kindMemory = "memory"

// kindDisk is the Fault.Kind of a view that failed because a file could not be stored.
const kindDisk = "disk"

// kindLocal is the Fault.Kind with which a worker reports its own failure before it exits.
const kindLocal = "local"
