package worker

import (
	"log/slog"
	"testing"

	"mp/attack/remote"
	"mp/data/pack"
	"mp/ops"
	"mp/protocol/mppb"
	"mp/worker/packs"
)

func TestTestVectorIsIndependentOfThreads(t *testing.T) {
	vectors := map[string]bool{}
	for _, threads := range []int{1, 2} {
		d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: threads})
		if err != nil {
			t.Fatal(err)
		}
		defer d.Close()
		v, err := TestVector(t.Context(), d)
		if vectors[v] = true; err != nil || len(vectors) != 1 || d.Threads() != threads {
			t.Errorf("%d threads: vectors %v, %d threads afterwards, %v", threads, vectors, d.Threads(), err)
		}
	}
}

func TestWorkerDeclinesMismatchedTestVector(t *testing.T) {
	w := &Worker{session: newSession(nil, &mppb.Hello{}, slog.New(slog.DiscardHandler)), library: packs.NewLibrary(packs.Config{}, pack.Dataset{}, nil)}
	w.attacks = remote.NewRunner(remote.RunnerConfig{Report: w.preparedSetter(fromAttacks)})
	w.TestVectors = map[string]string{"old": "1", "new": "2"}
	w.handleNeeds([]*mppb.Need{
		{Job: "unbound"}, {Job: "same", Arithmetic: "old", TestVector: "1"}, {Job: "untried", Arithmetic: "older", TestVector: "3"},
		{Job: "differs", Arithmetic: "new", TestVector: "1"},
	})
	if p := w.session.status.Prepared; len(p) != 1 || p[0].Job != "differs" || p[0].Waiting == "" {
		t.Errorf("declined %v, want only the job whose test vector differs", p)
	}
}
