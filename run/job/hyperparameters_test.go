package job

import "testing"

func TestHyperparametersMergeByName(t *testing.T) {
	for name, c := range map[string]struct{ earlier, later, want string }{
		"one changes":      {"eps=2,beta=2,k=1", "beta=3", "eps=2,beta=3,k=1"},
		"one is added":     {"eps=2", "eps2=3", "eps=2,eps2=3"},
		"all are repeated": {"eps=2,beta=2", "beta=3, eps=2", "beta=3, eps=2"},
		"spaces":           {"eps=2, beta = 2", "beta=3", "eps=2,beta=3"},
		"discarded":        {"eps=2", "", ""},
		"invalid":          {"eps=2", "beta=1,beta=2", "beta=1,beta=2"},
	} {
		t.Run(name, func(t *testing.T) {
			got := MergeHyperparameters(c.earlier, c.later)
			if got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if again := MergeHyperparameters(got, c.later); again != got {
				t.Errorf("merged twice: got %q, want %q", again, got)
			}
		})
	}
}
