package worker

import (
	"encoding/json"
	"reflect"
	"testing"

	"mp/protocol/mppb"
	"mp/run/job"
	"mp/run/metrics/score"
	"mp/test/testjob"
	"mp/worker/train"
)

func pos(step, epoch, replay int) train.Position {
	return train.Position{Step: step, Epoch: epoch, Replay: replay}
}

func TestPlanRecovery(t *testing.T) {
	at := func(step, epoch int) memberState {
		return memberState{HasState: true, Position: pos(step, epoch, 0), TransferPos: train.NoPosition}
	}
	none := memberState{TransferPos: train.NoPosition}
	replayed := memberState{HasState: true, Position: pos(9, 1, 1), TransferPos: train.NoPosition}
	invalid := memberState{Position: pos(6, 0, 0), TransferPos: train.NoPosition}
	keeps := func(s memberState, kept ...train.Position) memberState { s.Snapshots = kept; return s }
	copying := func(from train.Position, step, epoch int) memberState {
		return memberState{TransferPos: from, QueuedPos: pos(step, epoch, 0)}
	}
	for _, c := range []struct {
		name                      string
		members                   []memberState
		committed, checkpointStep int
		want                      recoveryPlan
	}{
		{"no member has a state", []memberState{none, none}, 0, -1, recoveryPlan{initialize: true}},
		{"all states are before the committed step", []memberState{at(3, 0), at(4, 0)}, 5, -1, recoveryPlan{initialize: true}},
		{"the checkpoint is newer than any state", []memberState{at(3, 0), none}, 0, 5, recoveryPlan{initialize: true}},
		{"all equal", []memberState{at(5, 1), at(5, 1)}, 5, 5, recoveryPlan{
			target: pos(5, 1, 0), holders: []int{0, 1}, adoptsValidation: []bool{false, false},
			transferPos: []train.Position{train.NoPosition, train.NoPosition}, restartsTransfer: []bool{false, false},
		}},
		{"one committed before the ring broke", []memberState{at(5, 1), at(6, 1), at(5, 1)}, 5, -1, recoveryPlan{
			target: pos(6, 1, 0), holders: []int{1}, adoptsValidation: []bool{false, false, false},
			transferPos: []train.Position{pos(6, 1, 0), train.NoPosition, pos(6, 1, 0)}, restartsTransfer: []bool{true, false, true},
		}},
		{"one committed the validation before the ring broke", []memberState{at(6, 1), at(6, 0)}, 6, -1, recoveryPlan{
			target: pos(6, 1, 0), holders: []int{0}, adoptsValidation: []bool{false, true},
			transferPos: []train.Position{train.NoPosition, train.NoPosition}, restartsTransfer: []bool{false, false},
		}},
		{"a new member and a stale one", []memberState{none, at(9, 1), at(2, 0)}, 9, -1, recoveryPlan{
			target: pos(9, 1, 0), holders: []int{1}, adoptsValidation: []bool{false, false, false},
			transferPos: []train.Position{pos(9, 1, 0), train.NoPosition, pos(9, 1, 0)}, restartsTransfer: []bool{true, false, true},
		}},
		{"one transfer continues and another starts", []memberState{copying(pos(4, 0, 0), 9, 1), keeps(at(9, 1), pos(4, 0, 0)), none}, 9, -1, recoveryPlan{
			target: pos(9, 1, 0), holders: []int{1}, adoptsValidation: []bool{false, false, false},
			transferPos: []train.Position{pos(4, 0, 0), train.NoPosition, pos(9, 1, 0)}, restartsTransfer: []bool{false, false, true},
		}},
		{"a transfer whose queue has a gap", []memberState{copying(pos(4, 0, 0), 8, 1), keeps(at(9, 1), pos(4, 0, 0))}, 9, -1, recoveryPlan{
			target: pos(9, 1, 0), holders: []int{1}, adoptsValidation: []bool{false, false},
			transferPos: []train.Position{pos(9, 1, 0), train.NoPosition}, restartsTransfer: []bool{true, false},
		}},
		{"a transfer whose queue lacks the validation", []memberState{copying(pos(4, 0, 0), 9, 0), keeps(at(9, 1), pos(4, 0, 0))}, 9, -1, recoveryPlan{
			target: pos(9, 1, 0), holders: []int{1}, adoptsValidation: []bool{false, false},
			transferPos: []train.Position{pos(9, 1, 0), train.NoPosition}, restartsTransfer: []bool{true, false},
		}},
		{"a transfer whose queue lacks a replay", []memberState{copying(pos(4, 0, 0), 9, 1), keeps(replayed, pos(4, 0, 0))}, 9, -1, recoveryPlan{
			target: pos(9, 1, 1), holders: []int{1}, adoptsValidation: []bool{false, false},
			transferPos: []train.Position{pos(9, 1, 1), train.NoPosition}, restartsTransfer: []bool{true, false},
		}},
		{"one committed a replay before the ring broke", []memberState{at(9, 1), replayed}, 9, -1, recoveryPlan{
			target: pos(9, 1, 1), holders: []int{1}, adoptsValidation: []bool{false, false},
			transferPos: []train.Position{pos(9, 1, 1), train.NoPosition}, restartsTransfer: []bool{true, false},
		}},
		{"an invalid state before the validation", []memberState{at(6, 1), invalid}, 6, -1, recoveryPlan{
			target: pos(6, 1, 0), holders: []int{0}, adoptsValidation: []bool{false, false},
			transferPos: []train.Position{train.NoPosition, pos(6, 1, 0)}, restartsTransfer: []bool{false, true},
		}},
		{"a transfer whose sources are gone", []memberState{copying(pos(4, 0, 0), 9, 1), at(9, 1)}, 9, -1, recoveryPlan{
			target: pos(9, 1, 0), holders: []int{1}, adoptsValidation: []bool{false, false},
			transferPos: []train.Position{pos(9, 1, 0), train.NoPosition}, restartsTransfer: []bool{true, false},
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := planRecovery(c.members, c.committed, c.checkpointStep); !reflect.DeepEqual(got, c.want) {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}

// A member that missed only a validation must record the same results, which select the best checkpoint.
func TestAdoptedValidationEqualsTheHolders(t *testing.T) {
	spec := testjob.WithHeldOut(t, job.WatchWarn)
	packs := testjob.Images(t)
	view := &mppb.View{Members: []*mppb.Member{{}, {}}}
	var members []*viewRun
	for rank := range view.Members {
		e := newStandaloneWorker(t, spec, t.TempDir(), packs, discardSink{}).engine
		e.replica.State.Position = pos(e.replica.Job.StepsPerEpoch(), 0, 0)
		members = append(members, &viewRun{engine: e, assignment: assignment{view: view, rank: rank}})
	}
	holder, adopter := members[0], members[1]

	val := score.BatchMetrics{Images: 20, Top1: 11, Top5: 17, Loss: 900, NonFinite: 1}
	heldOut := train.HeldOutMetrics{
		Clean:  score.BatchMetrics{Images: 6, Top1: 4, Top5: 5, Loss: 300},
		Robust: score.BatchMetrics{Images: 6, Top1: 2, Top5: 3, Loss: 700},
	}
	const classMetric = 0.25
	if err := holder.replica.CommitValidation(val, heldOut, classMetric); err != nil {
		t.Fatal(err)
	}

	var messages [][]byte
	for _, v := range members {
		state, err := v.localState("")
		if err != nil {
			t.Fatal(err)
		}
		message, err := json.Marshal(state)
		if err != nil {
			t.Fatal(err)
		}
		messages = append(messages, message)
	}
	states, err := decodeMemberStates(messages)
	if err != nil {
		t.Fatal(err)
	}
	adopter.memberStates = states
	adopter.plan = planRecovery(states, 0, -1)
	if err := adopter.applyPlan(); err != nil {
		t.Fatal(err)
	}

	got := adopter.replica.State.History
	if got.LastVal != val {
		t.Errorf("got the validation %+v, want %+v", got.LastVal, val)
	}
	if got.LastHeldOut != heldOut {
		t.Errorf("got the held-out metrics %+v, want %+v", got.LastHeldOut, heldOut)
	}
	if got.LastClassMetric != classMetric {
		t.Errorf("got the class metric %v, want %v", got.LastClassMetric, classMetric)
	}
}

func TestRecoveryPlanSources(t *testing.T) {
	members := []memberState{
		{HasState: true, Position: pos(9, 0, 0), Snapshots: []train.Position{pos(4, 0, 0)}, TransferPos: train.NoPosition},
		{HasState: true, Position: pos(9, 0, 0), TransferPos: train.NoPosition},
		{TransferPos: pos(4, 0, 0), QueuedPos: pos(9, 0, 0)},
		{TransferPos: train.NoPosition},
	}
	p := planRecovery(members, 9, -1)
	if got, want := p.sources(members, pos(4, 0, 0)), []int{0}; !reflect.DeepEqual(got, want) {
		t.Errorf("sources of update 4: got ranks %v, want %v", got, want)
	}
	if got, want := p.sources(members, pos(9, 0, 0)), []int{0, 1}; !reflect.DeepEqual(got, want) {
		t.Errorf("sources of update 9: got ranks %v, want %v", got, want)
	}
	for at, want := range map[train.Position]bool{pos(4, 0, 0): true, pos(9, 0, 0): true, pos(9, 1, 0): false, pos(5, 0, 0): false} {
		if got := p.isRequested(at); got != want {
			t.Errorf("snapshot %v is requested: got %v, want %v", at, got, want)
		}
	}
}

func TestFindInitMismatch(t *testing.T) {
	initialized := func(step int, sum string) memberState {
		return memberState{HasState: true, Position: train.Position{Step: step}, InitChecksum: sum, TransferPos: train.NoPosition}
	}
	advanced, none := initialized(4, ""), memberState{InitChecksum: "a", TransferPos: train.NoPosition}
	for _, c := range []struct {
		name       string
		members    []memberState
		at         train.Position
		one, other int
	}{
		{"all equal", []memberState{initialized(4, "a"), initialized(4, "a"), advanced}, train.NoPosition, -1, -1},
		{"different checksums", []memberState{advanced, initialized(4, "a"), none, initialized(4, "b")}, train.NoPosition, 1, 3},
		{"different checksums at the target", []memberState{initialized(4, "a"), initialized(4, "b")}, train.Position{Step: 4}, 0, 1},
		{"different positions", []memberState{initialized(4, "a"), initialized(6, "a")}, train.NoPosition, 0, 1},
		{"a stale member is ignored", []memberState{initialized(4, "a"), initialized(6, "b"), initialized(6, "b")}, train.Position{Step: 6}, -1, -1},
		{"a member without state is ignored", []memberState{initialized(4, "b"), none}, train.NoPosition, -1, -1},
	} {
		one, other, found := findInitMismatch(c.members, c.at)
		if !found {
			one, other = -1, -1
		}
		if one != c.one || other != c.other {
			t.Errorf("%s: got ranks %d and %d, want %d and %d", c.name, one, other, c.one, c.other)
		}
	}
}

// A member whose CPU rounds bfloat16 differently from the first holder's must leave.
func TestFindRoundingMismatch(t *testing.T) {
	member := func(rounding string, step int) memberState {
		return memberState{HasState: true, Position: train.Position{Step: step}, TransferPos: train.NoPosition, BF16Rounding: rounding}
	}
	members := []memberState{member("b", 2), member("a", 5), member("a", 5), member("b", 5)}
	p := planRecovery(members, 5, -1)
	for rank, want := range []int{1, -1, -1, 1} {
		if got := p.findRoundingMismatch(members, rank); got != want {
			t.Errorf("member %d differs from %d, want %d", rank, got, want)
		}
	}
}
