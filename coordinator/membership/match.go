package membership

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"mp/internal/cudalibs"
)

// This file decides which workers suit a job: they must have its dataset and the same floating-point behaviour as its
// other workers.

// Binding holds the properties that determine a worker's floating-point results. All workers of a
// job must agree in them. An empty field is unknown and matches any value.
type Binding struct {
	Arithmetic string `json:"arithmetic,omitempty"`
	TestVector string `json:"testVector,omitempty"` // hash of the result of a fixed computation
	cudalibs.Versions
}

func (b Binding) matches(o Binding) bool {
	match := func(x, y string) bool { return x == y || x == "" || y == "" }
	return match(b.Arithmetic, o.Arithmetic) && match(b.TestVector, o.TestVector) && b.Versions.Matches(o.Versions)
}

// withDefaults returns b with its unknown fields filled in from o.
func (b Binding) withDefaults(o Binding) Binding {
	return Binding{
		Arithmetic: cmp.Or(b.Arithmetic, o.Arithmetic),
		TestVector: cmp.Or(b.TestVector, o.TestVector),
		Versions:   b.Versions.WithDefaults(o.Versions),
	}
}

// describe returns what a worker needs, such as "a CPU with AVX2 and libtorch 2.11.0".
func (b Binding) describe() string {
	device := cmp.Or(b.Arithmetic, "a GPU")
	if b.Libtorch == "" {
		return device
	}
	return device + " and libtorch " + b.Libtorch
}

// restrictTo returns the fields of b that bind j. A job that mixes GPU models is bound only to a version of libtorch.
func (b Binding) restrictTo(j *Job) Binding {
	if j.MixedDevices {
		return Binding{Versions: cudalibs.Versions{Libtorch: b.Libtorch}}
	}
	return b
}

// Capabilities holds the fields of a worker's first message, its Hello, that are not in the raft
// log. A worker repeats them to every leader.
type Capabilities struct {
	Prepares    bool     // it replies to a Need with Prepared
	Arithmetics []string // that it can restart with, newest first
	TestVector  string   // hash of the result of a fixed computation
	Libtorch    string   // its version

	JobKey          string // idempotency key of the only job that it trains; empty: any job
	ThenShare       bool   // after that job, it trains those without dedicated workers
	ExpectedWorkers int    // started together with it; 0: unknown
}

// Need is a job that a worker should prepare for, by getting its dataset.
type Need struct {
	Job     string
	Data    Dataset
	Binding Binding
	Attack  bool  // Job is an attack job that the worker is lent to
	Part    int64 // with Attack: the part to compute; 0: none; KeepPart: continue the current one
}

// Prepared is a worker's reply to a Need.
type Prepared struct {
	Job     string
	Data    Dataset
	Waiting string // why the worker is not ready, for display; empty: it is ready
	Delay   Delay
	Part    uint64 // of an attack job: the part that the worker has
}

// Delay is why a worker is not ready for a job.
type Delay int32

// The delays. A worker that is ready has none.
const (
	DatasetPending Delay = iota + 1 // it is getting the dataset
	DatasetFailed                   // it tried to get the dataset and failed
	Declined                        // for any other reason
)

// maxNeeds bounds the queued jobs that a worker prepares for, not counting those that cannot start.
const maxNeeds = 16

// SetCapabilities records a worker's capabilities. Call it after Connected.
func (l *Leader) SetCapabilities(worker uint64, o Capabilities) { l.peers[worker].capabilities = o }

// Assignments returns the jobs that a worker should prepare for and the arithmetic that it should switch
// to, if any, as of the last Decide.
func (l *Leader) Assignments(worker uint64) (needs []Need, switchTo string) {
	if p := l.peers[worker]; p != nil {
		return append(slices.Clip(p.needs), p.attackNeeds...), p.switchTo
	}
	return nil, ""
}

func (p *peer) binding() Binding {
	b := Binding{Arithmetic: p.worker.Hello.Arithmetic, TestVector: p.capabilities.TestVector, Versions: p.worker.Hello.Versions}
	b.Libtorch = p.capabilities.Libtorch
	return b
}

func (p *peer) isGPU() bool { return strings.HasPrefix(p.worker.Hello.Device, "cuda") }

// isAvailable reports whether the worker could be put in a view.
func (p *peer) isAvailable() bool {
	loaded := p.hasStatus && p.status.Phase != Loading
	departing := p.status.Leaving || p.switchTo != ""
	return p.connected && loaded && !departing && !p.isSetAside()
}

// requiredBinding returns the fields of its binding that a job must keep.
func (l *Leader) requiredBinding(j *Job) Binding {
	switch {
	case l.config.Embedded: // `mp train` resumes with the machine's own workers
		return Binding{}
	case versionsDiffer(l.config.Version, j.Version): // the next version may come with other libraries
		return Binding{Arithmetic: j.Binding.Arithmetic}
	}
	return j.Binding
}

// deviceFit returns a worker's fitness for a job with binding b, considering only its device. A job
// that mixes GPU models accepts any GPU.
func (p *peer) deviceFit(j *Job, b Binding) fitness {
	canMix := p.isGPU() && p.capabilities.Prepares
	switch {
	case j.MixedDevices && !canMix:
		return fitNone
	case b.matches(p.binding()):
		return fitReady
	case !b.Versions.Matches(p.binding().Versions): // a restart does not change them
		return fitNone
	case b.Arithmetic != p.worker.Hello.Arithmetic && slices.Contains(p.capabilities.Arithmetics, b.Arithmetic):
		return fitAfterRestart
	}
	return fitNone
}

// preparedFor returns the worker's reply to the job's Need, or nil.
func (p *peer) preparedFor(j *Job) *Prepared {
	if i := slices.IndexFunc(p.status.Prepared, func(x Prepared) bool { return x.Job == j.ID }); i >= 0 {
		return &p.status.Prepared[i]
	}
	return nil
}

// lostDataset reports whether the worker has neither the job's dataset nor its state, as after its copy was damaged.
func (p *peer) lostDataset(j *Job) bool {
	x := p.preparedFor(j)
	return x != nil && x.Waiting != "" && !p.hasState(j)
}

// describeMissingDataset names a worker that could continue the job if it had the dataset or a
// working disk, with the reason. text is empty if there is no such worker, and failed is true if its
// download failed.
func (jc *controller) describeMissingDataset(j *Job) (text string, failed bool) {
	for _, p := range jc.peerList {
		if p.connected && p.isSetAside() {
			text = p.describeSetAside()
		}
		if p.isAvailable() && p.lostDataset(j) {
			x := p.preparedFor(j)
			return p.worker.displayName() + ": " + x.Waiting, x.Delay == DatasetFailed
		}
	}
	return text, false
}

// datasetFor returns the dataset with which the worker would train a job, or nil if it has none.
func (p *peer) datasetFor(j *Job) *Dataset {
	d := &p.worker.Hello.Data
	if p.capabilities.Prepares {
		x := p.preparedFor(j)
		if x == nil || x.Waiting != "" {
			return nil
		}
		d = &x.Data
	}
	if d.TrainImages == 0 {
		return nil
	}
	return d
}

// dataFit returns a worker's fitness for a job, considering only the dataset. want is the job's
// dataset. A worker has the Reply timeout to reply to the job's need; after that it is unsuitable.
func (l *Leader) dataFit(now time.Duration, p *peer, j *Job, want *Dataset) fitness {
	switch d := p.datasetFor(j); {
	case d != nil && isSameDataset(want, d):
		return fitReady
	case !p.capabilities.Prepares || p.preparedFor(j) != nil:
		return fitNone
	case !slices.ContainsFunc(p.needs, func(n Need) bool { return n.Job == j.ID }):
		return fitEventually
	case now < p.needsAt+l.config.Timeouts.Reply:
		return fitPending
	}
	return fitNone
}

// isSameDataset reports whether a worker's dataset matches the job's. It is
// Dataset.describeDifference without the message, except that the worker must have the job's extra
// images.
func isSameDataset(want, got *Dataset) bool {
	count := func(x, y uint32) bool { return x == y || x == 0 || y == 0 }
	hash := func(x, y string) bool { return x == y || x == "" || y == "" }
	sameCounts := count(want.Classes, got.Classes) && count(want.TrainImages, got.TrainImages) && count(want.ValImages, got.ValImages)
	sameHashes := hash(want.TrainSHA256, got.TrainSHA256) && hash(want.ValSHA256, got.ValSHA256)
	hasExtra := want.ExtraSHA256 == "" || want.ExtraSHA256 == got.ExtraSHA256
	return sameCounts && sameHashes && hasExtra
}

// updateNeeds recomputes the jobs that each worker should prepare for.
func (l *Leader) updateNeeds(now time.Duration) {
	var needs []Need
	for _, p := range l.peerList {
		if !p.capabilities.Prepares {
			continue
		}
		needs = needs[:0]
		queued := 0
		for _, j := range l.jobs {
			b := l.requiredBinding(j)
			isBeyondLimit := j.State == JobQueued && queued >= maxNeeds
			if isBeyondLimit || !p.mayTrain(j) {
				continue
			}
			if p.deviceFit(j, b) == fitNone && p.status.Job != j.ID {
				continue
			}
			x := p.preparedFor(j)
			delayed := x != nil && x.Waiting != ""
			// An unschedulable job is one for which the cluster has too few suitable workers.
			if j.State == JobQueued && !l.unschedulable[j.ID] && !delayed {
				queued++
			}
			needs = append(needs, Need{Job: j.ID, Data: j.Data, Binding: b})
		}
		if !slices.Equal(needs, p.needs) {
			p.needs = slices.Clone(needs)
			p.needsAt = now
		}
	}
}

// request holds what the scheduler knows about a job beyond the input of allocate, which divides
// the workers among jobs.
type request struct {
	job      *Job
	data     Dataset
	bindings []Binding // the bindings that it could use, in the order of matchWorkers' choices
}

// matchWorkers returns one choice for each binding that a job could use, with every worker's
// fitness for it. r has those bindings and the job's dataset.
func (l *Leader) matchWorkers(now time.Duration, s *State, j *Job) (r request, choices []choice) {
	r = request{job: j, data: j.Data}
	jc := l.controllers[j.ID]
	fits := make([]fitness, len(l.peerList))
	wanted := l.findWantedDevice(j)
	for i, p := range l.peerList {
		if !p.isAvailable() || !p.mayTrain(j) || !wanted.accepts(p) {
			continue
		}
		fits[i] = l.dataFit(now, p, j, &r.data)
		if fits[i] == fitReady && !r.data.isIdentified() {
			r.data = *p.datasetFor(j)
		}
	}

	// Once the job could start, workers that are downloading its dataset count for its shards and its arithmetic.
	ready := slices.DeleteFunc(slices.Clone(fits), func(f fitness) bool { return f != fitReady })
	if len(ready) >= l.minWorkers(j) {
		for i, p := range l.peerList {
			if x := p.preparedFor(j); x != nil && p.isAvailable() && wanted.accepts(p) && x.Delay == DatasetPending {
				fits[i] = fitEventually
			}
		}
	}

	r.bindings = l.candidateBindings(j, fits)
	for _, b := range r.bindings {
		o := choice{fits: make([]fitness, len(fits))}
		for i, p := range l.peerList {
			if fits[i] == fitNone {
				continue
			}
			f := min(fits[i], p.deviceFit(j, b))
			if f == fitReady {
				onStandby := jc != nil && jc.isOnStandby(now, p)
				isReplaced := jc != nil && p == jc.dataWait.replaced
				if onStandby || isReplaced || s.quarantineCount(p.worker) > 0 {
					f = fitLastResort
				}
			}
			o.fits[i] = f
			if f != fitNone && p.isGPU() {
				o.gpu = true
			}
		}
		choices = append(choices, o)
	}
	return r, choices
}

// isIdentified reports whether d identifies a dataset.
func (d *Dataset) isIdentified() bool {
	return d.TrainImages != 0 && d.TrainSHA256 != "" && d.ValSHA256 != ""
}

// candidateBindings returns the bindings that a job can still choose among the workers with its
// dataset, newest instruction set first. There is at least one.
func (l *Leader) candidateBindings(j *Job, fits []fitness) []Binding {
	required := l.requiredBinding(j)
	if jc := l.controllers[j.ID]; jc != nil {
		if i := slices.IndexFunc(l.peerList, func(p *peer) bool { return p.ownedBy == jc }); i >= 0 {
			return []Binding{required.withDefaults(l.peerList[i].binding()).restrictTo(j)}
		}
	}

	usable := func(i int) bool { return fits[i] != fitNone }

	var bindings []Binding
	for i, p := range l.peerList {
		b := required.withDefaults(p.binding()).restrictTo(j)
		if usable(i) && required.matches(p.binding()) && !slices.Contains(bindings, b) {
			bindings = append(bindings, b)
		}
	}

	// Add the instruction sets that workers can restart with.
	homogeneous := len(bindings) == 1
	canSwitch := required.Arithmetic == "" && !j.MixedDevices
	generation := map[string]int{}
	for i, p := range l.peerList {
		for k, name := range p.capabilities.Arithmetics {
			generation[name] = max(generation[name], len(p.capabilities.Arithmetics)-k)
			// An older instruction set would gain no worker, but could win because a quarantined
			// worker that must restart counts as fitAfterRestart rather than fitLastResort.
			if homogeneous && k > 0 {
				continue
			}
			switched := Binding{Arithmetic: name, Versions: p.binding().Versions}
			isSame := func(b Binding) bool { return b.Arithmetic == name && b.Versions.Matches(switched.Versions) }
			if canSwitch && usable(i) && !slices.ContainsFunc(bindings, isSame) {
				bindings = append(bindings, switched)
			}
		}
	}

	if len(bindings) == 0 {
		return []Binding{required}
	}
	slices.SortStableFunc(bindings, func(x, y Binding) int { return generation[y.Arithmetic] - generation[x.Arithmetic] })
	return bindings
}

// otherDeviceRemedy is appended to the wait reason of a job for which no worker has the right
// device.
const otherDeviceRemedy = "; start such a worker, or continue as a new job with `mp jobs fetch` and `mp submit --resume`"

// explainMismatch explains why no worker suits a job with binding b, as a typed wait reason and a
// message.
func (l *Leader) explainMismatch(j *Job, b Binding) (WaitReason, string) {
	wanted := l.findWantedDevice(j)
	reason := wanted.describeWait()
	if len(l.peerList) > 0 && !slices.ContainsFunc(l.peerList, func(p *peer) bool { return p.mayTrain(j) }) {
		return WaitWorkers, "waiting for workers; those that are connected belong to other jobs (--job-key)"
	}
	for _, p := range l.peerList {
		x := p.preparedFor(j)
		h := &p.worker.Hello
		if p.connected && p.isSetAside() {
			reason = "waiting for workers that can train it; " + p.describeSetAside()
		}
		if !p.isAvailable() || !p.mayTrain(j) || !wanted.accepts(p) {
			continue
		}
		switch {
		case p.deviceFit(j, b) != fitNone && x != nil && x.Waiting != "":
			wait := WaitWorkers
			if x.Delay == DatasetFailed {
				wait = WaitDataset
			}
			return wait, "waiting for workers that can train it; " + p.worker.displayName() + ": " + x.Waiting
		case p.deviceFit(j, b) != fitNone:
			detail := cmp.Or(j.Data.describeDifference(h.Data), "it has not opened the dataset")
			return WaitWorkers, "waiting for workers that have the job's dataset; " + p.worker.displayName() + ": " + detail
		case j.MixedDevices && p.deviceFit(j, Binding{}) == fitNone:
			reason = "waiting for workers with a GPU (--mixed-devices)"
		default:
			reason = "waiting for workers with " + b.describe() + ", which the job is bound to; " + p.worker.displayName() + " has "
			if !j.MixedDevices && b.Arithmetic != h.Arithmetic {
				reason += h.Arithmetic
			} else {
				reason += cmp.Or(p.binding().Difference(b.Versions), "another result for the test vector")
			}
			reason += otherDeviceRemedy
		}
	}
	return WaitWorkers, reason
}
