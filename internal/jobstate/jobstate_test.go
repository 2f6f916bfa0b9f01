package jobstate

import (
	"slices"
	"testing"
)

func TestEveryStateIsEitherActiveOrEnded(t *testing.T) {
	ended := []string{"copying", "done", "failed", "cancelled"}
	for _, state := range All() {
		t.Run(state, func(t *testing.T) {
			want := slices.Contains(ended, state)
			if got := HasEnded(state); got != want {
				t.Errorf("HasEnded = %t, want %t", got, want)
			}
			if got := IsActive(state); got == want {
				t.Errorf("IsActive = %t, want %t", got, !want)
			}
		})
	}
}

func TestUnknownStateIsNeitherActiveNorEnded(t *testing.T) {
	for _, state := range []string{"", "stopped"} {
		if IsActive(state) {
			t.Errorf("%q is active", state)
		}
		if HasEnded(state) {
			t.Errorf("%q has ended", state)
		}
	}
}

func TestStoredStatesKeepTheirValues(t *testing.T) {
	want := []string{"queued", "running", "paused", "draining", "done", "failed", "cancelled"}
	if got := Stored(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
