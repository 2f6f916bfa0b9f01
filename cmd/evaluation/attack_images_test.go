package evaluation

import (
	"encoding/csv"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/eval/adversarial"
	"mp/internal/exitcode"
	"mp/test/cmdtest"
)

func readCSV(t *testing.T, path string) [][]string {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	table, err := csv.NewReader(f).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return table
}

func readJSONFile(t *testing.T, path string, into any) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// The per-image results agree with the summary row and the confusion matrix.
func TestAttackWritesPerImageResults(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	out := filepath.Join(t.TempDir(), "out")
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "fgsm", "--eps", "16/255", "--smallest-eps", "--threads", "1", "--out", out, "--json")
	var got adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil {
		t.Fatalf("code %d, stderr %q: %v", code, stderr, err)
	}
	var all struct{ Attacks []adversarial.Details }
	readJSONFile(t, filepath.Join(out, "images.json"), &all)
	row, images := got.Rows[0], all.Attacks[0]
	correct, matrixTotal := 0, 0
	for _, m := range images.Images {
		if m.After == m.Class {
			correct++
		}
		switch {
		case m.Before != m.Class:
			if m.MinimalEps == nil || *m.MinimalEps != 0 {
				t.Errorf("%+v was misclassified before the attack: want a minimal eps of 0", m)
			}
		case m.After != m.Class && (m.MinimalEps == nil || !(*m.MinimalEps > 0 && *m.MinimalEps <= row.Eps)):
			t.Errorf("%+v is misclassified at an eps of %g: want a minimal eps of at most that", m, row.Eps)
		case m.After == m.Class && m.MinimalEps != nil:
			t.Errorf("%+v is still classified correctly: want no minimal eps", m)
		}
	}
	for _, l := range images.Transitions {
		matrixTotal += l.Images
	}
	if accuracy := 100 * float64(correct) / 6; len(images.Images) != 6 || matrixTotal != 6 || accuracy != row.Top1 {
		t.Errorf("%d images, %d in the confusion matrix, %g %% correct; want 6, 6 and %g", len(images.Images), matrixTotal, accuracy, row.Top1)
	}
	if table := readCSV(t, filepath.Join(out, "images.csv")); len(table) != 7 || table[1][4] != images.Images[0].Image {
		t.Errorf("images.csv is %q", table)
	}
	if table := readCSV(t, filepath.Join(out, "fgsm-classes.csv")); len(table) != 5 || len(table[0]) != 5 {
		t.Errorf("fgsm-classes.csv is %q, want a matrix of 4 classes", table)
	}
	for _, name := range []string{"fgsm-classes.png", "smallest-eps.png"} {
		if _, err := os.Stat(filepath.Join(out, name)); err != nil {
			t.Error(err)
		}
	}
}

// An interrupted attack resumes from its journal and gives the same results as an uninterrupted
// one.
func TestAttackResumes(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	out := filepath.Join(t.TempDir(), "out")
	args := []string{"attack", dir, "--checkpoint", weights, "--attack", "pgd,fgsm", "--steps", "2", "--batch-size", "2", "--threads", "1", "--json"}
	if err := os.MkdirAll(filepath.Join(out, "attack.json", "in the way"), 0o755); err != nil { // makes the final write fail
		t.Fatal(err)
	}
	code, _, stderr := cmdtest.Run(append(args, "--out", out)...)
	journal := filepath.Join(out, adversarial.JournalFile)
	text, err := os.ReadFile(journal)
	if code == 0 || err != nil || strings.Count(string(text), "\n") != 1+6 {
		t.Fatalf("code %d, %q, a journal of %d lines, %v; want a failure and 7 lines", code, stderr, strings.Count(string(text), "\n"), err)
	}
	if err := os.RemoveAll(filepath.Join(out, "attack.json")); err != nil {
		t.Fatal(err)
	}
	lines := strings.SplitAfter(string(text), "\n")
	if err := os.WriteFile(journal, []byte(strings.Join(lines[:4], "")+lines[4][:20]), 0o644); err != nil { // truncated in mid-line
		t.Fatal(err)
	}
	if code, _, stderr := cmdtest.Run(append(args, "--out", out, "--seed", "3")...); code != exitcode.BadInput || !strings.Contains(stderr, "different settings (the attacks or their options)") {
		t.Errorf("another seed: code %d, %q", code, stderr)
	}
	code, stdout, stderr := cmdtest.Run(append(args, "--out", out)...)
	if code != exitcode.Done || !strings.Contains(stderr, "resuming an interrupted attack") {
		t.Fatalf("code %d, %q", code, stderr)
	}
	if _, err := os.Stat(journal); !os.IsNotExist(err) {
		t.Errorf("the journal was not removed: %v", err)
	}
	_, uninterrupted, _ := cmdtest.Run(args...)
	if a, b := stripTimings(t, stdout), stripTimings(t, uninterrupted); a != b {
		t.Errorf("resumed:\n%s\nuninterrupted:\n%s", a, b)
	}
}

// stripTimings returns a JSON result with its durations set to zero.
func stripTimings(t *testing.T, text string) string {
	t.Helper()
	var r adversarial.Result
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		t.Fatal(err)
	}
	for i := range r.Rows {
		r.Rows[i].Seconds = 0
	}
	out, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func TestAutoAttackWritesModelCard(t *testing.T) {
	t.Parallel()
	dir, weights := newAttackFixture(t)
	out := filepath.Join(t.TempDir(), "out")
	code, stdout, stderr := cmdtest.Run("attack", dir, "--checkpoint", weights, "--attack", "autoattack", "--norm", "l1", "--eps", "12", "--steps", "2", "--images", "2", "--threads", "1", "--out", out, "--json",
		"--precision", "fp64", "--restarts", "2")
	var got adversarial.Result
	if err := json.Unmarshal([]byte(stdout), &got); code != exitcode.Done || err != nil || len(got.Cards) != 1 {
		t.Fatalf("code %d, %d cards, stderr %q: %v", code, len(got.Cards), stderr, err)
	}
	var card map[string]any
	readJSONFile(t, filepath.Join(out, adversarial.CardFile), &card)
	for name, want := range map[string]any{"dataset": "set", "architecture": "simplenet", "name": "net", "eps": "12", "threat_model": "L1", "number_forward_passes": 1.} {
		if card[name] != want {
			t.Errorf("%s is %v, want %v", name, card[name], want)
		}
	}
	if note, _ := card["footnote"].(string); !strings.Contains(note, "2 steps instead of AutoAttack's 100; 2 of 6 images; computed in fp64") || !strings.Contains(note, "--restarts") {
		t.Errorf("the footnote %q does not list the nonstandard settings", note)
	}
	if got.Rows[0].L1 > 12 {
		t.Errorf("the images changed by %g in l1, want 12 at most", got.Rows[0].L1)
	}
}
