package sequences

import "slices"

// fixedDeliverySeeds are the seeds of TestDeliveries that CI runs. Together they cover deliverySituations.
var fixedDeliverySeeds = []uint64{2036, 19620, 203}

// deliverySituations have each lost a delivery, or failed the verification of an intact run.
var deliverySituations = situationTable{
	"a run that skips other checkpoints than its replay": func(_ sequence, _, rest []operation) bool {
		return startsWith(rest, awaitNextSave, killWorker)
	},
	"an epoch that is kept on a slow store": func(_ sequence, _, rest []operation) bool { return rest[0].action == resumeEpoch },
	"a late result for the bucket": func(s sequence, before, rest []operation) bool {
		return s.copies && rest[0].action == attackJob && isArchived(before, rest[0].job)
	},
	"a late result for a replica that fails": func(_ sequence, before, rest []operation) bool {
		return rest[0].action == attackJob && len(sinceOutage(before, onFollower)) > 0
	},
	"a withdrawal during an outage": func(_ sequence, before, rest []operation) bool {
		return rest[0].action == withdrawResult && len(sinceOutage(before, onCopy)) > 0
	},
	"a new leader and an archived job without its copy": func(_ sequence, before, rest []operation) bool {
		return startsWith(rest, archiveJobs, restartLeader) && rest[1].kill && countActions(sinceOutage(before, onCopy), submitFlags) > 0
	},
	"a new leader and a job that MLflow lacks": func(_ sequence, before, rest []operation) bool {
		return rest[0].action == restartLeader && countActions(sinceOutage(before, onTracker), awaitEnd) > 0
	},
}

// sinceOutage returns the operations from the start of a target's current outage, if it has one.
func sinceOutage(operations []operation, where target) (since []operation) {
	for i, op := range slices.Backward(operations) {
		if op.action == awaitDeliveries {
			break
		}
		if op.action == startOutage && op.target == where {
			since = operations[i:]
		}
	}
	return since
}

func isArchived(operations []operation, job int) bool {
	submission := slices.IndexFunc(operations, func(op operation) bool { return op.job == job })
	return countActions(operations[submission:], archiveJobs) > 0
}

func deliverySituationsOf(seed uint64) map[string]bool {
	return deliverySituations.findIn(drawDeliverySequence(seed))
}
