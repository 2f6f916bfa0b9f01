package worker

import (
	"encoding/json"
	"fmt"
	"slices"

	"mp/run/metrics/score"
	"mp/worker/train"
)

// memberState is the message that members exchange at the start of a view.
type memberState struct {
	HasState bool           `json:"whole"` // the member has a valid training state at Position
	Position train.Position `json:"at"`
	// Metrics of the last validation: on the validation images, and on the held-out images without and with the attack.
	LastVal wireTally `json:"last"`
	Clean   wireTally `json:"clean"`
	Robust  wireTally `json:"robust"`

	ClassMetric float64 `json:"class_metric,omitempty"` // of the same validation

	Snapshots   []train.Position `json:"kept,omitempty"` // copies of the state that the member can serve
	TransferPos train.Position   `json:"copying"`        // of the snapshot that it is downloading, or train.NoPosition
	QueuedPos   train.Position   `json:"queued"`         // that it will reach once it has applied the commits that it queued during the download

	InitError    string `json:"trouble,omitempty"` // why it could not initialize its state
	InitChecksum string `json:"began,omitempty"`   // of its initial state; empty once that has advanced
	BF16Rounding string `json:"rounds,omitempty"`  // describes the CPU's bfloat16 support, in a bf16 job

	// its NCCL support; nil on a CPU
	Transport *transportSupport `json:"transport,omitempty"`
}

// wireTally is the JSON form of a validation's score.BatchMetrics.
type wireTally struct {
	Images, Top1, Top5, Loss, Unknown uint64
}

func toWireTally(t score.BatchMetrics) wireTally {
	return wireTally{t.Images, t.Top1, t.Top5, t.Loss, t.NonFinite}
}

// tally converts w back to score.BatchMetrics. It is the inverse of toWireTally.
func (w wireTally) tally() score.BatchMetrics {
	return score.BatchMetrics{Images: w.Images, Top1: w.Top1, Top5: w.Top5, Loss: w.Loss, NonFinite: w.Unknown}
}

// decodeMemberStates decodes one message per rank.
func decodeMemberStates(messages [][]byte) ([]memberState, error) {
	out := make([]memberState, len(messages))
	for rank, message := range messages {
		if err := json.Unmarshal(message, &out[rank]); err != nil {
			return nil, fmt.Errorf("decode the state of rank %d: %w", rank, err)
		}
	}
	return out, nil
}

// recoveryPlan describes how the members of a view reach a common state. It is a pure function of their memberStates,
// so all members compute the same plan.
type recoveryPlan struct {
	initialize bool           // no member has a usable state: all load one, and then plan again
	target     train.Position // of the newest usable state
	holders    []int          // ranks at target, ascending; the first writes the checkpoints

	// By rank:
	adoptsValidation []bool           // the member lacks only the last validation, and copies the first holder's result
	transferPos      []train.Position // the snapshot to download, or train.NoPosition
	restartsTransfer []bool           // any partial download must be discarded
}

// planRecovery computes the plan. committed is the number of steps that the coordinator knows to be
// done; a state with fewer is unusable. checkpointStep is the step of the run's latest checkpoint,
// or -1.
func planRecovery(members []memberState, committed, checkpointStep int) recoveryPlan {
	var p recoveryPlan
	usable := func(m memberState) bool { return m.HasState && m.Position.Step >= committed }
	found := false
	for _, m := range members {
		isNewest := !found || p.target.Before(m.Position)
		if usable(m) && isNewest {
			p.target = m.Position
			found = true
		}
	}
	if !found || p.target.Step < checkpointStep {
		return recoveryPlan{initialize: true}
	}
	for rank, m := range members {
		if usable(m) && m.Position == p.target {
			p.holders = append(p.holders, rank)
		}
	}
	n := len(members)
	p.adoptsValidation = make([]bool, n)
	p.restartsTransfer = make([]bool, n)
	p.transferPos = slices.Repeat([]train.Position{train.NoPosition}, n)
	beforeValidation := p.target
	beforeValidation.Epoch--
	for rank, m := range members {
		if slices.Contains(p.holders, rank) {
			continue
		}
		hasAllCommits := m.TransferPos != train.NoPosition && m.QueuedPos == p.target
		switch {
		case usable(m) && m.Position == beforeValidation:
			p.adoptsValidation[rank] = true
		case hasAllCommits && len(p.sources(members, m.TransferPos)) > 0:
			p.transferPos[rank] = m.TransferPos
		default:
			p.transferPos[rank] = p.target
			p.restartsTransfer[rank] = true
		}
	}
	return p
}

// sources returns the ranks that serve the snapshot at pos. Every holder takes a snapshot of the target if it is requested.
func (p *recoveryPlan) sources(members []memberState, pos train.Position) []int {
	var ranks []int
	for _, rank := range p.holders {
		if pos == p.target || slices.Contains(members[rank].Snapshots, pos) {
			ranks = append(ranks, rank)
		}
	}
	return ranks
}

// isRequested reports whether any member downloads the snapshot at pos.
func (p *recoveryPlan) isRequested(pos train.Position) bool {
	return slices.Contains(p.transferPos, pos)
}

// findRoundingMismatch compares how two CPUs round bfloat16: that of the member with the given
// rank, and that of the first holder. It returns the holder's rank if they differ, and -1 if they
// agree or there is no holder.
func (p *recoveryPlan) findRoundingMismatch(members []memberState, rank int) int {
	if len(p.holders) > 0 && members[p.holders[0]].BF16Rounding != members[rank].BF16Rounding {
		return p.holders[0]
	}
	return -1
}

// findInitMismatch returns the ranks of two members that started from different states, because they read different files
// or computed different initial values. It compares the members at pos, or all if pos is train.NoPosition.
func findInitMismatch(members []memberState, pos train.Position) (a, b int, found bool) {
	first := -1
	for rank, m := range members {
		hasChecksum := m.HasState && m.InitChecksum != ""
		selected := pos == train.NoPosition || m.Position == pos
		if !hasChecksum || !selected {
			continue
		}
		if first < 0 {
			first = rank
		}
		if ref := members[first]; m.InitChecksum != ref.InitChecksum || m.Position != ref.Position {
			return first, rank, true
		}
	}
	return 0, 0, false
}
