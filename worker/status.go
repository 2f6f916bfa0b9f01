package worker

import (
	"mp/protocol/mppb"
	"mp/worker/train"
)

// setPhase reports this worker's current activity to the coordinator.
func (v *viewRun) setPhase(p mppb.Phase) {
	v.control.updateStatus(func(s *mppb.Status) { s.Phase = p })
}

// reportPosition reports this worker's committed position, speed and memory use to the coordinator.
// While the state is being downloaded, it reports only that the worker has not caught up.
func (v *viewRun) reportPosition() {
	r := v.replica
	m := v.meter
	pos := r.Stepper.CommittedPosition()
	caughtUp := v.transfer == nil
	ledger := statusLedger(r.State.History.Ledger, false)
	// Per step: how long the group waits for this worker, and the network delay from the previous
	// rank.
	skew := v.group.arrivalSkew.seconds
	delay := v.group.inboundDelay.seconds
	throughput := v.localThroughput()
	memory := uint64(r.MemoryInUse())
	stepTime := v.timer.status()
	v.control.updateStatus(func(s *mppb.Status) {
		s.CaughtUp = caughtUp
		if !caughtUp {
			return
		}
		s.Update = uint64(pos.Step)
		s.Validated = uint32(pos.Epoch)
		s.Ledger = ledger
		s.ShardSeconds = m.shard.seconds
		s.StepSeconds = m.step.seconds
		s.StepTime = stepTime
		s.ArrivalSkew = skew
		s.InboundDelay = delay
		s.ImagesPerSecond = throughput
		s.MemoryBytes = memory
	})
}

// localThroughput returns the images per second of this worker's own shards.
func (v *viewRun) localThroughput() float64 {
	if v.meter.step.seconds == 0 {
		return 0
	}
	fraction := float64(len(v.assignedShards())) / float64(v.totalShards())
	return fraction * float64(v.replica.Job.BatchSize(0)) / v.meter.step.seconds
}

// statusLedger converts a ledger for a status message to the coordinator. It returns the last two
// epochs, or with all set every epoch.
func statusLedger(ledger train.Ledger, all bool) []*mppb.LedgerEntry {
	if n := len(ledger); n > 0 && ledger[n-1].To == ledger[n-1].From { // The epoch's first batch is still being replayed.
		ledger = ledger[:n-1]
	}
	if !all && len(ledger) > 2 {
		ledger = ledger[len(ledger)-2:]
	}
	out := make([]*mppb.LedgerEntry, len(ledger))
	for i, e := range ledger {
		out[i] = &mppb.LedgerEntry{Epoch: uint32(e.Epoch), From: uint64(e.From), To: uint64(e.To), Images: e.Images, Hash: e.Hash}
	}
	return out
}
