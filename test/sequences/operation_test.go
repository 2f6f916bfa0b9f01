package sequences

// sequence is a test case.
type sequence struct {
	gpu          bool // the workers use simulated GPUs
	coordinators int  // at the start of a sequence with storage faults; 0 for the other kind, which has one
	copies       bool // the coordinators copy runs to a bucket
	operations   []operation
}

// action is the kind of an operation.
type action string

const (
	submitFlags   action = "submit"
	submitJobFile action = "submit a job file"
	submitResume  action = "submit a run to resume"
	awaitSave     action = "wait for a checkpoint"
	awaitEnd      action = "wait for the end"
	pauseJob      action = "pause"
	drainJob      action = "drain"
	resumeJob     action = "resume"
	cancelJob     action = "cancel"
	removeJob     action = "remove"
	fetchJob      action = "fetch"
	trainLocally  action = "train locally"
	resumeLocally action = "resume locally"
	backUp        action = "back up"
	restore       action = "restore"
	wipe          action = "wipe the coordinator"
	restart       action = "restart the coordinator"
	addWorker     action = "add a worker"
	killWorker    action = "kill a worker"
	replaceWorker action = "replace a worker"
	corruptCache  action = "damage a cache"

	// Only sequences with storage faults have these.
	awaitPause    action = "wait for the pause"
	failDisk      action = "make a disk fail"
	repairDisks   action = "repair the disks"
	damageRun     action = "damage a run"
	damagePack    action = "damage an uploaded dataset"
	damageState   action = "damage a data directory"
	damageScratch action = "damage a scratch directory"
	addMembers    action = "add coordinators"
	removeMember  action = "remove a coordinator"
	shutDown      action = "restart all coordinators"
	fetchToNewDir action = "fetch into a new directory"
	resumeCopy    action = "resume from the bucket"
	tryBackup     action = "back up and restore elsewhere"
	addPictures   action = "add the pictures of a long run"
)

// target selects the processes or places of an operation.
type target int

const (
	onLeader target = iota
	onFollower
	onWorker
	onCopy
	onAllButOne // of the coordinators
	onCoordinators
	scattered // another file on each coordinator
	everywhere
)

// operation is a step of a sequence. It is skipped if its job, directory, backup or worker does not exist, so that any subsequence can run.
type operation struct {
	action action

	job     int     // number of the submission in the sequence, from 1; not the job's ID, which a wipe reuses
	options options // of a submission or local run
	key     string  // --key
	sharing string  // a scheduling flag of a submission
	dir     string  // a run directory of the user
	backup  string  // a backup's file

	kill     bool // stop the coordinator with SIGKILL instead of SIGTERM
	loseRuns bool // delete --runs with --data-dir

	worker int     // slot, from 0
	data   string  // a new worker's --data; empty: none
	offset float64 // of the corrupted byte, as a fraction of the file; negative: delete the file

	target  target
	fault   diskFault // of the target, or of the command
	damage  damageKind
	files   string // a regular expression for the files to damage
	choice  int    // selects one of them
	settled bool   // the job has finished
}

// options determine the weights of a run, together with the device.
type options struct {
	dataset     string // one of datasets
	adversarial bool
	earlyBest   bool // the first epoch stays the best
	extensions  int  // how often the finished run was resumed for one more epoch

	advAhead   bool
	sumBits    int // 0: the default
	scaleBatch bool
}

var datasets = []string{"apples", "pears"}

// baseEpochs leaves time for a fault between a job's first checkpoint and its end.
const baseEpochs = 4

const stepsPerEpoch = 3

func (o options) epochs() int { return baseEpochs + o.extensions }

func (o options) extended() options {
	o.extensions++
	return o
}
