package train_test

import (
	"testing"

	"mp/data/pack"
	"mp/ops"
	"mp/run/job"
	"mp/test/testjob"
	"mp/worker/train"
)

// newReplica returns an initialized replica on the CPU.
func newReplica(t testing.TB, s job.Spec, p testjob.Packs) *train.Replica {
	t.Helper()
	r, err := tryReplica(t, s, p)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// tryReplica is newReplica for a job that may be rejected.
func tryReplica(t testing.TB, s job.Spec, p testjob.Packs) (*train.Replica, error) {
	t.Helper()
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: s.Threads})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(device.Close)
	env := train.Env{Device: device, RunDir: t.TempDir(), Log: func(string, string, bool) {}, OnProgress: func() {}}
	r, err := train.New(t.Context(), train.Config{Spec: s, Data: pack.Dataset{Train: p[0], Val: p[1]}, Env: env})
	if err != nil {
		return nil, err
	}
	t.Cleanup(r.Close)
	_, err = r.Initialize(t.Context(), "")
	return r, err
}
