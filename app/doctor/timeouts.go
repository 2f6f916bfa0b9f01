package doctor

import (
	"fmt"
	"time"

	"mp/coordinator/membership"
)

// listTimeouts returns one finding, a line of `mp doctor`, for each cluster timeout. All are
// derived from --fail-after, the heartbeat timeout. The last field of each row explains its name.
func (m Machine) listTimeouts() []Finding {
	t := membership.Timeouts(m.FailAfter)
	var all []Finding
	for _, row := range []struct {
		name  string
		value time.Duration
		what  string
	}{
		{"fail-after", t.FailAfter, "heartbeat timeout, after which a worker or peer counts as failed; a killed process is detected immediately"},
		{"heartbeat", t.Heartbeat, "maximum interval between a worker's heartbeats; with more than 300 workers, up to a third of fail-after"},
		{"election", t.Election, "time without a heartbeat from the leader before a leader election starts"},
		{"grace", t.Grace, "time for workers to reconnect after a leader change"},
		{"fault wait", t.FaultWait, "time to wait for a suspected worker before replacing a broken view"},
		{"settle", t.Settle, "how long a new job waits for more workers once it has enough"},
		{"gather", t.Gather, "how long after the last join a job waits for more workers, if they determine its shards, precision or threads"},
		{"expect", t.Expect, "maximum wait of such a job, including for the workers of mp coordinator --expect-workers"},
		{"reply", t.Reply, "time for a worker to report whether it has a job's dataset"},
		{"join every", t.JoinEvery, "minimum interval before a view change that only adds workers"},
		{"deal every", t.RebalanceEvery, "minimum interval before a view change that only rebalances shards"},
		{"state wait", t.StateWait, "time to wait for a worker with the training state before loading a checkpoint"},
		{"stuck after", t.StuckAfter, "time without progress, despite heartbeats, before a worker is reported; it is removed after twice as long"},
		{"pause after", t.PauseAfter, "how long workers continue without a coordinator before they pause"},
		{"window", t.Window, "window in which the faults of one worker are counted"},
		{"progress", t.Progress, "minimum interval between progress records"},
		{"drain", t.Drain, "how long a draining worker waits for others to take over its shards, or for progress in saving the job"},
	} {
		all = append(all, Finding{Name: row.name, Mark: MarkOK, Found: fmt.Sprintf("%-6s  %s", row.value, row.what)})
	}
	return all
}
