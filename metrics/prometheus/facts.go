package prometheus

import (
	"time"

	client "github.com/prometheus/client_golang/prometheus"

	"mp/metrics"
)

// fact is a number that is asked for at each scrape.
type fact struct {
	desc *client.Desc
	kind client.ValueType
}

func newFact(kind client.ValueType, name, help string, labels ...string) fact {
	return fact{client.NewDesc(name, help, labels, nil), kind}
}

func (f fact) is(v float64, labels ...string) client.Metric {
	return client.MustNewConstMetric(f.desc, f.kind, v, labels...)
}

// clusterFacts collects what a coordinator knows.
type clusterFacts struct{ ask func() metrics.ClusterFacts }

// clusterTable are the numbers of a coordinator.
type clusterTable struct {
	leads, term, applied, committed, changes, failures, workers, jobs fact
	update, updates, epochs, lost, repeated, age                      fact
}

func newClusterTable() clusterTable {
	gauge, counter := client.GaugeValue, client.CounterValue
	return clusterTable{
		leads:     newFact(gauge, "mp_coordinator_leads", "1 if this coordinator is the raft leader."),
		term:      newFact(gauge, "mp_raft_term", "Current raft term."),
		applied:   newFact(gauge, "mp_raft_applied_entries", "Raft log entries that this coordinator has applied."),
		committed: newFact(gauge, "mp_raft_committed_entries", "Raft log entries that this coordinator knows to be committed."),
		changes:   newFact(counter, "mp_leader_changes_total", "Leader changes seen by this coordinator."),
		failures:  newFact(counter, "mp_failures_total", "Workers lost while this coordinator was the leader, by cause: vanished, silent, stuck, accused, absent.", "cause"),
		workers:   newFact(gauge, "mp_workers", "Workers by state: computing, copying, waiting, away; quarantined devices.", "state"),
		jobs:      newFact(gauge, "mp_jobs", "Jobs by state.", "state"),
		update:    newFact(gauge, "mp_job_committed_updates", "Updates of a job that every worker has applied.", "run"),
		updates:   newFact(gauge, "mp_job_updates", "Total updates of a job.", "run"),
		epochs:    newFact(gauge, "mp_job_epochs_done", "Completed epochs of a job.", "run"),
		lost:      newFact(gauge, "mp_lost_samples", "Training samples that committed updates skipped, according to the ledger. Should be 0.", "run"),
		repeated:  newFact(gauge, "mp_repeated_samples", "Training samples that committed updates used twice in an epoch, according to the ledger. Should be 0.", "run"),
		age:       newFact(gauge, "mp_checkpoint_age_seconds", "Seconds since the latest complete checkpoint of an active job.", "run"),
	}
}

// Describe names the numbers.
func (c clusterFacts) Describe(to chan<- *client.Desc) {
	t := newClusterTable()
	for _, f := range []fact{t.leads, t.term, t.applied, t.committed, t.changes, t.failures, t.workers, t.jobs, t.update, t.updates, t.epochs, t.lost, t.repeated, t.age} {
		to <- f.desc
	}
}

// Collect asks.
func (c clusterFacts) Collect(to chan<- client.Metric) {
	t, now := newClusterTable(), c.ask()
	leads := 0.
	if now.Leads {
		leads = 1
	}
	to <- t.leads.is(leads)
	to <- t.term.is(float64(now.Term))
	to <- t.applied.is(float64(now.Applied))
	to <- t.committed.is(float64(now.Committed))
	to <- t.changes.is(float64(now.LeaderChanges))
	for cause, n := range now.Failures {
		to <- t.failures.is(float64(n), cause)
	}
	for _, state := range metrics.WorkerStates() {
		to <- t.workers.is(float64(now.Workers[state]), state)
	}
	states := map[string]int{"queued": 0, "running": 0, "paused": 0, "draining": 0, "done": 0, "failed": 0, "cancelled": 0}
	for _, j := range now.Jobs {
		states[j.State]++
		to <- t.update.is(float64(j.Update), j.ID)
		to <- t.updates.is(float64(j.Updates), j.ID)
		to <- t.epochs.is(float64(j.Epochs), j.ID)
		to <- t.lost.is(float64(j.Lost), j.ID)
		to <- t.repeated.is(float64(j.Repeated), j.ID)
		if !j.Ended && !j.Saved.IsZero() {
			to <- t.age.is(max(time.Since(j.Saved).Seconds(), 0), j.ID)
		}
	}
	for state, n := range states {
		to <- t.jobs.is(float64(n), state)
	}
}

// workerFacts collects what a worker knows of itself.
type workerFacts struct{ ask func() metrics.WorkerFacts }

// workerTable are the numbers of a worker.
type workerTable struct {
	joined, identity, phase, update, view, progress, memory, shard, skew, step fact
	busy, taken, whole                                                         fact
}

func newWorkerTable() workerTable {
	gauge, counter := client.GaugeValue, client.CounterValue
	return workerTable{
		joined:   newFact(gauge, "mp_worker_joined", "1 if this worker is registered with a coordinator."),
		identity: newFact(gauge, "mp_worker_identity", "Worker ID assigned by the cluster; 0 if none yet."),
		phase:    newFact(gauge, "mp_worker_phase", "1 for this worker's current phase.", "phase"),
		update:   newFact(gauge, "mp_worker_update", "Updates of the current job that this worker has completed."),
		view:     newFact(gauge, "mp_worker_view", "Number of this worker's current view."),
		progress: newFact(counter, "mp_worker_beats_total", "Completed units of work: shards, attack steps, batches and all-reduce chunks."),
		memory:   newFact(gauge, "mp_worker_own_memory_bytes", "Memory of this worker: resident on a CPU, allocated on a GPU."),
		shard:    newFact(gauge, "mp_worker_own_shard_seconds", "Seconds to compute one shard, recent mean."),
		skew:     newFact(gauge, "mp_worker_own_arrival_skew_seconds", "Seconds per step that other workers waited for this worker, recent mean."),
		step:     newFact(gauge, "mp_worker_own_step_seconds", "Seconds between two updates, recent mean."),
		busy:     newFact(gauge, "mp_worker_own_gpu_busy_ratio", "Utilization of the worker's GPU by all processes, from 0 to 1."),
		taken:    newFact(gauge, "mp_worker_own_gpu_memory_used_bytes", "Memory used on the worker's GPU by all processes."),
		whole:    newFact(gauge, "mp_worker_own_gpu_memory_total_bytes", "Total memory of the worker's GPU."),
	}
}

// Describe names the numbers.
func (c workerFacts) Describe(to chan<- *client.Desc) {
	t := newWorkerTable()
	for _, f := range []fact{t.joined, t.identity, t.phase, t.update, t.view, t.progress, t.memory, t.shard, t.skew, t.step, t.busy, t.taken, t.whole} {
		to <- f.desc
	}
}

// Collect asks.
func (c workerFacts) Collect(to chan<- client.Metric) {
	t, now := newWorkerTable(), c.ask()
	joined := 0.
	if now.Joined {
		joined = 1
	}
	to <- t.joined.is(joined)
	to <- t.identity.is(float64(now.Worker))
	to <- t.phase.is(1, now.Phase)
	to <- t.update.is(float64(now.Update))
	to <- t.view.is(float64(now.View))
	to <- t.progress.is(float64(now.Progress))
	to <- t.memory.is(float64(now.Memory))
	to <- t.shard.is(now.Shard)
	to <- t.skew.is(now.Skew)
	to <- t.step.is(now.PerStep)
	if g := now.GPU; g != nil {
		to <- t.taken.is(float64(g.UsedBytes))
		to <- t.whole.is(float64(g.TotalBytes))
		if g.Busy != nil {
			to <- t.busy.is(*g.Busy)
		}
	}
}
