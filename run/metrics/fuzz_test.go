package metrics

import (
	"bytes"
	"cmp"
	"io"
	"slices"
	"testing"
)

// Any log can be replayed, and a reader that stops at an incomplete line and continues later sees the same events.
func FuzzRunLog(f *testing.F) {
	f.Add([]byte(`{"kind":"start","start":{"job":{"epochs":2},"updates":8}}
{"kind":"step","step":{"epoch":1,"step":3,"steps":4,"update":3,"loss":"NaN"}}
{"kind":"epoch","epoch":{"epoch":1,"update":4}}
{"kind":"validation","validation":{"epoch":1,"update":4,"top1":50}}
not an event
{"kind":"start","start":{"job":{"epochs":2},"updates":4,"update":2}}
{"kind":"step","step":{"epoch":2,"step":1,"steps":2,"update":3}}
{"kind":"st`), uint16(100))
	f.Fuzz(func(t *testing.T, log []byte, cut uint16) {
		identify := func(l *Lines) (all []uint64) {
			for e := range l.Events() {
				all = append(all, e.Identity())
			}
			return all
		}
		head := NewLines(io.LimitReader(bytes.NewReader(log), int64(cut)))
		got := identify(head)
		got = append(got, identify(NewLines(bytes.NewReader(log[head.Offset:])))...)
		if want := identify(NewLines(bytes.NewReader(log))); !slices.Equal(got, want) {
			t.Errorf("got the events %x in two parts, and %x at once", got, want)
		}
		var h History
		for e := range NewLines(bytes.NewReader(log)).Events() {
			h.Add(e)
		}
		h.Steps()
		if !slices.IsSortedFunc(h.Validations(), func(a, b Validation) int { return cmp.Compare(a.Epoch, b.Epoch) }) {
			t.Errorf("the validations %+v are out of order", h.Validations())
		}
	})
}
