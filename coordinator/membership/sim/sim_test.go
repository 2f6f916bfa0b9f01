package sim

import (
	"reflect"
	"testing"

	"mp/test/testenv"
)

func TestInvariantsHoldUnderRandomFaults(t *testing.T) {
	sequences := uint64(900)
	if testenv.Race {
		sequences = 300
	}
	var total Result
	for seed := range sequences {
		c := DefaultConfig()
		c.Replay = seed%50 == 0
		r := Run(seed, c)
		if r.Violation != "" {
			t.Fatalf("seed %d: %s\nreplay: mp bench control --seed %d --sequences 1", seed, r.Violation, seed)
		}
		for k, n := range r.Faults {
			total.Faults[k] += n
		}
		total.Steps += r.Steps
		total.RollBacks += r.RollBacks
		total.Standbys += r.Standbys
		total.Moves += r.Moves
		total.Switches += r.Switches
		total.Concurrent = max(total.Concurrent, r.Concurrent)
	}
	for k, n := range total.Faults {
		if n == 0 {
			t.Errorf("%s never happened", FaultKind(k))
		}
	}
	if total.Standbys < int(sequences)/20 {
		t.Errorf("%d sequences put only %d workers on standby", sequences, total.Standbys)
	}
	t.Logf("%d moves, %d switches, at most %d jobs at once", total.Moves, total.Switches, total.Concurrent)
	if total.Concurrent < 5 || total.Moves < int(sequences)/4 || total.Switches < int(sequences)/10 {
		t.Errorf("%d sequences had at most %d jobs at once, %d moves and %d switches: coverage is too low", sequences, total.Concurrent, total.Moves, total.Switches)
	}
	if total.RollBacks == 0 || total.Steps < int(sequences)*10 {
		t.Errorf("%d sequences had %d steps and %d rollbacks: coverage is too low", sequences, total.Steps, total.RollBacks)
	}
}

func TestRunIsDeterministic(t *testing.T) {
	for seed := range uint64(20) {
		if a, b := Run(seed, DefaultConfig()), Run(seed, DefaultConfig()); !reflect.DeepEqual(a, b) {
			t.Errorf("seed %d: got %+v, then %+v", seed, a, b)
		}
	}
}

// The simulation must detect each deliberate bug, or its passing would prove nothing.
func TestEveryMutationIsDetected(t *testing.T) {
	for m := noFencing; m < numMutations; m++ {
		found := ""
		seed := uint64(0)
		for ; seed < 5000 && found == ""; seed++ {
			c := DefaultConfig()
			c.mutation = m
			found = Run(seed, c).Violation
		}
		if found == "" {
			t.Errorf("%s: not detected in %d sequences", m, seed)
		}
		t.Logf("%s: detected by seed %d: %s", m, seed-1, found)
	}
}
