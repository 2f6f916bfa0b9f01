package errand

import (
	"testing"

	"mp/job"
	"mp/model"
	"mp/model/network"
	"mp/ops"
)

var Untrained, OnDevice = untrained, onDevice

// untrained is an untrained network.
func untrained(t *testing.T, classes int, seed uint64) network.Network {
	t.Helper()
	n := network.Network{Arch: job.ModelSceneNet, Arrays: map[string]model.Array{}}
	onDevice(t, func(s *ops.Scope) error {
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
	return n
}

func device(t *testing.T) *ops.Device {
	t.Helper()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func onDevice(t *testing.T, f func(*ops.Scope) error) {
	t.Helper()
	d := device(t)
	defer d.Close()
	if err := d.Do(t.Context(), f); err != nil {
		t.Fatal(err)
	}
}
