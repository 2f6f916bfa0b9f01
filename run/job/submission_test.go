package job

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestWorkersWithoutAnOptionRejectTheJob(t *testing.T) {
	for option, value := range map[string]string{"validate-every": "2", "drop-last": "true"} {
		t.Run(option, func(t *testing.T) {
			s, err := Resolve(File("job.yaml", []byte("data: d\n"+option+": "+value)))
			if err != nil {
				t.Fatal(err)
			}
			text, err := json.Marshal(s.ForSubmission())
			if err != nil {
				t.Fatal(err)
			}
			var current, lacking Spec
			if err := json.Unmarshal(text, &current); err != nil || current != s {
				t.Errorf("the job changed on its way: %v, %v", s.Changes(current), err)
			}
			// Releases without guards validate the values as they were sent.
			if err := s.ForSubmission().Validate(); err == nil || !strings.Contains(err.Error(), "--"+option) {
				t.Errorf("in an earlier release: got %v, want an error that names the option", err)
			}
			if err := json.Unmarshal([]byte(strings.ReplaceAll(string(text), option, "future")), &lacking); err != nil {
				t.Fatal(err)
			}
			if err := lacking.Validate(); err == nil || !strings.Contains(err.Error(), "--future") {
				t.Errorf("with an option of a later version: got %v, want an error that names it", err)
			}
		})
	}
}

func TestJobWithoutNewOptionsHasNoGuard(t *testing.T) {
	s := Spec{Conv: ConvLibrary, Epochs: 3, PadCrop: 4, BestMetric: MetricMacroF1, ClassAliases: true}
	if got := s.ForSubmission(); got != s {
		t.Errorf("got the changes %v, want none", s.Changes(got))
	}
}

func TestOptionsReleasedBeforeGuardsAreListedInstead(t *testing.T) {
	for option, value := range map[string]string{"color-jitter": "0.1", "lighting": "0.1", "mix-mode": "image"} {
		t.Run(option, func(t *testing.T) {
			s, err := Resolve(File("job.yaml", []byte("data: d\n"+option+": "+value)))
			if err != nil {
				t.Fatal(err)
			}
			if got := s.ForSubmission(); got != s {
				t.Errorf("got the changes %v, want none", s.Changes(got))
			}
			if got := strings.Join(s.ListLateUnguardedFlags(), " "); got != "--"+option {
				t.Errorf("got the flags %q, want --%s", got, option)
			}
		})
	}
}
