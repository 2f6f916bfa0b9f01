package launch

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/checkpoint"
	"mp/run/job"
)

// writeCheckpointOf returns the path of a checkpoint that has the job s.
func writeCheckpointOf(t *testing.T, s job.Spec) string {
	t.Helper()
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	weights := []checkpoint.Tensor{{Name: "w", DType: checkpoint.F32, Shape: []int64{1, 2}, Data: make([]byte, 8)}}
	path, err := checkpoint.Write(t.TempDir(), "update-00000001", &checkpoint.State{Model: weights, Meta: checkpoint.Meta{Arch: s.Model, Job: text}})
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func TestInitKeepsFineTuning(t *testing.T) {
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, []byte("epochs: 3"), 0o644); err != nil {
		t.Fatal(err)
	}
	released := job.Spec{Model: job.ModelSimpleNet, Recipe: job.RecipeFinetune, BatchSize: 16, LinearProbe: true}
	tuned := released
	tuned.TiesByLoss = true
	fromScratch := tuned
	fromScratch.Recipe = job.RecipeFast

	for name, c := range map[string]struct {
		parent      job.Spec
		files       []string
		flags, want string
	}{
		"fine-tuned":              {parent: tuned, want: "finetune"},
		"job file":                {parent: tuned, files: []string{file}, want: "finetune"},
		"adversarial":             {parent: tuned, flags: "adversarial=pgd", want: "finetune"},
		"conflict with the probe": {parent: tuned, flags: "schedule-clock=epoch", want: "finetune"},
		"conflict with AdamW":     {parent: tuned, flags: "nesterov=true", want: "best"},
		"explicit recipe":         {parent: tuned, flags: "recipe=best", want: "best"},
		"part of another model":   {parent: tuned, flags: "model=scenenet init-partial=true", want: "best"},
		"trained from scratch":    {parent: fromScratch, want: "best"},
		"released run":            {parent: released, want: "finetune"},
		"released grid":           {parent: released, files: []string{file}, want: "best"},
	} {
		t.Run(name, func(t *testing.T) {
			flags := parseFlags(t, append(strings.Fields(c.flags), "init="+writeCheckpointOf(t, c.parent))...)
			s, err := Resolve(t.Context(), Host{}, Request{Data: "photos", JobFiles: c.files, Flags: flags})
			if err != nil {
				t.Fatal(err)
			}
			if s.Recipe != c.want {
				t.Errorf("got the recipe %s, want %s", s.Recipe, c.want)
			}
		})
	}
}
