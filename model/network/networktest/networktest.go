// Package networktest provides networks for tests.
package networktest

import (
	"testing"

	"mp/model"
	"mp/model/network"
	"mp/ops"
	"mp/run/job"
)

// Untrained returns a scenenet, the default CNN, with its seeded initial weights.
func Untrained(t *testing.T, classes int, seed uint64) network.Network {
	t.Helper()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	n := network.Network{Arch: job.ModelSceneNet, Arrays: map[string]model.Array{}}
	err = d.Do(t.Context(), func(s *ops.Scope) error {
		m, err := model.New(s, n.Arch, model.Options{Classes: classes, Seed: seed})
		if err != nil {
			return err
		}
		defer m.Free()
		for _, flat := range []*ops.Flat{m.Params, m.Buffers} {
			for _, p := range flat.Params() {
				v, err := flat.ReadParam(p)
				if err != nil {
					return err
				}
				n.Arrays[p.Name] = model.Array{Shape: p.Shape, Data: v}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return n
}
