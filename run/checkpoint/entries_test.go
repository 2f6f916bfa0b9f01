package checkpoint

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

type (
	tuple     []any
	rawPickle string
)

// writeTorchTree writes a PyTorch file. A tree is a dictionary as a slice of alternating keys and values, a tuple,
// a string, rawPickle, or the index of a tensor whose only element is that index.
func writeTorchTree(t *testing.T, tree any) string {
	p, files := &pickler{}, map[string]string{}
	var write func(tree any)
	writeAll := func(start string, items []any, end string) {
		p.writeRaw(start)
		for _, item := range items {
			write(item)
		}
		p.writeRaw(end)
	}
	write = func(tree any) {
		switch v := tree.(type) {
		case []any:
			writeAll("}(", v, "u")
		case tuple:
			writeAll("(", v, "t")
		case int:
			tensor := FromFloat32s("", []int64{1, 1}, []float32{float32(v)})
			p.writeTensor(v, tensor)
			files["a/data/"+string(rune('0'+v))] = string(tensor.Data)
		case string:
			p.writeString(v)
		case rawPickle:
			p.writeRaw(string(v))
		}
	}
	p.writeRaw("\x80\x02")
	write(tree)
	files["a/data.pkl"] = p.b.String() + "."
	path := filepath.Join(t.TempDir(), "c.pth")
	if err := os.WriteFile(path, buildZip(t, files), 0o666); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestWeightsFlagSelectsAnEntry(t *testing.T) {
	net := func(value int) []any { return []any{"fc.weight", value} }
	ema := []any{"state_dict_ema", net(2), "state_dict", net(1), "results", []any{"confusion", 3}}
	swa := []any{"model", net(1), "swa", []any{"n_averaged", 3, "module.fc.weight", 2}}
	nested := []any{"ema", []any{"module", net(2)}, "net", net(1), "optimizer", []any{"fc", net(3)}}
	modules := []any{"model_ema.module.fc.weight", 2, "model.fc.weight", 1}
	best := []any{"model", net(1), "best_model", net(2)}
	gan := []any{"generator", net(1), "critic", net(2)}
	const seven, half = rawPickle("K\x07"), rawPickle("G\x3f\xe0\x00\x00\x00\x00\x00\x00")
	snapshots := []any{"model", net(1), "snapshots", tuple{net(2), net(3)}, "history", tuple{[]any{"confusion", 4}}}
	numbered := []any{"folds", []any{seven, net(1), half, net(2)}}
	for _, c := range []struct {
		tree    any
		weights string
		value   float32 // 0: an error
		text    string  // the entries, or part of the error
	}{
		{ema, "", 1, "state_dict_ema state_dict"},
		{ema, "state_dict_ema", 2, "state_dict_ema state_dict"},
		{ema, "best", 0, "choose one of state_dict_ema, state_dict"},
		{swa, "swa", 2, "model swa"},
		{nested, "", 1, "ema.module net"},
		{nested, "ema.module", 2, "ema.module net"},
		{[]any{"run", []any{"weights", net(1)}}, "", 1, "run.weights"},
		{[]any{"state_dict", modules}, "", 1, "state_dict.model state_dict.model_ema"},
		{[]any{"state_dict", modules}, "state_dict.model_ema", 2, "state_dict.model state_dict.model_ema"},
		{modules, "", 1, "model model_ema"},
		{best, "best", 2, "model best_model"},
		{best, "last", 1, "model best_model"},
		{gan, "", 0, "choose one with --weights"},
		{gan, "critic", 2, "generator critic"},
		{snapshots, "", 1, "model snapshots.0 snapshots.1"},
		{snapshots, "snapshots.1", 3, "model snapshots.0 snapshots.1"},
		{numbered, "", 0, "(folds.7, folds.0.5): choose one"},
		{numbered, "folds.0.5", 2, "folds.7 folds.0.5"},
		{tuple{net(1), []any{"state", []any{seven, []any{"exp_avg", 2}}}}, "", 1, "0"},
		{tuple{net(1), net(2)}, "1", 2, "0 1"},
		{tuple{1, 2}, "", 0, "contains a tuple"},
		{net(1), "best", 0, "single checkpoint"},
	} {
		selected, err := Select(writeTorchTree(t, c.tree), c.weights, WeightsBest)
		if err != nil {
			t.Fatal(err)
		}
		s, err := selected.Read()
		if c.value == 0 || err != nil {
			if c.value != 0 || !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), c.text) {
				t.Errorf("%v --weights %q: got %v, want %q", c.tree, c.weights, err, c.text)
			}
			continue
		}
		compareTensors(t, s.Model, []Tensor{FromFloat32s("fc.weight", []int64{1, 1}, []float32{c.value})})
		if got := strings.Join(s.Entries, " "); got != c.text {
			t.Errorf("%v: got entries %q, want %q", c.tree, got, c.text)
		}
	}
}

func TestLongHistoryIsRead(t *testing.T) {
	// 1.2 million memoized tuples of one float, in Python's batches of 1,000: 13 MB.
	history := "]" + strings.Repeat("("+strings.Repeat("G\x3f\xf0\x00\x00\x00\x00\x00\x00\x85\x94", 1000)+"e", 1200)
	s, err := Read(writeTorchTree(t, []any{"state_dict", []any{"w", 1}, "losses", rawPickle(history)}))
	if err != nil || len(s.Model) != 1 {
		t.Fatalf("got %v, want one tensor", err)
	}
}

func TestHistoryOfMatricesHidesNoWeights(t *testing.T) {
	var epochs, steps []any
	for i := range 2 * maxEntries {
		epochs = append(epochs, "epoch"+strconv.Itoa(i), []any{"confusion", 3})
	}
	for i := range 40_000 {
		steps = append(steps, strconv.Itoa(i), []any{"loss", "1"})
	}
	weights := []any{"steps", []any{"train", steps, "val", steps}, "model", []any{"fc.weight", 1}, "ema", []any{"module", []any{"fc.weight", 2}}}
	for name, history := range map[string][]any{"nested": {"history", epochs}, "top level": epochs} {
		s, err := Read(writeTorchTree(t, append(history, weights...)))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got, want := strings.Join(s.Entries, " "), "model ema.module"; got != want || s.Entry != "model" {
			t.Errorf("%s: got entry %q of %q, want the first of %q", name, s.Entry, got, want)
		}
	}
}
