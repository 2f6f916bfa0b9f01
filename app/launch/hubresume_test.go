package launch

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"mp/coordinator/server"
	"mp/model/hub"
	"mp/run/checkpoint"
	"mp/run/job"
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

func TestResumedHubRunKeepsItsGraph(t *testing.T) {
	state, err := checkpoint.Read("../../model/testdata/format1.safetensors")
	if err != nil {
		t.Fatal(err)
	}
	dir, converted := t.TempDir(), hub.Model{Path: filepath.Join(t.TempDir(), "name.safetensors"), Pinned: "owner/name@1"}
	convertWith := func(key string) error {
		state.Meta.Network = strings.Replace(state.Meta.Network, "{", "{"+key+",", 1)
		return checkpoint.Export(converted.Path, state)
	}
	host := Host{FetchModel: func(context.Context, string, int) (hub.Model, error) { return converted, nil }}
	if err := convertWith(`"hub":{"depth":1}`); err != nil {
		t.Fatal(err)
	}
	first, err := Resolve(t.Context(), host, Request{Data: "images", Flags: parseFlags(t, "model=owner/name")})
	if err := errors.Join(err, server.WriteJob(dir, first), convertWith(`"structure":{}`)); err != nil {
		t.Fatal(err)
	}
	b := builder{host: host, Plan: Plan{Request: Request{Flags: parseFlags(t, "model=owner/name", "resume="+dir), Local: &Local{}}}}
	if err := b.resolveOptions(t.Context()); err != nil {
		t.Fatal(err)
	}
	if b.Spec.Graph != first.Graph {
		t.Error("the resumed run has the graph of the new conversion")
	}
}
