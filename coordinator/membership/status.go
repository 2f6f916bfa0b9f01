package membership

// Phase is what a worker is doing; see mppb.Phase. The numbers are those of the protocol.
type Phase int32

// The phases.
const (
	Loading Phase = iota
	Ready
	Forming
	Copying
	Computing
	Reducing
	Validating
	Saving
	Paused
)

// Status is a worker's word about itself; see mppb.Status.
type Status struct {
	Job             string
	View            uint64
	Phase           Phase
	Update          uint64
	Progress        uint64
	CaughtUp        bool
	ShardSeconds    float64
	StepSeconds     float64
	ImagesPerSecond float64
	MemoryBytes     uint64
	Validated       uint32
	Ledger          []LedgerEntry // kept until the worker's next Status
	Fault           *Fault        // of the current view; may be repeated
	Leaving         bool
	Finished        bool
	Outcome         *Outcome
	Failure         string
	ArrivalSkew     float64
	InboundDelay    float64
	StepTime        StepTime // zero until a step of View is done
	Prepared        []Prepared
	Replica         Replica
}

// Replica identifies a worker's training state; see mppb.Replica.
type Replica struct {
	Update uint64
	SHA256 string
}

// StepTime splits a worker's mean step, in seconds; see mppb.StepTime.
type StepTime struct{ Data, Compute, Communication, Stragglers float64 }

// Fault is a worker's report that its view has failed; see mppb.Fault.
type Fault struct {
	View    uint64
	Suspect uint64
	Kind    string
	Text    string
}

// kindLocal is a Fault's in which a worker names itself: it ends.
const kindLocal = "local"
