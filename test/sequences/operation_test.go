package sequences

import "time"

// sequence is a test case.
type sequence struct {
	gpu          bool // the workers use simulated GPUs
	coordinators int  // at the start of a sequence with storage faults or deliveries; 0 for the other kind, which has one
	copies       bool // the coordinators copy runs to a bucket
	tracking     bool // they log runs to MLflow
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
	resumeEpoch   action = "resume an epoch from the bucket"
	submitStages  action = "queue the first stage of a grid"
	finishStages  action = "train the grid's stage with from-epoch"
	tryBackup     action = "back up and restore elsewhere"
	addPictures   action = "add the pictures of a long run"

	// Only sequences of deliveries have these.
	startOutage     action = "start an outage"
	awaitDeliveries action = "wait for the deliveries"
	restartLeader   action = "restart the leader"
	attackJob       action = "attack"
	withdrawResult  action = "withdraw a result"
	archiveJobs     action = "archive the jobs"
	idle            action = "let time pass"
	slowDisks       action = "slow down disks"
	awaitNextSave   action = "wait for another checkpoint"
	preemptWorkers  action = "preempt all workers"

	// Only sequences of restores have these.
	endOutages     action = "end the outages"
	recoverCluster action = "lose the coordinator and restore it"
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
	onTracker
	onReplay // the processes of mp verify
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

	omitFinished bool // back up with --finished=false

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

	delay  time.Duration // of a slow disk, or the time to let pass
	notice time.Duration // within which preempted workers must exit; 0: -patience
}

// affectsDisk reports whether the operation makes the disk of its target slow or faulty.
func (op operation) affectsDisk() bool {
	switch op.action {
	case addMembers, startOutage:
		return op.fault.kind == diskFull
	case failDisk, slowDisks:
		return true
	}
	return op.action == preemptWorkers && op.delay > 0
}

// options determine the weights of a run, together with the device.
type options struct {
	dataset     string // one of datasets
	length      runLength
	adversarial bool
	earlyBest   bool // the first epoch stays the best
	keepsEpochs bool // it keeps the checkpoint of each, as the stage before a from-epoch does
	extensions  int  // how often the finished run was resumed for one more epoch

	advAhead   bool
	sumBits    int // 0: the default
	scaleBatch bool
}

var datasets = []string{"apples", "pears"}

// baseEpochs leaves time for a fault between a job's first checkpoint and its end.
const baseEpochs = 4

const stepsPerEpoch = 3

// runLength decides which checkpoints a run saves.
type runLength int

const (
	shortRun   runLength = iota // one after every epoch
	longRun                     // also one whenever the disk is idle
	endlessRun                  // its budget of bytes allows one after every other epoch; it must be cancelled
)

func (l runLength) epochs() int {
	return [...]int{shortRun: baseEpochs, longRun: 12, endlessRun: 100_000}[l]
}

func (o options) epochs() int { return o.length.epochs() + o.extensions }

func (o options) extended() options {
	o.extensions++
	return o
}
