package sequences

import (
	"slices"
)

// fixedStorageSeeds are the seeds of TestStorageFaults that CI runs. Together they cover storageSituations.
var fixedStorageSeeds = []uint64{2738, 55745, 38699, 9916, 6138}

// situationTable has predicates by name. Each gets a sequence, split before one of its operations.
type situationTable map[string]func(s sequence, before, rest []operation) bool

// storageSituations have each lost results or stalled a cluster.
var storageSituations = situationTable{
	"a failed write of the only best checkpoint": func(_ sequence, before, rest []operation) bool {
		f := rest[0].fault
		failsOnce := f.scope == "/.mp-uploads" && f.skip == 0 && f.count == 1
		return failsOnce && countActions(before, addWorker) == len(before) && len(before) == 1 && startsWith(rest, failDisk, submitFlags, awaitEnd) && rest[1].options.earlyBest
	},
	"the removal of the coordinator with the only copy": func(s sequence, before, rest []operation) bool {
		hasOnlyCopy := s.coordinators == 1 && !s.copies && countActions(before, addMembers) == 0 && countActions(before, awaitEnd) > 0
		return hasOnlyCopy && startsWith(rest, addMembers, removeMember) && rest[0].fault.kind != "" && rest[1].target == onLeader
	},
	"another damaged file on each replica": func(s sequence, _, rest []operation) bool {
		op := rest[0]
		return s.coordinators == 3 && !s.copies && op.target == scattered && op.files == latestFiles && op.settled
	},
	"a lost checkpoint that a job needs": func(s sequence, _, rest []operation) bool {
		isLost := rest[0].target == everywhere || rest[0].target == onCoordinators && !s.copies
		return isLost && startsWith(rest, damageRun, killWorker) && rest[0].files == latestFiles && !rest[0].settled
	},
	"a resumed run and a worker with a full disk": func(_ sequence, before, rest []operation) bool {
		f := rest[0].fault
		isFull := (f.scope == "-scratch" || f.scope == "/.mp-uploads") && f.skip == 0 && f.count == 0 && rest[0].worker == 0
		return isFull && countActions(before, addWorker) == 2 && startsWith(rest, failDisk, submitResume) && rest[1].sharing != ""
	},
	"a shutdown while the copy fails": func(_ sequence, _, rest []operation) bool {
		isFailing := rest[0].target == onCopy && rest[0].fault.count == 0 && rest[0].fault.skip == 0
		return isFailing && startsWith(rest, failDisk, submitFlags, awaitEnd, awaitEnd, shutDown)
	},
	"a resumed run with an early best checkpoint": func(_ sequence, before, rest []operation) bool {
		isEarly := slices.ContainsFunc(before, func(op operation) bool { return op.options.earlyBest })
		return isEarly && rest[0].action == submitResume && rest[0].job == 2 && countActions(before, awaitEnd) > 0
	},
}

func startsWith(operations []operation, actions ...action) bool {
	return slices.EqualFunc(operations[:min(len(actions), len(operations))], actions, func(op operation, a action) bool { return op.action == a })
}

func countActions(operations []operation, a action) int {
	return len(slices.DeleteFunc(slices.Clone(operations), func(op operation) bool { return op.action != a }))
}

func storageSituationsOf(seed uint64) map[string]bool {
	return storageSituations.findIn(drawStorageSequence(seed))
}

func (table situationTable) findIn(s sequence) map[string]bool {
	found := map[string]bool{}
	for i := range s.operations {
		for name, matches := range table {
			if matches(s, s.operations[:i], s.operations[i:]) {
				found[name] = true
			}
		}
	}
	return found
}
