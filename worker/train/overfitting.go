package train

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"mp/ops"
	"mp/run/job"
)

// A collapse is catastrophic overfitting (Wong et al., 2020, section 5): the robust accuracy drops, while the
// accuracy under the weaker training attack does not.

// fraction returns part/total, or 0 if both are 0.
func fraction(part, total uint64) float64 { return float64(part) / math.Max(float64(total), 1) }

// TrainAccuracy returns the accuracy under the training attack, from 0 to 1.
func (e LedgerEntry) TrainAccuracy() float64 { return fraction(e.Top1, e.Images) }

// CleanAccuracy returns the accuracy on the held-out images without an attack, from 0 to 1.
func (e LedgerEntry) CleanAccuracy() float64 { return fraction(e.Clean, e.HeldOut) }

// RobustAccuracy returns the accuracy on the attacked held-out images, from 0 to 1.
func (e LedgerEntry) RobustAccuracy() float64 { return fraction(e.Robust, e.HeldOut) }

// Collapsed reports whether the last epoch collapsed, compared with the most robust earlier epoch.
func (l Ledger) Collapsed() bool {
	n := len(l)
	if n < 2 || l[n-1].HeldOut == 0 {
		return false
	}
	peak := slices.MaxFunc(l[:n-1], func(a, b LedgerEntry) int { return cmp.Compare(a.RobustAccuracy(), b.RobustAccuracy()) })
	return hasCollapsed(&peak, &l[n-1])
}

// hasCollapsed compares a validated epoch with the most robust one before it.
func hasCollapsed(peak, last *LedgerEntry) bool {
	p := peak.RobustAccuracy()
	q := last.RobustAccuracy()
	standardError := math.Sqrt(p * (1 - p) / math.Max(float64(peak.HeldOut), 1))
	halved := 2*q < p
	significant := p-q > 3*standardError
	return halved && significant && last.TrainAccuracy() >= peak.TrainAccuracy()
}

// EverCollapsed reports whether any epoch collapsed. It runs in every step, so it makes a single pass.
func (l Ledger) EverCollapsed() bool {
	peak := 0
	for n := 1; n < len(l); n++ {
		if l[n].HeldOut > 0 && hasCollapsed(&l[peak], &l[n]) {
			return true
		}
		if l[n].RobustAccuracy() > l[peak].RobustAccuracy() {
			peak = n
		}
	}
	return false
}

// JustCollapsed reports whether the last commit was the validation of an epoch that collapsed.
func (v *Validator) JustCollapsed() bool {
	pos := v.state.Position
	ledger := v.state.History.Ledger
	justValidated := v.state.Job.isEpochStart(pos) && ledger.current(pos.Epoch-1) != nil
	return justValidated && ledger.Collapsed()
}

// rollBackAfterCollapse restores the best weights after a collapse, with --adv-watch rollback, and
// resets the optimizer and EMA. The position does not change, so training continues with new batches.
// It does nothing if there are no best weights.
func (v *Validator) rollBackAfterCollapse() error {
	st := v.state
	best := &v.state.History.Best
	wanted := st.Job.Spec.AdvWatch == job.WatchRollback && v.JustCollapsed()
	possible := best.Weights != nil && st.hasBest()
	if !wanted || !possible {
		return nil
	}
	err := st.env.Device.Do(context.Background(), func(s *ops.Scope) error {
		if err := st.loadModel(s, best.Weights); err != nil {
			return err
		}
		st.optimizer.Reset(s)
		st.resetWeightCopies(s)
		return s.Err()
	})
	if err != nil {
		st.Valid = false
		return fmt.Errorf("restore the weights of epoch %d: %w", best.Epoch, err)
	}
	return nil
}
