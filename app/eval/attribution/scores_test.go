package attribution

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"mp/model"
	"mp/ops"
)

// Weights are reinitialised from the last layer to the first, each with its normalisation layers.
func TestRandomizerStartsAtLastLayer(t *testing.T) {
	t.Parallel()
	d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	err = d.Do(t.Context(), func(s *ops.Scope) error {
		o := model.Options{Classes: 3}
		m, err := model.New(s, "scenenet", o)
		if err != nil {
			return err
		}
		defer m.Free()
		sentinel := []byte{0, 0, 0xe0, 0x40} // 7 in float32, which no initialisation produces
		for _, f := range []*ops.Flat{m.Params, m.Buffers} {
			for _, p := range f.Params() {
				f.WriteParam(s, p, bytes.Repeat(sentinel, int(ops.Numel(p.Shape))))
			}
		}
		r, err := newRandomizer(s, m, o)
		if err != nil {
			return err
		}
		defer r.free()
		r.restore(s, m)
		unchanged := func() (names []string) {
			for _, f := range []*ops.Flat{r.scratch.Params, r.scratch.Buffers} {
				for _, p := range f.Params() {
					if v, err := f.ReadParam(p); err != nil || bytes.HasPrefix(v, sentinel) {
						names = append(names, p.Name)
					}
				}
			}
			return names
		}
		all := unchanged()
		r.randomize(s, 0)
		want := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return strings.HasPrefix(name, "fc.") })
		if got := unchanged(); r.stages[0].layer != "fc" || len(want) != len(all)-2 || !slices.Equal(got, want) {
			t.Errorf("after randomising %s, %d of %d tensors are unchanged, want all but the two of fc",
				r.stages[0].layer, len(got), len(all))
		}
		for stage := range r.stages {
			r.randomize(s, stage)
		}
		if got := unchanged(); len(r.stages) < 10 || len(got) > 0 {
			t.Errorf("after %d stages %v are unchanged, want none", len(r.stages), got)
		}
		return s.Err()
	})
	if err != nil {
		t.Fatal(err)
	}
}
