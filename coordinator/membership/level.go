package membership

// Level is the revision of the commands that this version proposes. A leader commits it (SetLevel) before any other
// command, so only Apply sees a lower State.Level, while it replays the log of an earlier release. A coordinator
// refuses a state with a higher one. Raise it whenever the effect of a command changes.
const Level = oneVersionLevel

// The levels from which Apply has a feature.
const (
	removeLevel     = 2  // the action Remove
	archiveLevel    = 4  // summaries of old jobs in State.Archive
	concurrentLevel = 5  // several jobs at once, each with its own dataset and Binding
	identityLevel   = 6  // a job's Identity, and the command Adopt
	typedLevel      = 7  // typed fields of jobs, views and events, in addition to their text
	reshardLevel    = 8  // changes to the number of shards
	libtorchLevel   = 10 // Binding.Libtorch
	deliveryLevel   = 11 // the same State.Deliveries on all coordinators, and the late results of archived jobs
	resultsLevel    = 12 // a new result enqueues its run for MLflow, and its event may name an archived job
	oneVersionLevel = 13 // only the leader checks a worker's version; the queue has maxUnfinishedJobs
)
