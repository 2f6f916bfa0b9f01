package job

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestSaveInterval(t *testing.T) {
	for _, c := range []struct {
		option     string
		cost, want time.Duration
	}{{"", time.Second, 5 * time.Minute}, {"", 12 * time.Second, 10 * time.Minute}, {"90s", time.Minute, 90 * time.Second}, {"0", 0, 0}} {
		if got := (Spec{CheckpointInterval: c.option}).SaveInterval(c.cost); got != c.want {
			t.Errorf("%q at a cost of %s: got %s, want %s", c.option, c.cost, got, c.want)
		}
	}
	s, err := Default(Spec{Data: "d"})
	if err != nil {
		t.Fatal(err)
	}
	if text, _ := s.YAML(); strings.Contains(string(text), "checkpoint-interval") {
		t.Error("the default is in job.yaml")
	}
	for _, bad := range []string{"5", "-1m", "soon"} {
		s.CheckpointInterval = bad
		if err := s.Validate(); !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "--checkpoint-interval") {
			t.Errorf("%q: got %v", bad, err)
		}
	}
}
