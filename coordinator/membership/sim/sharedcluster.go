package sim

import (
	"fmt"
	"slices"

	"mp/coordinator/membership"
)

// This file simulates a shared cluster: heterogeneous workers, several datasets, and jobs with priorities and limits.

const (
	numDatasets  = 3           // number of datasets that workers can download
	unobtainable = numDatasets // index of a dataset that no worker can get
)

// hardware describes a simulated device and its worker.
type hardware struct {
	arithmetics    []string // best first
	gpu            bool
	missingDataset int  // a dataset that it cannot get
	passive        bool // it gets no Needs, like the workers of `mp bench`, and has only dataset 0
}

// hardwareOf returns a worker's hardware, which is the same for all workers unless the cluster is
// shared.
func (w *world) hardwareOf(wk *worker) hardware {
	if !w.sharedCluster {
		return hardware{arithmetics: []string{"avx2"}, passive: true}
	}
	avx512 := []string{"avx512", "avx2"}
	avx2 := []string{"avx2"}
	sm86 := []string{"sm86"}
	sm89 := []string{"sm89"}
	return [...]hardware{
		{arithmetics: avx512, missingDataset: unobtainable},
		{arithmetics: avx2, missingDataset: unobtainable},
		{arithmetics: sm86, missingDataset: unobtainable, gpu: true},
		{arithmetics: sm89, missingDataset: unobtainable, gpu: true},
		{arithmetics: avx512, missingDataset: 2},
		{arithmetics: avx2, missingDataset: unobtainable, passive: true},
		{arithmetics: sm86, missingDataset: 1, gpu: true},
		{arithmetics: avx512, missingDataset: unobtainable},
	}[wk.slot]
}

func (h hardware) canDownload(dataset int) bool {
	if dataset == 0 {
		return true
	}
	return !h.passive && dataset != h.missingDataset && dataset != unobtainable
}

// dataset returns the description of the simulated dataset with index i.
func (w *world) dataset(i int) membership.Dataset {
	return membership.Dataset{TrainSHA256: fmt.Sprint("t", i), ValSHA256: "v", TrainImages: uint32(w.images + 7*i), Classes: 10}
}

// submitJobs submits two plain jobs or, in a shared cluster, five varied ones and one that can
// never start.
func (w *world) submitJobs() {
	jobs := 2
	if w.sharedCluster {
		jobs = 6
	}
	for i := range jobs {
		s := &membership.Submit{Directory: fmt.Sprintf("run-%d", i+1), MinWorkers: uint32(1 + w.rng.intN(3)/2)}
		dataset := 0
		delay := int64(0)
		if w.sharedCluster {
			dataset = w.rng.intN(numDatasets)
			delay = w.rng.millisBetween(700, 1000) * int64(i)
			s.Priority = int32(w.rng.intN(i + 1)) // later jobs tend to preempt earlier ones
			s.MixedDevices = w.rng.chance(15)
			if i == jobs-1 {
				dataset = unobtainable
				s.Priority = int32(w.rng.intN(3))
			}
			s.Data = w.dataset(dataset)
			if len(w.workers) == 8 { // let all five run concurrently
				s.MinWorkers = 1
				s.MaxWorkers = 1 + uint32(w.rng.intN(4)/3)
				delay /= 4
			} else if w.rng.chance(50) {
				s.MaxWorkers = s.MinWorkers + uint32(w.rng.intN(2))
			}
		}

		run := newExpectedRun(w, s, dataset)
		if w.config.mutation == noPriority { // a deliberate bug that the checks must detect
			s.Priority = 0
		}
		s.Spec = fmt.Appendf(nil, `{"shards":%d,"batch-size":%d,"epochs":%d}`, run.shards, run.batch, run.epochs)
		w.jobs = append(w.jobs, run)
		p := &proposal{commands: []membership.Command{{Submit: s}}}
		w.registerProposal(p)
		w.schedule(delay, event{kind: eventClient, arg: p.number})
	}
}

// sendAssignments sends a worker its Needs and arithmetic, again after every status until the
// worker has them.
func (w *world) sendAssignments(s *session) {
	wk := w.workers[s.slot]
	if needs, to := w.leader.decider.Assignments(s.worker); !slices.Equal(needs, wk.needs) || to != "" {
		w.sendToWorker(s, message{assignments: true, needs: needs, switchTo: to})
	}
}

// handleAssignments starts the downloads for the worker's Needs, and drains the worker if it must
// restart with another arithmetic.
func (w *world) handleAssignments(wk *worker, m message) {
	lacksArithmetic := m.switchTo != "" && !slices.Contains(w.hardwareOf(wk).arithmetics, m.switchTo)
	if w.hardwareOf(wk).passive || lacksArithmetic {
		w.failf("worker %d got assignments that it does not support: %v %q", wk.id, m.needs, m.switchTo)
	}
	wk.needs = m.needs
	for _, n := range wk.needs {
		if d := w.expectedRunOf(n.Job).dataset; wk.downloadedAt[d] == 0 {
			wk.downloadedAt[d] = w.now + w.rng.millisBetween(1, 800)
		}
	}
	if m.switchTo != "" && !wk.leaving {
		wk.nextArithmetic = m.switchTo
		wk.leaving = true
		w.result.Switches++
	}
}

// hasData reports whether the worker has the dataset. All have dataset 0 from the start.
func (w *world) hasData(wk *worker, dataset int) bool {
	if dataset == 0 {
		return true
	}
	downloaded := wk.downloadedAt[dataset] != 0 && w.now >= wk.downloadedAt[dataset]
	return downloaded && w.hardwareOf(wk).canDownload(dataset)
}

// preparedReplies returns the worker's reply to each of its Needs: ready, or still downloading the
// dataset.
func (w *world) preparedReplies(wk *worker) (replies []membership.Prepared) {
	for _, n := range wk.needs {
		p := membership.Prepared{Job: n.Job, Waiting: "downloading the dataset", Delay: membership.DatasetPending}
		if w.hasData(wk, w.expectedRunOf(n.Job).dataset) {
			p = membership.Prepared{Job: n.Job, Data: n.Data}
		}
		replies = append(replies, p)
	}
	return replies
}

// checkWorkerSuitsJob verifies that a worker that enters a job's view has its dataset and a matching device.
func (w *world) checkWorkerSuitsJob(wk *worker, run *expectedRun) {
	if run.arithmetic == "" {
		run.arithmetic = wk.arithmetic
	}
	hasData := w.hasData(wk, run.dataset)
	deviceMatches := wk.arithmetic == run.arithmetic
	if run.MixedDevices {
		deviceMatches = w.hardwareOf(wk).gpu
	}
	if !hasData || !deviceMatches {
		w.failf("worker %d (%s, has the dataset: %t) trains %s, which started with %s",
			wk.id, wk.arithmetic, hasData, run.Directory, run.arithmetic)
	}
}

// isQuiet reports whether no worker is stopped, slow or stuck, sessions are not being broken
// periodically, and no fault was injected in the last six seconds.
func (w *world) isQuiet() bool {
	recentFault := w.lastFaultAt != 0 && w.now <= w.lastFaultAt+6000*ms
	return w.impaired == 0 && !w.isFlakyNow() && !recentFault
}

// checkJobSwitch verifies that no update is lost when a worker drops its training state for another job.
func (w *world) checkJobSwitch(wk *worker) {
	j := w.state.Job(wk.job)
	if j == nil || j.State.Ended() || !wk.hasState {
		return
	}
	w.result.Moves++
	checkpoint := j.LatestCheckpoint()
	isSaved := checkpoint != nil && checkpoint.Update >= wk.state.update
	if !w.isQuiet() || wk.state.update == 0 || isSaved {
		return
	}
	// Another member may be one update behind, and then repeats that step.
	hasCopy := slices.ContainsFunc(w.workers, func(o *worker) bool {
		isHolder := o.hasState && o.job == wk.job
		return o != wk && isHolder && o.state.update >= max(j.Update, wk.state.update-1)
	})
	if !hasCopy && wk.state.update >= j.Update {
		w.failf("worker %d leaves %s with update %d, which no other worker has", wk.id, wk.job, wk.state.update)
	}
}

// checkStarvation verifies that no job waits while enough suitable workers are idle or train jobs of lower priority.
func (w *world) checkStarvation() {
	settled := w.sharedCluster && w.isSettled()
	earlierWaits := map[int32]bool{} // by priority
	for _, j := range w.state.Jobs {
		run := w.expectedRunOf(j.ID)
		v := w.state.ViewOf(j.ID)
		hasNoMembers := v == nil || len(v.Members) == 0
		isIdle := j.State == membership.JobRunning && hasNoMembers
		waits := j.State == membership.JobQueued || isIdle
		if waits && w.state.Waiting(j) == "" {
			w.failf("%s waits without a reason", j.ID)
		}
		isNext := waits && !earlierWaits[run.Priority]
		if settled && isNext && w.couldGetWorkers(j) {
			run.starved++
		} else {
			run.starved = 0
		}
		if run.starved > 2 {
			w.failf("%s could have had workers for %d s: %s", j.ID, run.starved-1, w.state.Waiting(j))
		}
		if waits && run.dataset != unobtainable {
			earlierWaits[run.Priority] = true
		}
	}
}

// isSettled reports whether the scheduler has no reason to wait: there are no recent faults, no
// worker is joining or leaving, and no job is waiting for more workers to join.
func (w *world) isSettled() bool {
	if !w.isQuiet() || w.now <= w.lastJoin+1000*ms {
		return false
	}
	inTransition := func(wk *worker) bool { return !w.hasSession(wk) || wk.leaving }
	gathering := func(j *membership.Job) bool { return j.Wait == membership.WaitGathering }
	return !slices.ContainsFunc(w.workers, inTransition) && !slices.ContainsFunc(w.state.Jobs, gathering)
}

// couldGetWorkers reports whether the job's minimum number of workers with one arithmetic are idle or could be preempted.
func (w *world) couldGetWorkers(j *membership.Job) bool {
	run := w.expectedRunOf(j.ID)
	available := map[string]int{} // by arithmetic
	for _, wk := range w.workers {
		if !w.hasSession(wk) || w.isUnavailableTo(wk, j) || !w.hasData(wk, run.dataset) {
			continue
		}
		for _, a := range w.hardwareOf(wk).arithmetics {
			matchesBinding := j.Binding.Arithmetic == "" || a == j.Binding.Arithmetic
			if run.MixedDevices && w.hardwareOf(wk).gpu {
				available[""]++
			} else if !run.MixedDevices && matchesBinding {
				available[a]++
			}
		}
	}
	for _, n := range available {
		if n >= int(run.MinWorkers) {
			return true
		}
	}
	return false
}

// isUnavailableTo reports whether the worker is in the view, or has the state, of a job that j may not preempt.
func (w *world) isUnavailableTo(wk *worker, j *membership.Job) bool {
	priority := w.expectedRunOf(j.ID).Priority
	if v := w.state.ViewWith(wk.id); v != nil {
		return w.expectedRunOf(v.Job).Priority >= priority
	}
	other := w.state.Job(wk.job)
	if other == nil || other == j || other.State.Ended() {
		return false
	}
	return wk.hasState && wk.expected.Priority >= priority
}
