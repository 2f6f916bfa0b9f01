package sequences

import (
	"fmt"
	"math/rand/v2"
)

// Limits of a sequence with storage faults.
const (
	minStorageOperations = 7
	maxStorageOperations = 12
	maxSubmissions       = 3
)

// Patterns for operation.files. LATEST and BEST stand for the targets of a run's pointers.
const (
	latestFiles = `checkpoints/LATEST/.*`
	bestFiles   = `checkpoints/BEST/.*`
)

// storageGenerator draws sequences of storage faults and changes of members. Jobs take a fraction of a second, so
// it often draws a fault together with operations that meet it.
type storageGenerator struct {
	*generator
	members, spare int // coordinators
}

// drawStorageSequence returns the sequence of a seed. Changing the choices changes every seed's sequence.
func drawStorageSequence(seed uint64) sequence {
	g := &storageGenerator{generator: &generator{Rand: rand.New(rand.NewPCG(seed, 1))}}
	g.members, g.copies = pick(g, 1, 3), g.oneIn(2)
	g.coordinators, g.spare = g.members, maxNodes-g.members
	g.addWorker()
	for length := minStorageOperations + g.IntN(maxStorageOperations-minStorageOperations+1); len(g.operations) < length; {
		hasJobs, maySubmit := len(g.jobs) > 0, g.submissions < maxSubmissions
		g.drawChoice([]choice{
			{6, !hasJobs, g.submit},
			{3, maySubmit, g.submit},
			{12, maySubmit, func() { g.failDisk(); g.submit() }},
			{3, hasJobs && maySubmit, func() { g.fetch(); g.failDisk(); g.submit() }},
			{2, maySubmit, g.damageScratch},
			{4, hasJobs, g.failDisk},
			{1, hasJobs, func() { g.add(operation{action: repairDisks}) }},
			{22, hasJobs, g.damageRun},
			{2, hasJobs, g.corruptCache},
			{3, hasJobs && g.members > 1, g.damagePack},
			{4, hasJobs && g.members == 3, g.damageState},
			{6, hasJobs && g.members < 3 && g.members+g.spare >= 3, g.addMembers},
			{6, hasJobs && g.members > 1, g.removeMember},
			{4, hasJobs, func() { g.add(operation{action: restart, target: g.pickNode(), kill: g.oneIn(2)}) }},
			{4, hasJobs && g.copies, func() { g.await(g.anyJob(), awaitEnd); g.add(operation{action: shutDown}) }},
			{2, hasJobs && g.kills < maxKills, g.killWorker},
			{4, hasJobs, func() { g.await(g.anyJob(), awaitEnd) }},
			{4, hasJobs, g.fetch},
			{4, hasJobs, g.resumeLocally},
			{3, hasJobs && g.copies, g.resumeCopy},
			{3, hasJobs, g.backUp},
		})
	}
	return g.sequence
}

func (g *storageGenerator) anyJob() *plannedJob { return &g.jobs[g.IntN(len(g.jobs))] }

func (g *storageGenerator) pickNode() target { return pick(g, onLeader, onLeader, onFollower) }

func (g *storageGenerator) addWorker() {
	g.add(operation{action: addWorker, worker: len(g.workers)})
	g.workers = append(g.workers, "")
}

// addJob submits a new job or a fetched run. Its key makes the command safe to repeat.
func (g *storageGenerator) addJob() *plannedJob {
	g.submissions++
	op := operation{action: submitFlags, job: g.submissions, key: fmt.Sprint("key", g.submissions), sharing: pick(g, "", "--max-workers=1")}
	op.options = options{dataset: datasets[0], earlyBest: g.oneIn(2)}
	if len(g.dirs) > 0 && !g.oneIn(4) {
		op.action, op.dir = submitResume, pick(g, g.dirs...).name
	}
	g.add(op)
	g.jobs = append(g.jobs, plannedJob{number: op.job})
	return &g.jobs[len(g.jobs)-1]
}

// submit submits a job, and usually lets it finish or stops it after a checkpoint.
func (g *storageGenerator) submit() {
	switch j := g.addJob(); g.IntN(5) {
	case 0, 1:
		g.await(j, awaitEnd)
	case 2, 3:
		g.await(j, awaitSave)
		g.controlJob(j, pick(g, pauseJob, drainJob))
		g.add(operation{action: awaitPause, job: j.number})
		if g.members == 1 && g.oneIn(40) {
			g.add(operation{action: addPictures, job: j.number})
			g.spare = 0 // replicating them is slow
		}
	}
}

func (g *storageGenerator) drawFault(scopes ...string) diskFault {
	return diskFault{kind: pick(g, diskFull, writeFails, fsyncFails), scope: pick(g, scopes...), skip: pick(g, 0, 0, g.IntN(8), g.IntN(40)), count: pick(g, 0, 0, 1, 3)}
}

// drawCommandFault returns the fault of a command's own disk, which often has none.
func (g *storageGenerator) drawCommandFault() diskFault { return pick(g, diskFault{}, g.drawFault("")) }

func (g *storageGenerator) failDisk() {
	op := operation{action: failDisk, target: pick(g, onWorker, g.pickNode())}
	switch {
	case g.copies && g.oneIn(4):
		op.target, op.fault = onCopy, g.drawFault("", "best", "latest")
		op.fault.kind = diskFull
	case op.target == onWorker:
		if len(g.workers) < maxWorkers && g.oneIn(2) {
			g.addWorker()
		}
		op.worker, op.fault = g.IntN(len(g.workers)), g.drawFault("", "-scratch", "/.mp-uploads", "-cache")
	default:
		op.fault = g.drawFault("", "/runs", "/runs", "/coordinator", ".jsonl")
	}
	g.add(op)
}

func (g *storageGenerator) drawDamage(what action, patterns ...string) operation {
	return operation{action: what, files: pick(g, patterns...), choice: g.IntN(60), damage: pick(g, missing, truncated, altered), offset: g.Float64()}
}

// damageRun damages a job's file. The workers of a paused job often lose their state too, and need its checkpoint.
func (g *storageGenerator) damageRun() {
	j := g.anyJob()
	op := g.drawDamage(damageRun, latestFiles, latestFiles, latestFiles, bestFiles, `checkpoints/(latest|best)`, `\w+\.jsonl`, `job\.yaml|run\.json`, `\w[^.]*(\.\w[^/]*)?`)
	op.job, op.settled = j.number, j.stage == finished
	op.target = pick(g, onLeader, onFollower, onAllButOne, scattered, onCoordinators, onCoordinators, everywhere)
	if g.copies && g.oneIn(10) {
		op.target = onCopy
	}
	g.add(op)
	if j.paused && g.kills == 0 && !g.oneIn(3) {
		for slot := range g.workers {
			g.kills++
			g.add(operation{action: killWorker, worker: slot})
		}
	}
}

func (g *storageGenerator) damageScratch() {
	g.addJob()
	g.add(g.drawDamage(damageScratch, `.*\.(safetensors|json)`))
}

// damagePack damages a coordinator's replica of the dataset, which a new worker then needs.
func (g *storageGenerator) damagePack() {
	op := g.drawDamage(damagePack, `.*\.pack`)
	op.target = g.pickNode()
	g.add(op)
	g.add(operation{action: replaceWorker})
}

func (g *storageGenerator) damageState() {
	op := g.drawDamage(damageState, `raft/raft\.db`, `raft/.*`, `nats/.*`)
	op.target, op.kill = g.pickNode(), g.oneIn(2)
	g.add(op)
}

func (g *storageGenerator) addMembers() {
	g.members, g.spare = 3, g.spare-(3-g.members)
	g.add(operation{action: addMembers, target: onFollower, fault: pick(g, diskFault{}, diskFault{kind: diskFull, scope: "/runs"})})
	if g.oneIn(2) {
		g.removeMember()
	}
}

func (g *storageGenerator) removeMember() {
	g.members--
	g.add(operation{action: removeMember, target: g.pickNode()})
}

func (g *storageGenerator) fetch() {
	j := g.anyJob()
	g.add(operation{action: fetchToNewDir, job: j.number, dir: g.newDir(j.number, j.options, j.stage), fault: g.drawCommandFault()})
}

func (g *storageGenerator) resumeLocally() {
	g.fetch()
	g.add(operation{action: resumeLocally, dir: g.dirs[len(g.dirs)-1].name, fault: pick(g, diskFault{}, diskFault{}, g.drawFault("", "/workers/", "/.arriving"))})
}

func (g *storageGenerator) resumeCopy() {
	j := g.anyJob()
	g.await(j, awaitEnd)
	g.add(operation{action: resumeCopy, job: j.number})
}

func (g *storageGenerator) backUp() {
	g.add(operation{action: tryBackup, backup: fmt.Sprintf("%d.backup", len(g.operations)), fault: g.drawCommandFault()})
}
