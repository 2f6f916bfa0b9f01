package metrics

// Worker holds one worker's statistics, averaged over the steps since its previous report.
type Worker struct {
	Worker          uint64  `json:"worker"` // ID
	Name            string  `json:"name"`   // display name
	View            uint64  `json:"view"`
	Update          int     `json:"update"`
	Shards          []int   `json:"shards"`
	ShardSeconds    float64 `json:"shard_seconds"`     // to compute one shard
	ImagesPerSecond float64 `json:"images_per_second"` // of this worker alone
	MemoryBytes     int64   `json:"memory_bytes"`
	ArrivalSkew     float64 `json:"arrival_skew"`   // seconds that the ring waited for this worker in a step
	ReduceSeconds   float64 `json:"reduce_seconds"` // all-reduce time per step
	ReduceHidden    float64 `json:"reduce_hidden"`  // fraction of ReduceSeconds that overlapped with computation
	GPU             *GPU    `json:"gpu,omitempty"`  // nil without a GPU or driver statistics

	StepTime *StepTime `json:"step_time,omitempty"` // nil in runs of earlier versions

	Transient bool `json:"transient,omitempty"` // for live displays only, and never stored; see ReportSchedule
}

// StepTime splits a worker's mean step in the current view. The four components add up to Step.
type StepTime struct {
	Step          float64 `json:"step_seconds"`
	Data          float64 `json:"data_seconds"`          // waiting for the loader
	Compute       float64 `json:"compute_seconds"`       // forward and backward passes, attack and optimizer
	Communication float64 `json:"communication_seconds"` // all-reduce after the last worker has finished its gradients
	Stragglers    float64 `json:"straggler_seconds"`     // waiting for that worker
}

// Parts returns the four components by name.
func (t StepTime) Parts() map[string]float64 {
	return map[string]float64{"data": t.Data, "compute": t.Compute, "communication": t.Communication, "stragglers": t.Stragglers}
}

// GPU is the usage of a worker's GPU by all processes, as reported by the driver.
type GPU struct {
	Busy       *float64 `json:"busy,omitempty"` // utilization in the driver's last sample period, 0 to 1; nil if unavailable
	UsedBytes  int64    `json:"used_bytes"`
	TotalBytes int64    `json:"total_bytes"`
}

// View is a numbered list of workers. It is emitted when it replaces another, and once more, with RecoverSeconds, when its
// first update after a fault is committed.
type View struct {
	Number         uint64       `json:"number"`
	Members        []ViewMember `json:"members"` // in rank order; empty if idle; null if no longer known
	Reason         string       `json:"reason"`  // one line that names the first cause
	Advice         string       `json:"advice,omitempty"`
	Update         int          `json:"update"`                    // the last committed before the view; with RecoverSeconds, the view's first
	DetectSeconds  float64      `json:"detect_seconds,omitempty"`  // from the last heartbeat to detection; 0 without a fault
	RecoverSeconds float64      `json:"recover_seconds,omitempty"` // from detection to the next committed update; 0 until known
	Warning        bool         `json:"warning,omitempty"`         // a fault caused the view change
	// Why the view has no members: "workers" (too few suitable ones), "state" (a holder may
	// reconnect), "paused" (the job is paused) or "idle" (there is no job). Earlier versions omit
	// it.
	Waiting string `json:"waiting,omitempty"`
}

// ViewMember is a worker of a view.
type ViewMember struct {
	Worker uint64 `json:"worker"`
	Name   string `json:"name"`
	Shards []int  `json:"shards"`
}

// Fault is a failure or an impending one: a worker that is slow, stuck, quarantined or lost.
type Fault struct {
	Worker        uint64  `json:"worker,omitempty"` // 0 if not specific to a worker
	Text          string  `json:"text"`
	Advice        string  `json:"advice,omitempty"`
	View          uint64  `json:"view,omitempty"` // the resulting view, whose reason repeats Text; 0 if none
	DetectSeconds float64 `json:"detect_seconds,omitempty"`
}

// Leader records that a coordinator became the leader.
type Leader struct {
	ID       string  `json:"id"`
	Address  string  `json:"address"`
	Previous string  `json:"previous,omitempty"` // empty for the cluster's first leader
	Term     uint64  `json:"term"`
	Seconds  float64 `json:"seconds"` // time without a leader
}

// GoodputReport holds a run's goodput and fault statistics so far; the type Goodput computes them. Times are
// in seconds. Medians and 99th percentiles are 0 without measurements.
type GoodputReport struct {
	Fraction       float64 `json:"share"`           // UsefulSeconds / WallSeconds, 0 to 1
	CommittedSteps int     `json:"committed_steps"` // each update counts once
	StepSeconds    float64 `json:"step_seconds"`    // of an undisturbed step, median
	UsefulSeconds  float64 `json:"useful_seconds"`  // time that CommittedSteps would take undisturbed
	WallSeconds    float64 `json:"wall_seconds"`
	Faults         int     `json:"faults"`
	DetectMedian   float64 `json:"detect_median"`
	DetectP99      float64 `json:"detect_p99"`
	RecoverMedian  float64 `json:"recover_median"`
	RecoverP99     float64 `json:"recover_p99"`
}
