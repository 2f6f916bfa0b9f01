package training

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/run/job"
	"mp/test/cmdtest"
)

func TestRecipesListsAndPrints(t *testing.T) {
	_, text, _ := cmdtest.Run("recipes")
	_, asJSON, _ := cmdtest.Run("recipes", "--json")
	var list struct{ Recipes []job.RecipeInfo }
	if err := json.Unmarshal([]byte(asJSON), &list); err != nil || len(list.Recipes) != len(job.RecipeNames()) {
		t.Fatalf("got %d recipes, %v", len(list.Recipes), err)
	}
	for _, r := range list.Recipes {
		for _, want := range []string{r.Name, r.Dataset, r.Source, r.Published, r.Cost} {
			if !strings.Contains(text, want) {
				t.Errorf("the list lacks %q", want)
			}
		}
	}
	if code, _, stderr := cmdtest.Run("recipes", "rice"); code == 0 || !strings.Contains(stderr, "rice2020") {
		t.Errorf("an unknown recipe: exit code %d, %q", code, stderr)
	}

	_, text, _ = cmdtest.Run("recipes", "cohen2019")
	file := filepath.Join(t.TempDir(), "job.yaml")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"--recipe", "cohen2019"}, {"--job", file}} {
		s, err := parseJob(t, nil, append(args, "d")...)
		if err != nil || s.Name != "cohen2019" || s.Model != "resnet110" || s.Std != "0.2023,0.1994,0.201" || s.Noise != 0.25 {
			t.Errorf("%q: got %+v, %v", args, s, err)
		}
	}
	if _, err := parseJob(t, nil, "d", "--recipe", "wang2023"); err == nil || !strings.Contains(err.Error(), "recipe wang2023 takes 70% of each batch") {
		t.Errorf("wang2023 without --extra-data: got %v", err)
	}
}
