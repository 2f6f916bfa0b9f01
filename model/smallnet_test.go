package model

import (
	"slices"
	"testing"

	"mp/ops"
)

func TestSmallNetSiLUReplacesEveryReLU(t *testing.T) {
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	listOperations := func(arch string) (names []string) {
		g, err := Trace(t.Context(), d, arch, 3, 16)
		if err != nil {
			t.Fatal(err)
		}
		for _, node := range g.nodes {
			names = append(names, node.op)
		}
		return names
	}
	want, activations := listOperations("smallnet"), 0
	for i, name := range want {
		if name == "relu" {
			want[i] = "silu"
			activations++
		}
	}
	if activations != 7 {
		t.Errorf("smallnet has %d ReLUs, want 7", activations)
	}
	if got := listOperations("smallnet-silu"); !slices.Equal(got, want) {
		t.Errorf("got the operations %q, want %q", got, want)
	}
}
