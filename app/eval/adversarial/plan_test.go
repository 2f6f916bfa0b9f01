package adversarial

import (
	"slices"
	"testing"
)

func TestIgnoredStepSizeIsNoted(t *testing.T) {
	c := planner{Config: &Config{Attacks: []string{"pgd", "rfgsm", "fast", "apgd-t"}, Eps: "8/255", StepSize: "1/255"}}
	if _, err := c.plans(); err != nil {
		t.Fatal(err)
	}
	want := []string{"fast chooses its own steps, and ignores --step-size", "apgd-t chooses its own steps, and ignores --step-size"}
	if !slices.Equal(c.notes, want) {
		t.Errorf("notes = %q, want %q", c.notes, want)
	}
}
