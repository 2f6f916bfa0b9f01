package testenv

import "testing"

// recorder notes how a test would have ended.
type recorder struct {
	testing.TB
	outcome string
}

func (r *recorder) Skip(...any)           { r.outcome = "skipped" }
func (r *recorder) Skipf(string, ...any)  { r.outcome = "skipped" }
func (r *recorder) Fatalf(string, ...any) { r.outcome = "failed" }

func TestSelection(t *testing.T) {
	needMissing := func(t testing.TB) { Built(t, "build/missing", "missing") }
	needPresent := func(t testing.TB) { Built(t, "Makefile", "all") }
	for _, c := range []struct {
		name, ci, long string
		call           func(testing.TB)
		want           string
	}{
		{"missing tool", "", "", needMissing, "skipped"},
		{"missing tool with CI off", "false", "", needMissing, "skipped"},
		{"missing tool in CI", "true", "", needMissing, "failed"},
		{"present tool in CI", "true", "", needPresent, "ran"},
		{"long test in CI", "true", "", Long, "skipped"},
		{"long test on request", "", "1", Long, "ran"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("CI", c.ci)
			t.Setenv("MPTEST_LONG", c.long)
			t.Chdir(t.TempDir())
			r := &recorder{TB: t, outcome: "ran"}
			c.call(r)
			if r.outcome != c.want {
				t.Errorf("the test %s, want %s", r.outcome, c.want)
			}
		})
	}
}
