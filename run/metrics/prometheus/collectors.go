package prometheus

import (
	"time"

	client "github.com/prometheus/client_golang/prometheus"

	"mp/internal/jobstate"
	"mp/run/metrics"
)

// collector exports statistics that are read at each scrape.
type collector[S any] struct {
	read   func() S
	report func(sink, S) // declares all metrics, whatever the statistics are
}

// Describe implements prometheus.Collector.
func (c collector[S]) Describe(to chan<- *client.Desc) { c.report(sink{descriptions: to}, *new(S)) }

// Collect implements prometheus.Collector.
func (c collector[S]) Collect(to chan<- client.Metric) { c.report(sink{values: to}, c.read()) }

// sink receives either the descriptions of metrics or their values.
type sink struct {
	descriptions chan<- *client.Desc
	values       chan<- client.Metric
}

// constMetric is a metric of one scrape.
type constMetric struct {
	desc   *client.Desc
	kind   client.ValueType
	values chan<- client.Metric // may be nil
}

func (s sink) gauge(name, help string, labels ...string) constMetric {
	m := constMetric{desc: client.NewDesc(name, help, labels, nil), kind: client.GaugeValue, values: s.values}
	if s.descriptions != nil {
		s.descriptions <- m.desc
	}
	return m
}

func (s sink) counter(name, help string, labels ...string) constMetric {
	m := s.gauge(name, help, labels...)
	m.kind = client.CounterValue
	return m
}

func (m constMetric) set(value float64, labels ...string) {
	if m.values != nil {
		m.values <- client.MustNewConstMetric(m.desc, m.kind, value, labels...)
	}
}

func toNumber(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// reportCluster reports the metrics of a coordinator. The label "run" is a job's name, such as
// job-1.
//
// The label "cause" indicates why a worker was lost:
//   - vanished: its connection broke
//   - failed: it reported an error and disconnected
//   - silent: its heartbeats stopped
//   - stuck: it was alive, but blocked other workers for too long
//   - accused: other workers blamed it for repeated ring failures
//   - absent: it did not reconnect after a leader change
//
// The label "state" of mp_workers is one of:
//   - computing: in a view, with shards
//   - copying: in a view, and still copying the training state
//   - waiting: in no view
//   - away: disconnected from the leader
//   - quarantined: a device that is excluded after repeated failures
//   - set_aside: its disk fails
func reportCluster(s sink, stats metrics.ClusterStats) {
	s.gauge("mp_coordinator_leads", "1 if this coordinator is the raft leader.").set(toNumber(stats.IsLeader))
	s.gauge("mp_raft_term", "Current raft term.").set(float64(stats.Term))
	s.gauge("mp_raft_applied_entries", "Raft log entries that this coordinator has applied.").set(float64(stats.Applied))
	s.gauge("mp_raft_committed_entries", "Raft log entries that this coordinator knows to be committed.").set(float64(stats.Committed))
	s.counter("mp_leader_changes_total", "Leader changes seen by this coordinator.").set(float64(stats.LeaderChanges))
	s.gauge("mp_under_replicated_files", "Run files that this coordinator lacks, or that another has not received.").set(float64(stats.UnderReplicatedFiles))
	s.gauge("mp_lost_files", "Run files of which no intact replica or copy was found.").set(float64(stats.LostFiles))
	s.gauge("mp_failing_copies", "Runs whose last copy to --checkpoints failed.").set(float64(stats.FailingCopies))
	s.counter("mp_copy_failures_total", "Failed attempts to copy a run to --checkpoints.").set(float64(stats.CopyFailures))

	pendingDeliveries := s.gauge("mp_pending_deliveries",
		"Runs of which a target lacks a part, by target: checkpoints, mlflow, replicas.", "target")
	failingDeliveries := s.gauge("mp_failing_deliveries", "Runs whose last delivery by this leader failed, by target.", "target")
	for _, d := range stats.Deliveries {
		pendingDeliveries.set(float64(d.Pending), d.Target)
		failingDeliveries.set(float64(d.Failing), d.Target)
	}
	reportDisks(s, stats.Disks)

	failures := s.counter("mp_failures_total",
		"Workers lost while this coordinator was the leader, by cause: vanished, failed, silent, stuck, accused, absent.", "cause")
	for cause, n := range stats.Failures {
		failures.set(float64(n), cause)
	}
	workers := s.gauge("mp_workers", "Workers by state: computing, copying, waiting, away, set_aside; quarantined devices.", "state")
	for _, state := range metrics.WorkerStates() {
		workers.set(float64(stats.Workers[state]), state)
	}

	states := map[string]int{}
	for _, state := range jobstate.Stored() {
		states[state] = 0
	}
	update := s.gauge("mp_job_committed_updates", "Updates of a job that every worker has applied.", "run")
	updates := s.gauge("mp_job_updates", "Total updates of a job.", "run")
	epochs := s.gauge("mp_job_epochs_done", "Completed epochs of a job.", "run")
	lost := s.gauge("mp_lost_samples",
		"Training samples that committed updates skipped, according to the ledger. Should be 0.", "run")
	repeated := s.gauge("mp_repeated_samples",
		"Training samples that committed updates used twice in an epoch, according to the ledger. Should be 0.", "run")
	checkpointAge := s.gauge("mp_checkpoint_age_seconds", "Seconds since the latest complete checkpoint of an active job.", "run")
	for _, j := range stats.Jobs {
		states[j.State]++
		update.set(float64(j.Update), j.ID)
		updates.set(float64(j.Updates), j.ID)
		epochs.set(float64(j.Epochs), j.ID)
		lost.set(float64(j.Lost), j.ID)
		repeated.set(float64(j.Repeated), j.ID)
		if !j.Ended && !j.Saved.IsZero() { // Saved: the time of the latest checkpoint
			checkpointAge.set(max(time.Since(j.Saved).Seconds(), 0), j.ID)
		}
	}
	jobs := s.gauge("mp_jobs", "Jobs by state.", "state")
	for state, n := range states {
		jobs.set(float64(n), state)
	}
}

// reportWorker reports the metrics of a worker. Names with "own" are served by the worker
// itself; run.go has counterparts that are set from a run's events. "Beats" are completed units of
// work, and "arrival skew" is the time that other workers wait for this one.
//
// The label "phase" is one of loading (not ready for a view), ready (waiting for a view), forming
// (connecting the ring), copying (fetching the training state), computing, reducing (in the
// all-reduce), validating, saving (a checkpoint) and paused.
func reportWorker(s sink, stats metrics.WorkerStats) {
	s.gauge("mp_worker_joined", "1 if this worker is registered with a coordinator.").set(toNumber(stats.Joined))
	s.gauge("mp_worker_identity", "Worker ID assigned by the cluster; 0 if none yet.").set(float64(stats.Worker))
	s.gauge("mp_worker_phase", "1 for this worker's current phase.", "phase").set(1, stats.Phase)
	s.gauge("mp_worker_update", "Updates of the current job that this worker has completed.").set(float64(stats.Update))
	s.gauge("mp_worker_view", "Number of this worker's current view.").set(float64(stats.View))
	s.counter("mp_worker_beats_total", "Completed units of work: shards, attack steps, batches and all-reduce chunks.").set(float64(stats.Progress)) // the "beats"
	s.gauge("mp_worker_own_memory_bytes", "Memory of this worker: resident on a CPU, allocated on a GPU.").set(float64(stats.Memory))
	s.gauge("mp_worker_own_shard_seconds", "Seconds to compute one shard, recent mean.").set(stats.ShardSeconds)
	s.gauge("mp_worker_own_arrival_skew_seconds", "Seconds per step that other workers waited for this worker, recent mean.").set(stats.Skew)
	s.gauge("mp_worker_own_step_seconds", "Seconds between two updates, recent mean.").set(stats.PerStep)
	reportDisks(s, stats.Disks)

	gpuMemUsed := s.gauge("mp_worker_own_gpu_memory_used_bytes", "Memory used on the worker's GPU by all processes.")
	gpuMemTotal := s.gauge("mp_worker_own_gpu_memory_total_bytes", "Total memory of the worker's GPU.")
	gpuBusy := s.gauge("mp_worker_own_gpu_busy_ratio", "Utilization of the worker's GPU by all processes, from 0 to 1.")
	if g := stats.GPU; g != nil {
		gpuMemUsed.set(float64(g.UsedBytes))
		gpuMemTotal.set(float64(g.TotalBytes))
		if g.Busy != nil {
			gpuBusy.set(*g.Busy)
		}
	}
}

// reportDisks reports the disk space of a coordinator or a worker.
func reportDisks(s sink, disks []metrics.DiskStats) {
	free := s.gauge("mp_disk_free_bytes", "Space available for a directory: runs, data-dir, scratch or cache.", "directory")
	size := s.gauge("mp_disk_size_bytes", "Size of a directory's file system.", "directory")
	for _, d := range disks {
		free.set(float64(d.Free), d.Directory)
		size.set(float64(d.Size), d.Directory)
	}
}
