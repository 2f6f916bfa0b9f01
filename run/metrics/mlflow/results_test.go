package mlflow

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"mp/internal/rundir"
	"mp/run/checkpoint"
	"mp/run/metrics"
	"mp/run/result"
)

// recordAttack stores an attack on eight images, of which the first six are correct before it.
func recordAttack(t *testing.T, dir, name string, attacked byte, settings ...string) {
	t.Helper()
	row := fmt.Sprintf(`{"attack": %q, "norm": "linf", "unit": "pixel", "eps": %v, "steps": 7, "images": 8, "clean_top1": 75,
		"settings": {%s"images_sha256": "a", "checkpoint_sha256": "b", "weights": "best", "split": "val", "size": 32}}`, name, 8./255, strings.Join(settings, ""))
	header, err := checkpoint.ReadHeader(os.DirFS(dir), checkpoint.WeightsBest)
	if err != nil {
		t.Fatal(err)
	}
	attack := result.RecordedAttack{Row: json.RawMessage(row), Clean: result.ImageSet{0b11111100}, Attacked: result.ImageSet{attacked}}
	if err := (result.Record{Weights: checkpoint.WeightsBest, Checkpoint: header.ID, Attacks: []result.RecordedAttack{attack}}).Write(dir); err != nil {
		t.Fatal(err)
	}
}

// writeFinishedRun returns the directory of a run with weights. options has further JSON fields of its job, each after a comma.
func writeFinishedRun(t *testing.T, options string) string {
	t.Helper()
	dir := logEvents(t, append(runEvents("0.1"+options, 1), metrics.Event{Time: time.Now(), Kind: metrics.KindSummary, Summary: &metrics.Summary{}}))
	folder := filepath.Join(dir, rundir.CheckpointsFolder)
	state := &checkpoint.State{Model: []checkpoint.Tensor{checkpoint.FromFloat32s("w", []int64{1}, []float32{1})}}
	mkdirErr := os.Mkdir(folder, 0o755)
	_, err := checkpoint.Write(folder, "best-1", state)
	if err := errors.Join(mkdirErr, err, checkpoint.SetBest(folder, "best-1")); err != nil {
		t.Fatal(err)
	}
	return dir
}

// Results that differ in a setting never share a key, even on different runs. Equal ones do.
func TestKeysDependOnAllSettings(t *testing.T) {
	listKeys := func(trainedMean, settings string) []string {
		dir := writeFinishedRun(t, `, "mean": "`+trainedMean+`", "std": "1"`)
		writeTestFile(t, filepath.Join(dir, rundir.JobFile), "model: simplenet\n")
		recordAttack(t, dir, "pgd", 0b11100011, settings+`, "std": [1, 1, 1], `)
		return slices.Sorted(maps.Keys(new(export).readCopy(dir).listResults()))
	}
	const half = `"mean": [0.5, 0.5, 0.5]`
	usual := listKeys("0.5", half)
	for _, test := range []struct {
		trainedMean, settings string
		isEqual               bool
	}{
		{"0.5", half + `, "seed": 2, "averaged": true`, true},
		{"0.25", `"mean": [0.25, 0.25, 0.25]`, true},
		{"0.25", half, false},
		{"0.5", half + `, "precision": "bf16"`, false},
		{"0.5", half + `, "step_size": 0.1`, false},
	} {
		if got := listKeys(test.trainedMean, test.settings); slices.Equal(got, usual) != test.isEqual {
			t.Errorf("%+v: got %q, and usually %q", test, got, usual)
		}
	}
}

func TestCurrentAttackResultsAreSent(t *testing.T) {
	server, url := startFake(t)
	dir := writeFinishedRun(t, "")
	digest := regexp.MustCompile(` [0-9a-f]{8}/`)
	check := func(want map[string]string) {
		t.Helper()
		if err := SyncStored(t.Context(), Config{URL: url, Experiment: "e", Dir: dir}); err != nil {
			t.Fatal(err)
		}
		points := map[string]float64{}
		for key, value := range server.runs[0].points {
			points[digest.ReplaceAllString(key, "/")] = value
		}
		for name, value := range want {
			if got := fmt.Sprint(points["attack/linf 8_255 at 32 px/8 of val/best/"+name+" 0"]); got != value {
				t.Errorf("%s: got %s, want %s in %v", name, got, value, points)
			}
		}
	}

	recordAttack(t, dir, "pgd", 0b11100011)
	recordAttack(t, dir, "square", 0b01111000)
	check(map[string]string{"pgd-7/robust_top1": "37.5", "pgd-7/attacked_top1": "62.5", "worst of pgd-7 square-7/robust_top1": "25"})

	store := result.Read(dir, nil)
	if err := store.Withdraw([]string{store.Records[0].ID}); err != nil {
		t.Fatal(err)
	}
	remaining := map[string]string{"pgd-7/robust_top1": "NaN", "square-7/robust_top1": "50", "worst of pgd-7 square-7/robust_top1": "NaN"}
	check(remaining)

	recordAttack(t, dir, "pgd", 0b10000000, `"smoothing": {"sigma": 0.25}, `)
	check(remaining) // a smoothed classifier has keys of its own

	sent := server.points
	check(remaining)
	if server.points != sent {
		t.Errorf("%d unchanged points were sent again", server.points-sent)
	}
	if len(server.runs) != 1 || server.runs[0].status != Finished {
		t.Errorf("got %d runs with the status %s, want one finished run", len(server.runs), server.runs[0].status)
	}
}
