package membership

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	"mp/internal/quantity"
	"mp/internal/sharding"
)

// This file resolves a job's automatic options: the number of shards, and options that depend on
// the devices. They affect the job's result, so they are resolved once, when it starts, and
// recorded in the raft log.

// UnresolvedJob is a starting job whose automatic options have to be chosen.
type UnresolvedJob struct {
	Spec        json.RawMessage // the job's options, a job.Spec
	AutoOptions []string        // names of those options in Spec
	AutoShards  bool            // the option "shards" is to be chosen too
	Planned     int             // the number of workers to choose it for, including expected ones
	Workers     []Hello         // descriptions of the workers that it can use
}

// hasAutoOptions reports whether the job has unresolved automatic options.
func (j *Job) hasAutoOptions() bool { return j.AutoShards || len(j.AutoOptions) > 0 }

// waitForMoreWorkers decides whether a job that could start with ready workers should wait for
// more. It waits until none has become ready for the Gather timeout or, if a number is expected,
// until that is reached, and at most for the Expect timeout. It returns the text of the wait
// reason, which ends with purpose, or "" if the job should start now.
func (l *Leader) waitForMoreWorkers(now time.Duration, j *Job, ready int, purpose string) string {
	if l.gatheringSince == 0 {
		l.gatheringSince = max(now, 1)
	}
	latest := l.gatheringSince + l.config.Timeouts.Expect
	due := min(l.lastReadyAt+l.config.Timeouts.Gather, latest)
	reason := "waiting briefly for more workers "
	if n := l.countExpectedWorkers(j); n > 0 {
		if ready >= n {
			return ""
		}
		due = latest
		reason = fmt.Sprintf("waiting for the %d expected workers (up to %s) ", n, quantity.FormatDuration(l.config.Timeouts.Expect))
	}
	if now >= due {
		return ""
	}
	l.scheduleWakeup(due)
	return reason + purpose
}

// buildStart returns the command that starts a job and fixes its binding. r has the job, its
// dataset and its possible bindings, g the workers and the binding that it was allocated, and o how
// well each worker suits that binding. The automatic options are resolved for all workers that the
// job could use, not only those in g.
func (l *Leader) buildStart(r request, o *choice, g grant) *Start {
	l.gatheringSince = 0
	j := r.job
	first := l.peerList[g.workers[0]]
	start := &Start{Job: j.ID, Data: r.data, Version: first.worker.Hello.Version, Binding: r.bindings[g.choice]}
	start.Data.LeftOut = max(r.data.LeftOut, first.datasetFor(j).LeftOut)
	if !j.hasAutoOptions() {
		return start
	}
	var suitable []Hello
	expected := l.countExpectedWorkers(j)
	for i, p := range l.peerList {
		h := p.worker.Hello
		if o.fits[i] != fitNone {
			// A worker that must restart with another instruction set may lose its processor's fast number formats.
			if p.deviceFit(j, start.Binding) == fitAfterRestart {
				h.Processor = start.Binding.Arithmetic
			}
			suitable = append(suitable, h)
		} else if p.mayTrain(j) && p.deviceFit(j, start.Binding) == fitNone { // it has arrived, but has another type of device
			expected--
		}
	}
	workers := min(max(len(suitable), expected), int(cmp.Or(j.MaxWorkers, maxWorkers)))
	if resolve := l.config.ResolveOptions; resolve != nil {
		start.Options, start.Resolution = resolve(UnresolvedJob{
			Spec: j.Spec, AutoOptions: j.AutoOptions, AutoShards: j.AutoShards, Planned: workers, Workers: suitable,
		})
	}
	if j.AutoShards {
		if json.Unmarshal(start.Options["shards"], &start.Shards) != nil {
			usable := min(workers, sharding.Max)
			start.Shards = uint32(sharding.ForCPUs(usable, int(j.Plan.Batch)))
		}
		text := fmt.Sprintf("%s for %s; %s", quantity.Count(int(start.Shards), "shard"), quantity.Count(workers, "worker"), start.Resolution)
		start.Resolution = strings.TrimSuffix(text, "; ")
	}
	return start
}

// resolveAutoOptions writes the values chosen in c into the job's specification.
func (j *Job) resolveAutoOptions(c *Start) error {
	resolved := map[string]json.RawMessage{}
	for _, name := range j.AutoOptions {
		if value, ok := c.Options[name]; ok {
			resolved[name] = value
		}
	}
	shards := j.Plan.Shards
	if j.AutoShards && c.Shards > 0 && c.Shards != shards {
		shards = c.Shards
		resolved["shards"] = fmt.Append(nil, shards)
	}
	if err := j.setOptions(resolved); err != nil {
		return err
	}
	j.Plan.Shards = shards
	j.AutoShards = false
	j.AutoOptions = nil
	return nil
}

// setOptions replaces options in the job's specification.
func (j *Job) setOptions(values map[string]json.RawMessage) error {
	if len(values) == 0 {
		return nil
	}
	spec := map[string]json.RawMessage{}
	if err := json.Unmarshal(j.Spec, &spec); err != nil {
		return fmt.Errorf("read the specification of %s: %w", j.ID, err)
	}
	maps.Copy(spec, values)
	text, err := json.Marshal(spec)
	if err != nil {
		return fmt.Errorf("write the specification of %s: %w", j.ID, err)
	}
	j.Spec = text
	return nil
}
