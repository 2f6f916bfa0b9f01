package sequences

import (
	"fmt"
	"math/rand/v2"
	"slices"
)

// Limits of a sequence.
const (
	minOperations = 8
	maxOperations = 18
	maxWorkers    = 2
	maxKills      = 2 // a job that loses its workers more often in one step may fail, as documented
)

// stage is a job's expected progress after the operations drawn so far.
type stage int

const (
	submitted stage = iota
	saved           // it has a checkpoint
	finished
	canceled
)

// plannedJob is a job as the generator expects it. The real one may be ahead, because jobs run
// during other operations.
type plannedJob struct {
	number  int
	options options
	key     string
	stage   stage
	paused  bool
}

type plannedBackup struct {
	file string
	jobs []plannedJob
}

type plannedDir struct {
	name    string
	job     int // 0: a local run
	options options
	stage   stage
}

// plan is the state that the generator expects between two operations.
type plan struct {
	jobs    []plannedJob // in the cluster
	backups []plannedBackup
	dirs    []plannedDir
	workers []string // the --data of each
}

func (p plan) clone() plan {
	return plan{slices.Clone(p.jobs), slices.Clone(p.backups), slices.Clone(p.dirs), slices.Clone(p.workers)}
}

// generator draws operations that are likely to apply and to interact with earlier ones. It does
// not observe the real cluster.
type generator struct {
	*rand.Rand
	sequence
	plan
	seed        uint64
	submissions int
	kills       int
}

// drawSequence returns the sequence of a seed, and the plan before each of its operations.
func drawSequence(seed uint64) (s sequence, plans []plan) {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), seed: seed}
	g.gpu = g.IntN(5) == 0
	g.addWorker()
	for length := minOperations + g.IntN(maxOperations-minOperations+1); len(g.operations) < length; {
		before := g.plan.clone()
		for g.drawOperation(); len(plans) < len(g.operations); {
			plans = append(plans, before)
		}
	}
	return g.sequence, plans
}

// drawOperation picks one of the applicable choices by weight. Changing their order or weights
// changes every seed's sequence.
func (g *generator) drawOperation() {
	active := func(j plannedJob) bool { return j.stage < finished }
	paused := func(j plannedJob) bool { return active(j) && j.paused }
	unpaused := func(j plannedJob) bool { return active(j) && !j.paused }
	ended := func(j plannedJob) bool { return !active(j) }
	hasCheckpoint := func(j plannedJob) bool { return j.stage == saved || j.stage == finished }
	anyJob := func(plannedJob) bool { return true }
	hasJobs := len(g.jobs) > 0

	g.drawChoice([]choice{
		{12, g.countJobs(active) == 0, func() { g.submit(submitFlags) }},
		{5, g.countJobs(active) < 3, func() { g.submit(submitFlags) }},
		{3, g.countJobs(active) < 3, func() { g.submit(submitJobFile) }},
		{6, g.countJobs(active) < 3 && len(g.dirs) > 0, func() { g.submit(submitResume) }},
		{5, g.countJobs(active) > 0, func() { g.await(g.pickJob(active), awaitSave) }},
		{7, g.countJobs(active) > 0, func() { g.await(g.pickJob(active), awaitEnd) }},
		{10, g.countJobs(unpaused) > 0, func() { g.pause(g.pickJob(unpaused)) }},
		{2, g.countJobs(paused) > 0, func() { g.controlJob(g.pickJob(paused), resumeJob) }},
		{2, g.countJobs(active) > 0, func() { g.controlJob(g.pickJob(active), cancelJob) }},
		{3, g.countJobs(ended) > 0, func() { g.remove(g.pickJob(ended)) }},
		{8, g.countJobs(hasCheckpoint) > 0, func() { g.fetch(g.pickJob(hasCheckpoint)) }},
		{1, hasJobs, func() { g.fetch(g.pickJob(anyJob)) }},
		{2, len(g.dirs) < 2, g.trainLocally},
		{2, len(g.dirs) > 0, g.resumeLocally},
		{2, hasJobs, g.backUp},
		{8, g.countJobs(paused) > 0 && len(g.backups) == 0, g.backUp},
		{7, len(g.backups) > 0, g.restore},
		{3, hasJobs, g.wipe},
		{3, hasJobs, func() { g.add(operation{action: restart, kill: g.oneIn(2)}) }},
		{2, len(g.workers) < maxWorkers, g.addWorker},
		{3, hasJobs && g.kills < maxKills, g.killWorker},
		{2, hasJobs, g.replaceWorker},
		{3, hasJobs, g.corruptCache},
	})
}

// choice is a way to continue a sequence.
type choice struct {
	weight  int
	applies bool
	draw    func()
}

func (g *generator) drawChoice(choices []choice) {
	var weighted []func()
	for _, c := range choices {
		if c.applies {
			weighted = append(weighted, slices.Repeat([]func(){c.draw}, c.weight)...)
		}
	}
	pick(g, weighted...)()
}

func pick[T any](g interface{ IntN(int) int }, from ...T) T { return from[g.IntN(len(from))] }

func (g *generator) oneIn(n int) bool { return g.IntN(n) == 0 }

func (g *generator) add(op operation) { g.operations = append(g.operations, op) }

func (g *generator) matchingJobs(match func(plannedJob) bool) (jobs []*plannedJob) {
	for i := range g.jobs {
		if match(g.jobs[i]) {
			jobs = append(jobs, &g.jobs[i])
		}
	}
	return jobs
}

func (g *generator) countJobs(match func(plannedJob) bool) int { return len(g.matchingJobs(match)) }

func (g *generator) pickJob(match func(plannedJob) bool) *plannedJob {
	return pick(g, g.matchingJobs(match)...)
}

func (g *generator) drawOptions() options {
	return g.addScalingOptions(options{dataset: pick(g, datasets...), adversarial: g.oneIn(4)})
}

// addScalingOptions draws from a separate stream for each dataset. It thus affects no operation, and equal options stay equal.
func (g *generator) addScalingOptions(o options) options {
	const firstStream = 2 // after those of the two kinds of sequences
	r := rand.New(rand.NewPCG(g.seed, uint64(firstStream+slices.Index(datasets, o.dataset))))
	o.advAhead = r.IntN(2) == 0 && o.adversarial
	o.sumBits = pick(r, 0, 0, 0, 0, 16, 8)
	o.scaleBatch = r.IntN(4) == 0
	return o
}

func (g *generator) submit(route action) {
	g.submissions++
	op := operation{action: route, job: g.submissions, options: g.drawOptions(), key: pick(g, "", "", "nightly", "nightly", "weekly")}
	op.sharing = pick(g, "", "", "", "", "--priority=1", "--max-workers=1")
	if route == submitResume {
		from := pick(g, g.dirs...)
		if op.dir, op.options = from.name, from.options; from.stage == finished {
			op.options = op.options.extended()
		}
	}
	hasKey := func(j plannedJob) bool { return op.key != "" && j.key == op.key }
	if g.countJobs(hasKey) == 0 {
		g.jobs = append(g.jobs, plannedJob{number: op.job, options: op.options, key: op.key})
	} else if g.oneIn(2) { // repeat the earlier command
		earlier := g.pickJob(hasKey).number
		op = g.operations[slices.IndexFunc(g.operations, func(o operation) bool { return o.job == earlier })]
		op.job = g.submissions
	}
	g.add(op)
}

func (g *generator) await(j *plannedJob, until action) {
	g.add(operation{action: until, job: j.number})
	if until == awaitEnd {
		j.stage, j.paused = finished, false
	} else if j.stage == submitted {
		j.stage, j.paused = saved, false
	}
}

// pause pauses or drains a job, usually after its first checkpoint.
func (g *generator) pause(j *plannedJob) {
	if j.stage == submitted && !g.oneIn(5) {
		g.await(j, awaitSave)
	}
	g.controlJob(j, pick(g, pauseJob, pauseJob, drainJob))
}

func (g *generator) controlJob(j *plannedJob, verb action) {
	g.add(operation{action: verb, job: j.number})
	if j.paused = verb == pauseJob || verb == drainJob; verb == cancelJob {
		j.stage = canceled
	}
}

func (g *generator) remove(j *plannedJob) {
	number := j.number
	g.add(operation{action: removeJob, job: number})
	g.jobs = slices.DeleteFunc(g.jobs, func(j plannedJob) bool { return j.number == number })
}

func (g *generator) newDir(job int, o options, s stage) string {
	name := fmt.Sprint("run", len(g.dirs)+1)
	g.dirs = append(g.dirs, plannedDir{name, job, o, s})
	return name
}

// fetch fetches into a new directory, or into one that contains this or another run.
func (g *generator) fetch(j *plannedJob) {
	if len(g.dirs) == 0 || g.oneIn(4) {
		g.add(operation{action: fetchJob, job: j.number, dir: g.newDir(j.number, j.options, j.stage)})
		return
	}
	d := &g.dirs[g.IntN(len(g.dirs))]
	if d.job == j.number && d.options == j.options {
		d.stage = max(d.stage, j.stage)
	}
	g.add(operation{action: fetchJob, job: j.number, dir: d.name})
}

func (g *generator) trainLocally() {
	o := g.drawOptions()
	g.add(operation{action: trainLocally, options: o, dir: g.newDir(0, o, finished)})
}

func (g *generator) resumeLocally() {
	d := &g.dirs[g.IntN(len(g.dirs))]
	if d.stage == finished {
		d.options = d.options.extended()
	}
	d.stage = finished
	g.add(operation{action: resumeLocally, dir: d.name})
}

func (g *generator) backUp() {
	file := fmt.Sprintf("%d.backup", len(g.backups)+1)
	g.backups = append(g.backups, plannedBackup{file, slices.Clone(g.jobs)})
	g.add(operation{action: backUp, backup: file})
}

func (g *generator) restore() {
	b := pick(g, g.backups...)
	g.jobs = slices.Clone(b.jobs)
	g.add(operation{action: restore, backup: b.file, kill: g.oneIn(2), loseRuns: g.oneIn(4)})
}

func (g *generator) wipe() {
	g.jobs = nil
	g.add(operation{action: wipe, kill: g.oneIn(2), loseRuns: g.oneIn(2)})
}

func (g *generator) drawWorkerData() string { return pick(g, "", "", datasets[0], datasets[1]) }

func (g *generator) addWorker() {
	g.workers = append(g.workers, g.drawWorkerData())
	last := len(g.workers) - 1
	g.add(operation{action: addWorker, worker: last, data: g.workers[last]})
}

func (g *generator) killWorker() {
	g.kills++
	g.add(operation{action: killWorker, worker: g.IntN(len(g.workers))})
}

func (g *generator) replaceWorker() {
	slot := g.IntN(len(g.workers))
	g.workers[slot] = g.drawWorkerData()
	g.add(operation{action: replaceWorker, worker: slot, data: g.workers[slot]})
}

func (g *generator) corruptCache() {
	g.add(operation{action: corruptCache, worker: g.IntN(len(g.workers)), offset: pick(g, -1, 0, g.Float64(), g.Float64())})
}
