package attribution

import (
	"testing"

	"mp/app/eval"
)

func TestUnlabeledImageHasNoTrueClass(t *testing.T) {
	s := &eval.Session{Classes: []string{"cat"}}
	for label, want := range map[int]string{0: "cat", -1: "no label"} {
		if got := nameTrueClass(s, eval.Image{Label: label}); got != want {
			t.Errorf("label %d: got %q, want %q", label, got, want)
		}
	}
}
