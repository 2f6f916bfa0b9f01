package sequences

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// fixedRestoreSeeds are the seeds of TestRestores that CI runs. Together they cover restoreSituations.
var fixedRestoreSeeds = []uint64{473, 2027010600007}

// restoreSituations have each lost a model or a result.
var restoreSituations = situationTable{
	"an old backup of a job that has since finished, restored during an outage": func(_ sequence, before, rest []operation) bool {
		since := sinceBackup(before, rest[0])
		wasQueued := countActions(before[:len(before)-len(since)], addWorker) == 0 // a pause may come too late
		return rest[0].loseRuns && wasQueued && len(sinceOutage(before, onCopy)) > 0
	},
	"a grid's later stage after the loss of the runs": func(_ sequence, before, rest []operation) bool {
		return rest[0].loseRuns && countActions(before, submitStages) > 0
	},
	"a result after the backup": func(_ sequence, before, rest []operation) bool {
		return rest[0].loseRuns && countActions(sinceBackup(before, rest[0]), attackJob) > 0
	},
	"a small backup of a job without its copy": func(_ sequence, before, rest []operation) bool {
		isRestored := startsWith(rest, backUp, recoverCluster) && rest[1].loseRuns
		return isRestored && rest[0].omitFinished && countActions(sinceOutage(before, onCopy), awaitEnd) > 0
	},
}

// sinceBackup returns the operations from the backup that op restores, if it is a restore.
func sinceBackup(operations []operation, op operation) []operation {
	i := slices.IndexFunc(operations, func(other operation) bool { return other.action == backUp && other.backup == op.backup })
	if op.action != recoverCluster || i < 0 {
		return nil
	}
	return operations[i:]
}

func restoreSituationsOf(seed uint64) map[string]bool {
	return restoreSituations.findIn(drawRestoreSequence(seed))
}

// restoreGenerator draws sequences in which a cluster with a bucket is backed up, continues, and is restored.
type restoreGenerator struct {
	*deliveryGenerator
	snapshots []snapshot // the backups that the cluster descends from, oldest first
}

// snapshot is a backup, with the jobs that it has.
type snapshot struct {
	file   string
	jobs   []plannedJob
	paused int // the number of the job that is paused in it, or 0
}

// drawRestoreSequence returns the sequence of a seed. Changing the choices changes every seed's sequence.
func drawRestoreSequence(seed uint64) sequence {
	const stream = 200 // not that of another generator
	const restores = 2
	g := &restoreGenerator{deliveryGenerator: &deliveryGenerator{generator: &generator{Rand: rand.New(rand.NewPCG(seed, stream))}}}
	g.coordinators = 1
	g.copies = true

	g.trainAfterBackup()
	for countActions(g.operations, recoverCluster) < restores {
		maySubmit := g.submissions < maxDeliveryJobs
		g.drawChoice([]choice{
			{2, maySubmit, g.trainAfterBackup},
			{4, maySubmit, g.backUpDuringOutage},
			{3, g.lacks(attackJob), g.attack},
			{3, len(g.attacked) > 0, g.withdraw},
			{2, len(g.snapshots) < 3, func() { g.backUp(0) }},
			{5, true, g.restoreOldBackup},
		})
	}
	if g.oneIn(2) {
		g.restoreBetweenStages()
	}
	return g.sequence
}

// restoreBetweenStages trains a grid's first stage on a slow store, and its second after a restore.
func (g *restoreGenerator) restoreBetweenStages() {
	g.add(operation{action: slowDisks, target: onCopy, delay: pick(g, 20*time.Millisecond, 80*time.Millisecond)})
	g.submissions++
	j := plannedJob{number: g.submissions}
	g.add(operation{action: submitStages, job: j.number, options: options{dataset: datasets[0]}, choice: 1 + g.IntN(baseEpochs-1)})
	g.jobs = append(g.jobs, j)

	isBackupEarly := g.oneIn(2)
	if isBackupEarly {
		g.backUp(0)
	}
	if g.oneIn(2) {
		g.add(operation{action: awaitSave, job: j.number})
		g.add(pick(g, operation{action: killWorker}, operation{action: restartLeader, kill: true}))
	}
	g.add(operation{action: awaitEnd, job: j.number})
	g.add(operation{action: awaitDeliveries})
	if !isBackupEarly {
		g.backUp(0)
	}
	g.restore(len(g.snapshots) - 1)
	g.add(operation{action: finishStages, job: j.number})
}

func (g *restoreGenerator) backUp(paused int) {
	file := fmt.Sprintf("%d.backup", len(g.operations))
	g.add(operation{action: backUp, backup: file, omitFinished: !g.oneIn(3)})
	g.snapshots = append(g.snapshots, snapshot{file: file, jobs: slices.Clone(g.jobs), paused: paused})
}

// trainAfterBackup finishes a job that the backup has in the queue, or at a checkpoint.
func (g *restoreGenerator) trainAfterBackup() {
	j := g.submit(shortRun)
	g.jobs = append(g.jobs, j)
	if g.lacks(addWorker) && g.oneIn(2) {
		g.backUp(0)
		g.add(operation{action: addWorker})
	} else {
		g.add(operation{action: addWorker})
		g.add(operation{action: awaitSave, job: j.number})
		g.add(operation{action: pick(g, pauseJob, drainJob), job: j.number})
		g.add(operation{action: awaitPause, job: j.number})
		g.backUp(j.number)
	}
	g.add(operation{action: awaitEnd, job: j.number})
}

// backUpDuringOutage restores a backup of a job that has finished without its copy.
func (g *restoreGenerator) backUpDuringOutage() {
	g.add(operation{action: awaitDeliveries})
	g.add(operation{action: startOutage, target: onCopy, fault: diskFault{kind: pick(g, accessDenied, unavailable)}})
	g.train()
	g.backUp(0)
	g.restore(len(g.snapshots) - 1)
}

func (g *restoreGenerator) restoreOldBackup() {
	g.add(operation{action: awaitDeliveries})
	if g.oneIn(2) {
		g.add(operation{action: startOutage, target: onCopy, fault: diskFault{kind: unavailable}})
	}
	g.restore(g.IntN(len(g.snapshots)))
}

// restore leaves the jobs time to train before an outage ends.
func (g *restoreGenerator) restore(i int) {
	s := g.snapshots[i]
	g.snapshots = g.snapshots[:i+1]
	g.jobs = slices.Clone(s.jobs)
	hasOutage := len(sinceOutage(g.operations, onCopy)) > 0

	g.add(operation{action: recoverCluster, backup: s.file, kill: true, loseRuns: !g.oneIn(5)})
	if s.paused != 0 {
		g.add(operation{action: resumeJob, job: s.paused})
	}
	if hasOutage {
		g.add(operation{action: idle, delay: 2 * time.Second})
		g.add(operation{action: endOutages})
	}
	for _, j := range g.jobs {
		g.add(operation{action: awaitEnd, job: j.number})
	}
	g.add(operation{action: awaitDeliveries})
}
