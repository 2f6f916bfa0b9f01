package train

import "slices"

// Position identifies a point in a run. Positions are totally ordered: the last step of an epoch comes first, then the
// validation, then the replays of the next batch.
type Position struct {
	Step   int `json:"done"`      // completed batches; each has one update, or several in free adversarial training
	Epoch  int `json:"validated"` // completed epochs, including their validation
	Replay int `json:"replay"`    // completed updates on the current batch
}

// NoPosition stands for the absence of a position.
var NoPosition = Position{Step: -1, Epoch: -1}

// Before reports whether p precedes o.
func (p Position) Before(o Position) bool {
	return slices.Compare([]int{p.Step, p.Epoch, p.Replay}, []int{o.Step, o.Epoch, o.Replay}) < 0
}

// Updates returns the number of optimizer updates before p.
func (j *Job) Updates(p Position) int { return p.Step*j.Spec.Replays() + p.Replay }

// NextPosition returns the position one update after p.
func (j *Job) NextPosition(p Position) Position {
	p.Replay++
	if p.Replay >= j.Spec.Replays() {
		p.Step++
		p.Replay = 0
	}
	return p
}

// IsLastReplay reports whether the update at p is the last one on its batch.
func (j *Job) IsLastReplay(p Position) bool { return j.NextPosition(p).Replay == 0 }

// ProbeDue reports whether the next operation at p is the linear probe.
func (j *Job) ProbeDue(p Position) bool { return j.Spec.LinearProbe && p == Position{} }

// ValidationDue reports whether the next operation at p is the end of an epoch: a commit, which evaluates images only if
// Spec.ValidatesAfter.
func (j *Job) ValidationDue(p Position) bool { return p.Step == (p.Epoch+1)*j.StepsPerEpoch() }

// MayStopEarly reports whether early stopping is evaluated at p. The decision needs the state: see State.Finished.
func (j *Job) MayStopEarly(p Position) bool {
	return j.Spec.EarlyStop > 0 && p.Epoch > 0 && j.isEpochStart(p)
}

func (j *Job) isEpochStart(p Position) bool {
	return p.Replay == 0 && p.Step == p.Epoch*j.StepsPerEpoch()
}
