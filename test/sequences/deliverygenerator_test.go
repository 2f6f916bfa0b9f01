package sequences

import (
	"math/rand/v2"
	"time"
)

// Limits of a sequence of deliveries.
const (
	minDeliveryOperations = 6
	maxDeliveryOperations = 11
	maxDeliveryJobs       = 2
)

// deliveryGenerator draws sequences in which runs change while their replicas, the bucket or MLflow are slow or unavailable.
type deliveryGenerator struct {
	*generator
	attacked []int // the job of each result that is not withdrawn
}

// drawDeliverySequence returns the sequence of a seed. Changing the choices changes every seed's sequence.
func drawDeliverySequence(seed uint64) sequence {
	const stream = 100 // not that of another generator
	g := &deliveryGenerator{generator: &generator{Rand: rand.New(rand.NewPCG(seed, stream))}}
	g.coordinators = pick(g, 1, 1, 3)
	g.copies = !g.oneIn(6)
	g.tracking = !g.copies || !g.oneIn(4)
	g.add(operation{action: addWorker})

	canAffordArchive := g.coordinators == 1 || g.oneIn(4) // replicating the fillers is slow
	length := minDeliveryOperations + g.IntN(maxDeliveryOperations-minDeliveryOperations+1)
	for len(g.operations) < length || g.submissions == 0 {
		hasJobs := len(g.jobs) > 0
		maySubmit := g.submissions < maxDeliveryJobs
		mayArchive := hasJobs && canAffordArchive && g.lacks(archiveJobs)
		g.drawChoice([]choice{
			{12, !hasJobs, g.train},
			{24, !hasJobs, inOrder(g.startOutage, g.train)},
			{6, maySubmit, inOrder(g.startOutage, g.train)},
			{8, maySubmit && g.lacks(slowDisks), inOrder(g.slowDisks, g.train)},
			{2, maySubmit && g.lacks(cancelJob), g.interruptLongRun},
			{10, hasJobs, g.attack},
			{12, hasJobs, inOrder(g.startOutage, g.attack)},
			{1, hasJobs && g.lacks(idle), inOrder(g.idle, g.attack)},
			{8, len(g.attacked) > 0, g.withdraw},
			{8, len(g.attacked) > 0, inOrder(g.startOutage, g.withdraw)},
			{5, mayArchive, g.archive},
			{5, mayArchive, inOrder(g.archive, g.restart)},
			{12, hasJobs, g.restart},
			{6, hasJobs, func() { g.add(operation{action: awaitDeliveries}) }},
		})
	}
	if g.copies && g.oneIn(2) {
		g.keepEpochsOnSlowStore()
	}
	g.add(operation{action: awaitDeliveries})
	return g.sequence
}

// keepEpochsOnSlowStore runs a job whose epochs are shorter than their uploads, and continues from one of them.
func (g *deliveryGenerator) keepEpochsOnSlowStore() {
	g.add(operation{action: slowDisks, target: onCopy, delay: pick(g, 20*time.Millisecond, 80*time.Millisecond)})
	g.submissions++
	j := plannedJob{number: g.submissions}
	g.add(operation{action: submitFlags, job: j.number, options: options{dataset: datasets[0], keepsEpochs: true}})
	if g.oneIn(3) {
		g.await(&j, awaitSave)
		g.restart()
	}
	g.await(&j, awaitEnd)
	g.add(operation{action: resumeEpoch, job: j.number, choice: 1 + g.IntN(baseEpochs-1)})
}

func inOrder(first, second func()) func() {
	return func() {
		first()
		second()
	}
}

func (g *deliveryGenerator) lacks(a action) bool { return countActions(g.operations, a) == 0 }

func (g *deliveryGenerator) submit(length runLength) plannedJob {
	g.submissions++
	g.add(operation{action: submitFlags, job: g.submissions, options: options{dataset: datasets[0], length: length}})
	return plannedJob{number: g.submissions}
}

// train runs a job to its end, sometimes under two leaders.
func (g *deliveryGenerator) train() {
	j := g.submit(pick(g, shortRun, shortRun, shortRun, shortRun, longRun))
	if g.oneIn(8) {
		g.await(&j, awaitSave)
		g.restart()
	}
	g.await(&j, awaitEnd)
	g.jobs = append(g.jobs, j)
}

// interruptLongRun gives a run a new worker, which skips other checkpoints than an undisturbed replay does.
func (g *deliveryGenerator) interruptLongRun() {
	j := g.submit(endlessRun)
	g.add(operation{action: awaitNextSave, job: j.number})
	g.add(operation{action: pick(g, killWorker, preemptWorkers), job: j.number})
	g.add(operation{action: awaitNextSave, job: j.number})
	g.controlJob(&j, cancelJob)
}

func (g *deliveryGenerator) slowDisks() {
	g.add(operation{action: slowDisks, target: pick(g, onWorker, onLeader, onReplay), delay: pick(g, 5*time.Millisecond, 30*time.Millisecond)})
}

func (g *deliveryGenerator) startOutage() {
	outage := func(where target, kinds ...faultKind) func() {
		return func() {
			g.add(operation{action: startOutage, target: where, fault: diskFault{kind: pick(g, kinds...)}})
		}
	}
	g.drawChoice([]choice{
		{3, g.copies, outage(onCopy, accessDenied, accessDenied, diskFull)},
		{2, g.tracking, outage(onTracker, accessDenied, unavailable, replyLost)},
		{4, g.coordinators > 1, outage(onFollower, unavailable, diskFull)},
	})
}

func (g *deliveryGenerator) attack() {
	job := pick(g, g.jobs...).number
	g.attacked = append(g.attacked, job)
	g.add(operation{action: attackJob, job: job})
}

func (g *deliveryGenerator) withdraw() {
	g.add(operation{action: withdrawResult, job: g.attacked[0]})
	g.attacked = g.attacked[1:]
}

// idle outlasts the minute for which coordinators expect more events of an ended job.
func (g *deliveryGenerator) idle() { g.add(operation{action: idle, delay: 65 * time.Second}) }

func (g *deliveryGenerator) archive() { g.add(operation{action: archiveJobs}) }

func (g *deliveryGenerator) restart() { g.add(operation{action: restartLeader, kill: !g.oneIn(3)}) }
