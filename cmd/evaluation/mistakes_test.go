package evaluation

import (
	"bytes"
	"fmt"
	"image/png"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/internal/exitcode"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
	"mp/test/testenv"
)

// colorClasses are in sorted order, and need quoting or escaping in CSV.
func colorClasses() []string { return []string{"=1+1", "blue, dark", "green"} }

// writeColorImage writes dark noise with one bright channel, which is its true class.
func writeColorImage(t *testing.T, path string, seed uint64, class int) {
	t.Helper()
	m := cmdtest.Noise(seed)
	for i, v := range m.Pix {
		if channel := i % 4; channel == class {
			m.Pix[i] = 255 - byte(seed) - v/8
		} else if channel != 3 {
			m.Pix[i] = v / 4
		}
	}
	var file bytes.Buffer
	if err := png.Encode(&file, m); err != nil {
		t.Fatal(err)
	}
	if err := eval.WriteFile(path, file.Bytes()); err != nil {
		t.Fatal(err)
	}
}

// writeColorModel writes a simplenet whose layers pass on their first three channels, so that it
// predicts the brightest one. A trained model's mistakes would depend on the processor.
func writeColorModel(t *testing.T, dir string) string {
	t.Helper()
	path := cmdtest.UntrainedNetwork(t, dir, "simplenet", 3)
	state, err := checkpoint.Read(path)
	if err != nil {
		t.Fatal(err)
	}
	for i, p := range state.Model {
		values := make([]float32, ops.Numel(p.Shape))
		for c := int64(0); c < 3 && len(p.Shape) > 1; c++ {
			taps := ops.Numel(p.Shape) / p.Shape[0] / p.Shape[1]
			values[(c*p.Shape[1]+c)*taps+taps/2] = 1
		}
		state.Model[i] = checkpoint.FromFloat32s(p.Name, p.Shape, values)
	}
	if err := checkpoint.Export(path, state); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestErrorAnalysis(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	photos, classes := filepath.Join(dir, "photos"), colorClasses()
	var planted []string
	for i := range 90 {
		label, class := i%3, i%3
		path := filepath.Join(photos, classes[label], fmt.Sprintf("%02d.png", i))
		if label == 1 && i < 15 {
			class, planted = 2, append(planted, path)
		}
		writeColorImage(t, path, uint64(i), class)
	}
	run := cmdtest.Train(t, "train", photos, "--model", "simplenet", "--init", writeColorModel(t, dir), "--lr", "1e-9", "--cpu", "--workers", "1", "--threads", "1",
		"--epochs", "1", "--shards", "1", "--val-split", "40%", "--pictures=false", "--runs", filepath.Join(dir, "runs"), "--json").Directory

	t.Run("mistakes finds wrong labels in both splits", func(t *testing.T) {
		var got eval.Mistakes
		out := filepath.Join(dir, "mistakes.csv")
		cmdtest.RunJSON(t, &got, "mistakes", run, "--threads", "1", "--top", "6", "--out", out)
		var found, splits []string
		for _, split := range got.Splits {
			splits = append(splits, split.Split)
			for _, m := range split.Contradicted {
				found = append(found, m.Path)
				if m.Class != classes[1] || m.Predicted != classes[2] || m.ClassProbability >= m.Probability {
					t.Errorf("%s: %+v", split.Split, m)
				}
			}
			if split.Misclassified == 0 {
				t.Errorf("no wrong label in split %s", split.Split)
			}
		}
		slices.Sort(found)
		if !slices.Equal(found, planted) || !slices.Equal(splits, []string{"train", "val"}) {
			t.Fatalf("found %q in %q, want %q", found, splits, planted)
		}
		if train := got.Splits[0]; len(train.Contradicted)+len(train.Uncertain) != 6 || train.Images+got.Splits[1].Images != 90 {
			t.Errorf("%+v", got.Splits)
		}
		if rows := readCSV(t, out); len(rows) != 1+len(planted) || rows[1][1] != got.Splits[0].Contradicted[0].Path {
			t.Errorf("CSV: %q", rows)
		}
		_, stdout, _ := cmdtest.Run("mistakes", run, "--threads", "1", "--split", "val", "--top", "1")
		if strings.Count(stdout, ".png") != 1 || !strings.Contains(stdout, got.Splits[1].Contradicted[0].Path) {
			t.Errorf("--split val --top 1:\n%s", stdout)
		}
	})

	t.Run("evaluate has the metrics of these mistakes", func(t *testing.T) {
		got := cmdtest.Evaluate(t, run, "--split", "all")
		want := [][3]float64{{100, 100, 100}, {100, 100 * 25. / 30, 100 * 50. / 55}, {100 * 30. / 35, 100, 100 * 60. / 65}}
		for i, c := range got.PerClass {
			if c.Name != classes[i] || c.Support != 30 || [3]float64{c.Precision, c.Recall, c.F1} != want[i] || c.AUC == nil {
				t.Errorf("class %d: %+v, want precision, recall and F1 %v", i, c, want[i])
			}
		}
		if len(got.PerClass) != 3 || math.Abs(got.BalancedAccuracy-100*85./90) > 1e-9 {
			t.Errorf("%+v", got.Summary)
		}
		_, stdout, _ := cmdtest.Run("evaluate", run, "--threads", "1", "--split", "all")
		cmdtest.WantAll(t, stdout, "balanced accuracy   94.44 %", "mp mistakes "+run+"\n", "mp ui "+run)
		if strings.Contains(stdout, "top-5") || strings.Index(stdout, classes[1]) > strings.Index(stdout, classes[0]) {
			t.Errorf("want no top-5, and the worst class first:\n%s", stdout)
		}
	})

	t.Run("the report of three classes has no top-5", func(t *testing.T) {
		got, _ := runReport(t, exitcode.Done, run, "--no-compute")
		if page, err := os.ReadFile(got.HTML); err != nil || !bytes.Contains(page, []byte("val top-1")) || bytes.Contains(page, []byte("top-5")) {
			t.Errorf("want a table of epochs without top-5 (%v)", err)
		}
	})

	t.Run("predict writes CSV", func(t *testing.T) {
		escaped := []string{"'" + classes[0], classes[1], classes[2]}
		for top, header := range map[string]string{
			"2": "image|class|probability|class_2|probability_2",
			"9": "image|class|probability|class_2|probability_2|class_3|probability_3",
			"0": "image|class|probability|probability_=1+1|probability_blue, dark|probability_green",
		} {
			var got eval.Predictions
			out := filepath.Join(dir, "predictions.CSV")
			cmdtest.RunJSON(t, &got, "predict", run, photos, "--threads", "1", "--top", top, "--out", out)
			rows := readCSV(t, out)
			if strings.Join(rows[0], "|") != header+"|path" || len(rows) != 91 {
				t.Fatalf("--top %s: %d rows with the header %q", top, len(rows), rows[0])
			}
			for i, p := range got.Images {
				row := rows[i+1]
				if row[0] != p.Image || row[1] != escaped[p.Labels[0]] {
					t.Fatalf("--top %s: row %q for %+v", top, row, p)
				}
				for rank, label := range p.Labels {
					column := 2 + 2*rank
					if top == "0" {
						column = 3 + label
					}
					if v, err := strconv.ParseFloat(row[column], 64); err != nil || math.Abs(v-p.Probabilities[rank]) > 1e-6 {
						t.Fatalf("--top %s: row %q for %+v", top, row, p)
					}
				}
			}
		}
	})

	t.Run("attack leads with the lower accuracy and ranks the classes", func(t *testing.T) {
		// Towards the most confident class, the course attack only strengthens each prediction.
		args := []string{"--checkpoint", run, "--attack", "course,pgd", "--eps", "255/255", "--steps", "3", "--step-size", "128/255", "--target", "most", "--images", "9"}
		out := filepath.Join(dir, "attacked")
		rows := runAttackRows(t, photos, append(args, "--out", out)...)
		course, pgd := rows[0], rows[1]
		if pgd.Top1+5 >= course.Top1 {
			t.Fatalf("%+v", rows)
		}
		images, correct := map[string]int{}, map[string]int{}
		for _, line := range readCSV(t, filepath.Join(out, "images.csv"))[1:] {
			key := line[0] + strings.TrimPrefix(line[5], "'")
			images[key]++
			if line[5] == line[7] {
				correct[key]++
			}
		}
		for _, row := range rows {
			for _, c := range row.PerClass {
				key := row.Attack + c.Name
				if c.Support != images[key] || c.Top1 != 100*float64(correct[key])/float64(images[key]) || c.Top1 < row.WorstClass.Top1 {
					t.Errorf("%s: %+v, but %d of %d are correct; the worst is %+v", row.Attack, c, correct[key], images[key], row.WorstClass)
				}
			}
			if len(row.PerClass) != 3 || !slices.Contains(row.PerClass, row.WorstClass) {
				t.Errorf("%+v", row)
			}
		}
		_, stdout, _ := cmdtest.Run(append([]string{"attack", photos, "--threads", "1", "--every-step", "--verbose"}, args...)...)
		cmdtest.WantAll(t, stdout, fmt.Sprintf("Robust top-1: %.1f %% (", pgd.Top1), "The strongest attack is pgd", "Classes by top-1 under pgd")
	})

	t.Run("attack leads with the worst case per image", func(t *testing.T) {
		out := filepath.Join(dir, "combined")
		_, stdout, _ := cmdtest.Run("attack", photos, "--threads", "1", "--checkpoint", run, "--attack", "fgsm,pgd", "--steps", "2", "--images", "9", "--out", out, "--quiet")
		wrong := map[string]bool{}
		for _, line := range readCSV(t, filepath.Join(out, "images.csv"))[1:] {
			if image, class, before, after := line[4], line[5], line[6], line[7]; before != class || after != class {
				wrong[image] = true
			}
		}
		if want := fmt.Sprintf("Robust top-1: %.1f %% (", 100*float64(9-len(wrong))/9); !strings.HasPrefix(stdout, want) {
			t.Errorf("want %q:\n%s", want, stdout)
		}
		cmdtest.WantAll(t, stdout, "Worst case per image under fgsm + pgd")
	})

	t.Run("Python agrees with scikit-learn and takes Pillow images", func(t *testing.T) {
		python, bin := testenv.PeersPython(t), t.TempDir()
		self, err := os.Executable()
		if err == nil {
			err = os.Symlink(self, filepath.Join(bin, "mp"))
		}
		if err != nil {
			t.Fatal(err)
		}
		c := exec.Command(python, "testdata/analysis.py", run, photos)
		c.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
		if out, err := c.CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})

	t.Run("invalid flags", func(t *testing.T) {
		for _, args := range [][]string{{"mistakes", run, "--top", "-1"}, {"predict", run, "--top", "-1"}, {"mistakes", run, "--out", "x.txt"}} {
			if code, _, stderr := cmdtest.Run(args...); code != exitcode.BadInput || !strings.Contains(stderr, args[2]+" "+args[3]) {
				t.Errorf("%q: code %d, %q", args, code, stderr)
			}
		}
	})
}
