package submit

import (
	"errors"
	"strings"
	"testing"

	"mp/app/launch"
	"mp/run/job"
)

func TestLargeGraphIsOmittedFromJob(t *testing.T) {
	path := "../../../model/testdata/networks/attention.safetensors"
	flags := launch.Flags{Values: job.Spec{Model: path}, Set: map[string]bool{"model": true}}
	s, err := launch.Resolve(t.Context(), launch.Host{}, launch.Request{Data: "places", Flags: flags})
	if err != nil {
		t.Fatal(err)
	}
	short := s
	if _, err := collectCheckpointFiles(t.Context(), &short); err != nil || short.Graph != s.Graph {
		t.Errorf("a graph of %d bytes was omitted from the job: %v", len(s.Graph), err)
	}
	s.Graph += strings.Repeat("x", launch.MaxJobBytes)
	weights := s
	files, err := collectCheckpointFiles(t.Context(), &s)
	if err != nil || s.Graph != "" || len(files) != 1 {
		t.Errorf("got a graph of %d bytes and %d files, %v; want no graph and 1 file", len(s.Graph), len(files), err)
	}
	weights.Init = "../../../run/checkpoint/testdata/sgd.pth"
	if _, err := collectCheckpointFiles(t.Context(), &weights); !errors.Is(err, job.ErrConfig) || !strings.Contains(err.Error(), "export") {
		t.Errorf("checkpoint without a graph: got %v, want ErrConfig that suggests an export", err)
	}
}
