package worker

import (
	"strings"
	"testing"

	"mp/internal/protocol/mppb"
)

func TestNCCLUnavailableReason(t *testing.T) {
	const (
		local    = `{"transport":{}}`
		remote   = `{"transport":{"remote":true}}`
		released = `{"whole":true,"integers":{"Process":7,"File":9,"Nonce":"AAAA","Size":8192}}` // sent by a GPU worker of release 07b6f33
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
		{"an older worker", [2]string{"x", "x"}, [2]string{remote, released}, "b runs on a CPU or an older version"},
		{"no library", [2]string{"x", "x"}, [2]string{`{"transport":{"no_nccl":"missing"}}`, local}, "a cannot use NCCL: missing"},
	} {
		states, err := decodeMemberStates([][]byte{[]byte(c.states[0]), []byte(c.states[1])})
		if err != nil {
			t.Fatal(err)
		}
		got := ncclUnavailableReason([]*mppb.Member{{Name: "a", Machine: c.machines[0]}, {Name: "b", Machine: c.machines[1]}}, states)
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
