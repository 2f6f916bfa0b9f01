package membership

import (
	"cmp"
	"slices"

	"mp/internal/rundir"
)

// Target is a place to which runs are delivered.
type Target string

// The targets.
const (
	TargetCheckpoints Target = "checkpoints" // the copy in --checkpoints
	TargetMLflow      Target = "mlflow"
	TargetReplicas    Target = "replicas" // the other coordinators
)

// ListTargets returns all targets.
func ListTargets() []Target { return []Target{TargetCheckpoints, TargetMLflow, TargetReplicas} }

// Delivery records that a target lacks a part of a job's run. An unfinished job, which is delivered continuously,
// has one only while that fails.
type Delivery struct {
	Job     uint64 `json:"job"` // its number
	Target  Target `json:"target"`
	Changed uint64 `json:"changed,omitempty"` // raft index of the run's last change
	Since   int64  `json:"since"`             // Unix nanoseconds
	Failure string `json:"failure,omitempty"` // of a recent attempt
}

// JobID returns the ID of the delivery's job.
func (d Delivery) JobID() string { return formatJobID(d.Job) }

// SetTarget records the leader's destination for a target. A new destination lacks all ended jobs that are not archived.
type SetTarget struct {
	Target      Target `json:"target"`
	Destination string `json:"destination,omitempty"` // empty: none; its pending deliveries are kept
}

// Deliver records the outcome of an attempt to deliver a run.
type Deliver struct {
	Job     string `json:"job"`
	Target  Target `json:"target"`
	Index   uint64 `json:"index"`             // State.Index when the attempt started
	Failure string `json:"failure,omitempty"` // empty: it succeeded
}

// findDelivery returns the index of a delivery in Deliveries, or its insertion point, and whether it is present.
func (s *State) findDelivery(job uint64, target Target) (int, bool) {
	return slices.BinarySearchFunc(s.Deliveries, job, func(d Delivery, job uint64) int {
		return cmp.Or(cmp.Compare(d.Job, job), cmp.Compare(d.Target, target))
	})
}

// DeliveriesOf returns a copy of a job's pending deliveries.
func (s *State) DeliveriesOf(job string) (pending []Delivery) {
	for _, target := range ListTargets() {
		i, ok := s.findDelivery(jobNumber(job), target)
		if !ok {
			continue
		}
		d := s.Deliveries[i]
		if s.Destinations[target] == "" && target != TargetReplicas {
			d.Failure = "the leader was started without --" + string(target)
		}
		pending = append(pending, d)
	}
	return pending
}

// HasDestination reports whether SetTarget has recorded this destination.
func (s *State) HasDestination(target Target, destination string) bool {
	return s.Destinations[target] == truncate(destination, maxText)
}

// HasTrained reports whether j is a training job that has started, and so may have something to deliver.
func (j *Job) HasTrained() bool { return j.Attack == nil && j.Started != 0 }

// ensureDelivery returns a pending delivery, which it adds if needed.
func (a *applier) ensureDelivery(job string, target Target) *Delivery {
	i, ok := a.findDelivery(jobNumber(job), target)
	if !ok {
		a.Deliveries = slices.Insert(a.Deliveries, i, Delivery{Job: jobNumber(job), Target: target, Since: a.time})
	}
	return &a.Deliveries[i]
}

// enqueue records that those of the targets that have a destination lack the current version of a job's run.
func (a *applier) enqueue(job string, targets ...Target) {
	for _, target := range targets {
		if a.Destinations[target] != "" {
			a.ensureDelivery(job, target).Changed = a.Index
		}
	}
}

// enqueueIfEnded is enqueue for a job that may be unfinished, or have no run.
func (a *applier) enqueueIfEnded(j *Job, targets ...Target) {
	if j.State.Ended() && j.HasTrained() {
		a.enqueue(j.ID, targets...)
	}
}

// listTargetsOfFile returns the targets that need a file of a run.
func (s *State) listTargetsOfFile(path string) []Target {
	switch rundir.KindOf(path) {
	case rundir.Other:
		return []Target{TargetReplicas}
	case rundir.Log:
		return ListTargets()
	case rundir.ResultRecord:
		if s.Level >= resultsLevel {
			return ListTargets()
		}
	}
	return []Target{TargetCheckpoints, TargetReplicas}
}

func (a *applier) dropDeliveries(job string) {
	number := jobNumber(job)
	a.Deliveries = slices.DeleteFunc(a.Deliveries, func(d Delivery) bool { return d.Job == number })
}

func (a *applier) applySetTarget(c *SetTarget) Result {
	if !slices.Contains(ListTargets(), c.Target) {
		return failf("destination of %q: %w", truncate(string(c.Target), maxName), ErrCommand)
	}
	if a.HasDestination(c.Target, c.Destination) {
		return Result{}
	}

	if a.Destinations == nil {
		a.Destinations = map[Target]string{}
	}
	a.Destinations[c.Target] = truncate(c.Destination, maxText)
	for _, j := range a.Jobs {
		a.enqueueIfEnded(j, c.Target)
	}
	return Result{}
}

func (a *applier) applyDeliver(c *Deliver) Result {
	if !slices.Contains(ListTargets(), c.Target) {
		return failf("delivery to %q: %w", truncate(string(c.Target), maxName), ErrCommand)
	}
	if a.Job(c.Job) == nil && a.findArchived(c.Job) == nil {
		return failf("delivery of job %q: %w", truncate(c.Job, maxName), ErrUnknown)
	}

	d := a.ensureDelivery(c.Job, c.Target)
	d.Failure = truncate(c.Failure, maxText/2)
	changedMeanwhile := d.Changed > c.Index
	if c.Failure == "" && !changedMeanwhile {
		i, _ := a.findDelivery(d.Job, d.Target)
		a.Deliveries = slices.Delete(a.Deliveries, i, i+1)
	}
	return Result{}
}
