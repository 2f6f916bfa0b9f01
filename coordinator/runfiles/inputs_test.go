package runfiles

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"mp/protocol/mppb"
	"mp/run/job"
)

// ValidateInputs repeats these JSON names. If one differed from that of job.Spec, its path would go unchecked.
func TestInputOptionNamesMatchJobSpec(t *testing.T) {
	const path = "inputs/missing"
	for option, spec := range map[string]job.Spec{
		"init":    {Init: path},
		"resume":  {Resume: path},
		"teacher": {MethodOptions: job.MethodOptions{Teacher: path}},
	} {
		t.Run(option, func(t *testing.T) {
			text, err := json.Marshal(spec)
			if err != nil {
				t.Fatal(err)
			}
			_, err = new(Service).ValidateInputs(&mppb.SubmitRequest{Spec: text})
			want := fmt.Sprintf("--%s %s was not uploaded", option, path)
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}
