package worker

import (
	"fmt"
	"strings"
	"testing"

	"mp/protocol/mppb"
)

func TestReasonsAgainstOneCommunicator(t *testing.T) {
	const (
		local  = `{"transport":{}}`
		remote = `{"transport":{"remote":true}}`
	)
	for _, c := range []struct {
		name             string
		machines, states [2]string
		want             string // in the reason; empty: NCCL
	}{
		{"one machine", [2]string{"x", "x"}, [2]string{local, local}, ""},
		{"two machines, both remote", [2]string{"x", "y"}, [2]string{remote, remote}, ""},
		{"two machines, neither remote", [2]string{"x", "y"}, [2]string{local, local}, "needs --allreduce nccl"},
		{"two machines, one remote", [2]string{"x", "y"}, [2]string{remote, local}, "which b lacks"},
		{"unknown machines", [2]string{}, [2]string{local, local}, "needs --allreduce nccl"},
		{"a CPU", [2]string{"x", "x"}, [2]string{remote, `{}`}, "b runs on a CPU"},
		{"no library", [2]string{"x", "x"}, [2]string{`{"transport":{"no_nccl":"missing"}}`, local}, "a cannot use NCCL: missing"},
	} {
		states, err := decodeMemberStates([][]byte{[]byte(c.states[0]), []byte(c.states[1])})
		if err != nil {
			t.Fatal(err)
		}
		_, got := planNCCL([]*mppb.Member{{Name: "a", Machine: c.machines[0]}, {Name: "b", Machine: c.machines[1]}}, states)
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestCommunicatorsFollowMachines(t *testing.T) {
	const (
		local  = `{"transport":{}}`
		remote = `{"transport":{"remote":true}}`
	)
	for _, c := range []struct {
		name, machines string // one letter per member
		first, others  string // their states
		want           string
	}{
		{"one machine", "xxx", local, local, "[[0 1 2]]"},
		{"unequal machines", "xxxyyz", local, local, "[[0 1 2] [3 4] [5]]"},
		{"one GPU per machine", "xyz", local, local, "[]"},
		{"all allow the network", "xxyy", remote, remote, "[[0 1 2 3]]"},
		{"one forbids the network", "xxyy", local, remote, "[[0 1] [2 3]]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var members []*mppb.Member
			var messages [][]byte
			for _, machine := range c.machines {
				members, messages = append(members, &mppb.Member{Machine: string(machine)}), append(messages, []byte(c.others))
			}
			messages[0] = []byte(c.first)
			states, err := decodeMemberStates(messages)
			if err != nil {
				t.Fatal(err)
			}
			if got, _ := planNCCL(members, states); fmt.Sprint(got) != c.want {
				t.Errorf("got the communicators %v, want %s", got, c.want)
			}
		})
	}
}

func TestOnlyAHungFirstSumSuggestsDisablingP2P(t *testing.T) {
	for phase, want := range map[ncclPhase]bool{ncclUnchecked: true, ncclActive: false} {
		if err := (&ncclGroup{phase: phase}).timeoutError(); strings.Contains(err.Error(), "NCCL_P2P_DISABLE=1") != want {
			t.Errorf("in phase %d the error is %q; want the suggestion: %t", phase, err, want)
		}
	}
}

func TestSeparatePodsOfOneNodeGetAWarning(t *testing.T) {
	for name, c := range map[string]struct {
		machine string
		support *transportSupport
		want    bool
	}{
		"same pod":     {"a/boot1", &transportSupport{}, false},
		"other pod":    {"b/boot1", &transportSupport{}, true},
		"other node":   {"b/boot2", &transportSupport{}, false},
		"CPU":          {"b/boot1", nil, false},
		"without NCCL": {"b/boot1", &transportSupport{NoNCCL: "no library"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			members := []*mppb.Member{{Machine: "a/boot1"}, {Machine: c.machine}}
			got := describeSplitNode(members, []memberState{{Transport: &transportSupport{}}, {Transport: c.support}})
			if strings.Contains(got, "--gpus-per-pod") != c.want {
				t.Errorf("got %q, want a warning: %t", got, c.want)
			}
		})
	}
}
