package launch

import (
	"testing"

	"mp/internal/job"
)

func TestReleasedHubRunIsTheSameJobAfterANewConversion(t *testing.T) {
	spec := func(keys string) job.Spec {
		return job.Spec{Graph: `{"version":1,"classes":2,"side":16,"result":"%0","values":[["input"]]` + keys + `}`}
	}
	for name, c := range map[string]struct {
		stored, wanted string
		same           bool
	}{
		"same model":  {`,"hub":{"depth":1}`, `,"hub":{"depth":1},"structure":{}`, true},
		"other model": {`,"hub":{"depth":1}`, `,"hub":{"depth":2},"structure":{}`, false},
		"own network": {``, `,"structure":{}`, false},
	} {
		t.Run(name, func(t *testing.T) {
			if got := isSameJob(spec(c.stored), spec(c.wanted), job.Spec{}); got != c.same {
				t.Errorf("got %v, want %v", got, c.same)
			}
		})
	}
}
