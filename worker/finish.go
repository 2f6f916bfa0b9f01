package worker

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/metrics/score"
	"mp/worker/train"
)

// Result summarizes a finished run.
type Result struct {
	Best            score.Score
	BestEpoch       int           // completed epochs at the best validation; 0 if there was none
	Epochs          int           // completed epochs
	Duration        time.Duration // in this process
	Checkpoint      string        // the best checkpoint
	SHA256          string        // of the final weights and running statistics, in hexadecimal
	OptimizerSHA256 string        // of the final optimizer state and EMA
	ImagesPerSecond float64       // training throughput in images per second
}

// finalDigests is the message that members exchange at the end of a run, to verify that their
// weights and optimizer states are identical.
type finalDigests struct{ Weights, Optimizer string }

// finishRun saves the final state, compares it between the members, and reports the result.
func (v *viewRun) finishRun(ctx context.Context) error {
	history := &v.replica.State.History
	epochs := v.position().Epoch
	best := history.Best
	v.setPhase(mppb.Phase_SAVING)
	if v.result != nil { // The job was not done after the previous view, so a file may have been lost.
		v.savedPos = train.NoPosition
		v.savedBestStep = 0
	}
	if v.isWriter {
		if err := v.saveDurably(ctx); err != nil {
			return err
		}
		if reason := v.spec().EarlyStopMessage(epochs, best.Epoch); reason != "" {
			v.emitMessage(metrics.Message{Topic: "early stop", Text: reason})
		}
	}
	snapshot, err := v.replica.Snapshot()
	if err != nil {
		return err
	}
	digests := finalDigests{checkpoint.Digest(snapshot.State.Model), checkpoint.Digest(snapshot.State.Optimizer)}
	if err := v.compareDigests(ctx, digests); err != nil {
		return err
	}
	v.result = &Result{
		Best: best.Score, BestEpoch: best.Epoch, Epochs: epochs, Checkpoint: bestName(*v.spec(), best.Step),
		SHA256: digests.Weights, OptimizerSHA256: digests.Optimizer, Duration: time.Since(v.meter.start), ImagesPerSecond: v.meter.meanThroughput(),
	}
	if best.Epoch == 0 { // The job resumed a finished checkpoint, and validated nothing.
		v.result.Checkpoint = checkpointName(*v.spec(), v.position(), false)
	}
	v.reportPosition()
	v.emitStateDigest(true)
	metrics.Tee{v.events}.Flush() // The metrics must be complete before the job is reported as finished.
	ledger := statusLedger(history.Ledger, true)
	v.control.updateStatus(func(s *mppb.Status) {
		s.Phase = mppb.Phase_READY
		s.Finished = true
		s.Ledger = ledger
		s.Outcome = &mppb.Outcome{
			BestTop1: best.Top1, BestTop5: best.Top5, BestEpoch: uint32(best.Epoch), Epochs: uint32(epochs),
			Checkpoint: v.result.Checkpoint, Sha256: digests.Weights, OptimizerSha256: digests.Optimizer,
		}
	})
	return nil
}

// compareDigests fails the job if any member's digests differ from this worker's. It is also a barrier: when it returns,
// the writer has saved the final checkpoint.
func (v *viewRun) compareDigests(ctx context.Context, own finalDigests) error {
	message, err := json.Marshal(own)
	if err != nil {
		return fmt.Errorf("encode the final hashes: %w", err)
	}
	messages, err := v.group.Exchange(ctx, message)
	if err != nil {
		return err
	}
	for rank, message := range messages {
		var other finalDigests
		if err := json.Unmarshal(message, &other); err != nil {
			return fmt.Errorf("decode the final hashes of rank %d: %w", rank, err)
		}
		if other != own {
			return fmt.Errorf("%s and %s ended with different weights (%s and %s): one has a hardware fault, or their processors round differently: %w",
				v.view.Members[rank].Name, v.self().Name, other.Weights, own.Weights, errJobFailed)
		}
	}
	return nil
}
