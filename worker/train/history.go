package train

import (
	"mp/data"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/metrics/score"
)

// History holds the metrics that are part of the training state. They decide the best checkpoint, early stopping and the
// response to catastrophic overfitting.
type History struct {
	Ledger      Ledger
	Best        Best
	LastVal     score.BatchMetrics // of the last validation
	LastHeldOut HeldOutMetrics     // of the last validation

	LastClassMetric float64 // of the last validation, in percent; 0 unless it selects the best checkpoint

	// KeepsClassNumbers is set in a run that an earlier release started without miniplaces.FolderNames.
	KeepsClassNumbers bool
}

// Best describes the best validation so far.
type Best struct {
	score.Score
	Epoch   int                 // completed epochs at that time; 0 if there is no best yet
	Step    int                 // completed steps at that time
	Weights []checkpoint.Tensor // the validated weights; nil if they are only in a checkpoint from before a resume
}

// Ledger has one entry per epoch, in order. It lets the coordinator verify that each image was used exactly once.
type Ledger []LedgerEntry

// LedgerEntry counts the samples of an epoch's completed steps. Checkpoints store it as JSON.
type LedgerEntry struct {
	Epoch    int // from 0
	From, To int // the range of steps [From, To); From is the epoch's first
	Images   uint64
	Hash     uint64 // sum of the samples' fingerprints: hashes of their draws, so the order does not matter

	Top1    uint64 `json:",omitempty"`        // correctly classified training images, under the training attack
	HeldOut uint64 `json:"Watched,omitempty"` // held-out images that were attacked after the epoch
	Clean   uint64 `json:",omitempty"`        // of those, correct without the attack
	Robust  uint64 `json:",omitempty"`        // of those, correct under the attack

	ValLoss float64 `json:",omitempty"` // mean validation loss, if it selects the best checkpoint

	// TiedSince is set if the epoch became the best by its loss alone. It is the number of epochs after which the run
	// reached this accuracy, from which early stopping counts.
	TiedSince int `json:",omitempty"`

	// Validation is the epoch's result, for a metrics.Recap. It is nil until the epoch is validated, and in checkpoints of
	// earlier releases. Snapshots share it.
	Validation *metrics.Validation `json:",omitempty"`

	Running RunningMetrics `json:",omitzero"` // set only in the last entry
}

// RunningMetrics are the training metrics for the log. They are part of the state, so that a worker that joins or resumes
// within an epoch reports the same means.
type RunningMetrics struct {
	Epoch  score.BatchMetrics // since the start of the epoch
	Report score.BatchMetrics // since the last logged step
}

// TrainingMetrics returns the current epoch's training metrics, up to the last update whose result
// the host has read.
func (l Ledger) TrainingMetrics() RunningMetrics {
	if len(l) == 0 {
		return RunningMetrics{}
	}
	return l[len(l)-1].Running
}

// current returns the last entry if it belongs to epoch, and otherwise nil.
func (l Ledger) current(epoch int) *LedgerEntry {
	if n := len(l); n > 0 && l[n-1].Epoch == epoch {
		return &l[n-1]
	}
	return nil
}

// addUpdate records the metrics of the update at p. All updates count toward the running metrics.
// In the entry's other counts a replayed batch counts once, with its last update.
func (l *Ledger) addUpdate(j *Job, p Position, t score.BatchMetrics) {
	epoch := p.Step / j.StepsPerEpoch()
	step := p.Step % j.StepsPerEpoch()
	if l.current(epoch) == nil {
		if n := len(*l); n > 0 {
			(*l)[n-1].Running = RunningMetrics{}
		}
		*l = append(*l, LedgerEntry{Epoch: epoch, From: p.Step, To: p.Step})
	}
	e := l.current(epoch)
	// A new logging interval begins.
	if p.Replay == 0 && step%j.Spec.PrintFreq == 0 {
		e.Running.Report = score.BatchMetrics{}
	}
	e.Running.Epoch.Add(t)
	e.Running.Report.Add(t)
	if j.IsLastReplay(p) {
		e.To++
		e.Images += t.Images
		e.Hash += t.Hash + j.hashDroppedDraws(p.Step)
		e.Top1 += t.Top1
	}
}

// hashDroppedDraws returns the hash of the draws that --drop-last skips after a step of the run. The ledger includes it, so
// that all complete epochs have the same hash, which the coordinator can check without knowing their order.
func (j *Job) hashDroppedDraws(step int) uint64 {
	if (step+1)%j.StepsPerEpoch() != 0 {
		return 0
	}
	return SumFingerprints(j.Sampler.DroppedDraws(step / j.StepsPerEpoch()))
}

// Validations returns the recorded results as events of a run with the given number of epochs.
func (l Ledger) Validations(epochs int) []metrics.Validation {
	var all []metrics.Validation
	for _, e := range l {
		if e.Validation != nil {
			v := *e.Validation
			v.Epochs = epochs
			all = append(all, v)
		}
	}
	return all
}

// SumFingerprints returns the sum of the hashes (fingerprints) of a data.Sampler's draws.
func SumFingerprints(draws []int32) uint64 {
	var sum uint64
	for _, draw := range draws {
		sum += data.Fingerprint(draw)
	}
	return sum
}
