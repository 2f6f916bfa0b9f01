package launch

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/data/layout"
	"mp/data/pack"
	"mp/run/job"
)

func TestTracesAreSharedOnlyForTheSameHyperparameters(t *testing.T) {
	traces := 0
	host := Host{RunPython: func(_ context.Context, _ []string, _ string, args ...string) error {
		var request struct {
			Output          string
			Hyperparameters map[string]string
		}
		if err := json.Unmarshal([]byte(args[0]), &request); err != nil {
			return err
		}
		traces++
		return os.WriteFile(request.Output, []byte(request.Hyperparameters["beta"]), 0o644)
	}}.WithSharedTraces()
	for _, beta := range []string{"1", "6", "1", "6"} {
		output := filepath.Join(t.TempDir(), "method.json")
		request, _ := json.Marshal(map[string]any{"output": output, "hyperparameters": map[string]string{"beta": beta}})
		if err := host.RunPython(t.Context(), nil, "methodexport", string(request)); err != nil {
			t.Fatal(err)
		}
		if got, _ := os.ReadFile(output); string(got) != beta {
			t.Errorf("got the trace of beta %s, want %s", got, beta)
		}
	}
	if traces != 2 {
		t.Errorf("traced %d times, want 2", traces)
	}
}

func TestListEqualGPUsTakesTheMostCommonType(t *testing.T) {
	a, b := GPU{Device: job.Device{Type: "a"}}, GPU{Device: job.Device{Type: "b"}}
	host := Host{Warnings: io.Discard, Machine: func() Machine { return Machine{GPUs: []GPU{a, b, b}} }}
	for gpus, want := range map[string]string{"": "1,2", "all": "1,2", "0,2": "0"} {
		if got, err := ListEqualGPUs(host, gpus); strings.Join(got, ",") != want {
			t.Errorf("--gpus %q: got %v (%v), want %s", gpus, got, err, want)
		}
	}
}

func TestDatasetsAreExaminedOncePerOptions(t *testing.T) {
	host := Host{FindPacks: func(context.Context, string, PackOptions) (pack.Packs, error) {
		return pack.Packs{Root: &layout.Root{}}, nil
	}}.WithSharedDatasets()

	examinations := 0
	for i, c := range []struct {
		dir, split string
		want       int
	}{{"a", "0.1", 1}, {"a", "0.2", 2}, {"b", "0.1", 3}, {"a", "0.1", 1}} {
		packs, err := host.FindPacks(t.Context(), c.dir, PackOptions{ValSplit: c.split})
		if err != nil {
			t.Fatal(err)
		}
		got, _ := layout.Remember(packs.Root, "fact", func() (int, error) {
			examinations++
			return examinations, nil
		})
		if got != c.want {
			t.Errorf("run %d: got the result of examination %d, want %d", i, got, c.want)
		}
		if packs.Root.HasIndex() {
			t.Errorf("run %d: the dataset claims an index, so its files would not be compared with its packs", i)
		}
	}
}
