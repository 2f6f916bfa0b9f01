package experiment

import (
	"bytes"
	"compress/zlib"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"mp/run/metrics"
)

// formatMethodOptions returns the options of a method with one operation. code is empty in released runs.
func formatMethodOptions(t *testing.T, code, beta, operation string) string {
	text := fmt.Sprintf(`{"name":"f","hyperparameters":{"beta":%q},"values":[[%s]]}`, beta, operation)
	return fmt.Sprintf("training-method: 'm.py:f', hyperparameters: beta=%s, method-code: %q, method-sha256: %q, method-graph: %q",
		beta, code, hashText(text), compressGraph(t, text, zlib.DefaultCompression))
}

func compressGraph(t *testing.T, text string, level int) string {
	var packed bytes.Buffer
	w, err := zlib.NewWriterLevel(&packed, level)
	check(t, err)
	_, err = w.Write([]byte(text))
	check(t, err)
	check(t, w.Close())
	return base64.StdEncoding.EncodeToString(packed.Bytes())
}

func TestNetworksAreComparedBeforeCompression(t *testing.T) {
	const options = "model: net.safetensors, seed: %d, graph: %q"
	first := `{"values":[` + strings.Repeat(`["relu"],`, 50) + `]}`
	for second, want := range map[string]string{first: "[]", strings.Replace(first, "relu", "gelu", 1): "[model-sha256]"} {
		runs := t.TempDir()
		newTestRun(t, runs, "a", fmt.Sprintf(options, 0, compressGraph(t, first, zlib.BestCompression)))
		newTestRun(t, runs, "b", fmt.Sprintf(options, 1, compressGraph(t, second, zlib.NoCompression)))
		if got := fmt.Sprint(readTable(t, runs, Config{}).Options); got != want {
			t.Errorf("got the columns %s, want %s", got, want)
		}
	}
}

func TestEditedMethodIsNoAblation(t *testing.T) {
	for _, c := range []struct{ name, firstCode, code, beta, operation, want string }{
		{"ablation", "a", "a", "3.0", `"mul",1,9.0`, "[method.beta]"},
		{"edit", "a", "b", "3.0", `"div",1,3.0`, "[method.beta method-sha256]"},
		{"edited constant", "a", "b", "3.0", `"mul",1,9.0`, "[method.beta method-sha256]"},
		{"refactoring", "a", "b", "3.0", `"mul",1,3.0`, "[method.beta]"},
		{"refactoring between seeds", "a", "b", "1.0", `"mul",1,1.0`, "[]"},
		{"edited library", "a", "a", "1.0", `"div",1,1.0`, "[method-sha256]"},
		{"released ablation", "", "", "3.0", `"mul",1,3.0`, "[method.beta]"},
		{"released edit", "", "", "3.0", `"div",1,3.0`, "[method.beta method-sha256]"},
	} {
		t.Run(c.name, func(t *testing.T) {
			runs := t.TempDir()
			newTestRun(t, runs, "a", formatMethodOptions(t, c.firstCode, "1.0", `"mul",1,1.0`))
			newTestRun(t, runs, "b", "seed: 1, "+formatMethodOptions(t, c.code, c.beta, c.operation))
			if got := fmt.Sprint(readTable(t, runs, Config{}).Options); got != c.want {
				t.Errorf("got the columns %s, want %s", got, c.want)
			}
		})
	}
}

func TestNoColumnHidesAnEdit(t *testing.T) {
	for _, option := range []string{"lr: 0.3", "extra-data: more, extra-fraction: 0.5", "fit: pad"} {
		t.Run("dataset behind "+option, func(t *testing.T) {
			runs := t.TempDir()
			newTestRun(t, runs, "a", "")
			edited := newTestRun(t, runs, "b", "")
			edited.data = "edited"
			edited.train(0, option)
			checkRows(t, readTable(t, runs, Config{}), "[1 1]", "data-sha256")
		})
	}
	t.Run("attack behind eps", func(t *testing.T) {
		runs := t.TempDir()
		r := newTestRun(t, runs, "a", "")
		r.attack(half, `"batch_size":50`, `"function_sha256":"old"`)
		r.attack(half, `"batch_size":50`, `"function_sha256":"new"`, fmt.Sprint(8./255), "0.1")
		checkRows(t, readTable(t, runs, Config{}), "[1 1]", "function_sha256 new")
	})
	t.Run("method among many options", func(t *testing.T) {
		runs := t.TempDir()
		newTestRun(t, runs, "a", formatMethodOptions(t, "a", "1.0", `"mul"`))
		newTestRun(t, runs, "b", formatMethodOptions(t, "b", "2.0", `"div"`))
		newTestRun(t, runs, "c", "lr: 0.3, epochs: 70, mixup: 0.1, batch-size: 8")
		checkRows(t, readTable(t, runs, Config{}), "[1 1 1]", "--hyperparameters beta=2.0, method-sha256 ")
	})
}

func TestTableNamesWhatSelectedTheBestWeights(t *testing.T) {
	heldOut := func(r *testRun) {
		robust := &metrics.Robust{Attack: "PGD-10", Norm: "linf", Eps: "8/255", Images: 64}
		r.log(metrics.Event{Kind: metrics.KindValidation, Validation: &metrics.Validation{Epoch: 1, Images: 100, Robust: robust}})
	}
	for _, c := range []struct {
		name         string
		change       func(*testRun)
		want         string
		isOptimistic bool
	}{
		{"validation", func(r *testRun) { r.attack(half) }, "top-1 accuracy on the 100 validation images", true},
		{"test", func(r *testRun) { r.attack(half, `"val"`, `"test"`) }, "top-1 accuracy on the 100 validation images", false},
		{"last", func(r *testRun) { r.attack(half, "best", "last") }, "", false},
		{"metric", func(r *testRun) { r.train(0, "best-metric: macro-f1") }, "macro-f1 on the 100 validation images", true},
		{"fine-tuning", func(r *testRun) { r.train(0, "recipe: finetune, init: w.pth") }, "loss on the 100 validation images", true},
		{"held out", heldOut, "accuracy under PGD-10 linf 8/255 on 64 held-out training images", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			runs := t.TempDir()
			c.change(newTestRun(t, runs, "a", ""))
			table := readTable(t, runs, Config{})
			checkRows(t, table, "[1]", c.want)
			if got := table.Rows[0].Selection; got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
			if got := strings.Contains(table.Layout().Text(), "optimistic"); got != c.isOptimistic {
				t.Errorf("warns: %t, want %t", got, c.isOptimistic)
			}
		})
	}
}

func TestTableNotesSharedInitialWeights(t *testing.T) {
	const exported = "model: net.safetensors, init: inputs/net.safetensors"
	for options, want := range map[string]bool{
		exported: true, exported + ", init-by-seed: true": false, exported + ", pretrained: timm/net@0123": false, "model: resnet8": false,
	} {
		runs := t.TempDir()
		newTestRun(t, runs, "a", options)
		newTestRun(t, runs, "b", options+", seed: 1")
		if got := strings.Contains(readTable(t, runs, Config{}).Layout().Text(), "seeds=range(5)"); got != want {
			t.Errorf("%s: has the note: %t, want %t", options, got, want)
		}
	}
}

// Releases up to a38c6559 kept the best checkpoint when the method changed.
func TestTableNotesBestWeightsOfAnEarlierMethod(t *testing.T) {
	for options, want := range map[string]bool{"adversarial: trades": true, "adversarial: pgd, lr: 0.5": false} {
		runs := t.TempDir()
		r := newTestRun(t, runs, "a", "epochs: 2, adversarial: pgd")
		r.updates = 20
		r.train(10, "epochs: 2, "+options)

		table := readTable(t, runs, Config{Columns: []string{byEpoch}})
		text := table.Layout().Text()
		if got := strings.Contains(text, "epoch 1, before its method changed (adversarial pgd -> trades)"); got != want {
			t.Errorf("%s: has the note: %t, want %t:\n%s", options, got, want, text)
		}
		cells := table.Layout().Rows
		if i := slices.Index(cells[0], byEpoch); i < 0 || cells[1][i] != "1" {
			t.Errorf("%s: want a column with epoch 1:\n%s", options, text)
		}
	}
}

func TestTableNotesTheGPUWarningOfATraining(t *testing.T) {
	const warning = "GPU check: conv2d is imprecise"
	runs := t.TempDir()
	r := newTestRun(t, runs, "a", "")
	for range 2 { // once for each worker
		r.log(metrics.Event{Kind: metrics.KindMessage, Message: &metrics.Message{Topic: metrics.TopicGPUCheck, Text: warning}})
	}

	notes := strings.Join(readTable(t, runs, Config{}).ListWarnings(), "\n")
	if got := strings.Count(notes, warning); got != 1 {
		t.Errorf("got the warning %d times, want once:\n%s", got, notes)
	}
}

func TestNoisyValidationIsLabelled(t *testing.T) {
	runs := t.TempDir()
	newTestRun(t, runs, "plain", "")
	newTestRun(t, runs, "noisy", "noise: 0.25")
	table := readTable(t, runs, Config{})
	checkRows(t, table, "[1 1]", "val with noise 0.25")

	i := slices.IndexFunc(table.Notes, func(n Note) bool { return strings.Contains(n.Text, "Gaussian noise 0.25") })
	if i < 0 {
		t.Fatalf("got the notes %v, want one on the noise", table.Notes)
	}
	if got := table.Notes[i].Runs; len(got) != 1 {
		t.Errorf("got a note on %v, want only the noisy run", got)
	}
}
