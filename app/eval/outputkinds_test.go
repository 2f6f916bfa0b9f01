package eval

import (
	"os"
	"path/filepath"
	"testing"

	"mp/internal/outputs"
)

func writeText(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestATableWithAnAddedColumnIsTheUsers(t *testing.T) {
	predictions := PredictionsKind(PredictionsForm{})
	for _, c := range []struct {
		kind         outputs.Kind
		header, rows string
	}{
		{predictions, "image,class,probability", "a.png,cat,1"},
		{predictions, "image,class,probability,class_2,probability_2,path", "a.png,cat,1,dog,0,p/a.png"},
		{predictions, `image,class,probability,probability_cat,"probability_a, ""b""",original_name`, "0,cat,1,1,0,a.png"},
		{mistakesKind(), "image,path,split,class,class_probability,predicted,probability,original_name", "a.png,a.png,val,cat,0,dog,1,"},
		{listParts(false, false)[classesFile], "class,support,predicted,precision,recall,f1,auc", "cat,1,1,1,1,1,"},
		{ConfusionKind(), "class,predicted,images", "cat,dog,1"},
		{ConfusionKind(), "class,cat,dog", "cat,1,0\ndog,0,1"},
	} {
		for text, want := range map[string]bool{
			c.header + "\n" + c.rows + "\n":                 true,
			c.header + ",class_checked\n" + c.rows + ",1\n": false,
			c.header + "\n" + c.rows + ",relabel\n":         false,
		} {
			if got := c.kind.Describes(writeText(t, t.TempDir(), "table.csv", text)); got != want {
				t.Errorf("%q is %s: got %t, want %t", text, c.kind.Name, got, want)
			}
		}
	}
}

func TestPredictionsDoNotReplaceLabels(t *testing.T) {
	const labels = "cat/a.png 0\ndog/b.png 1\n"
	dir := t.TempDir()
	writeText(t, dir, "set/cat/a.png", "image")
	writeText(t, dir, "set/dog/b.png", "image")
	for _, c := range []struct {
		name, text               string
		withOneIndex, isRecorded bool
		want                     bool
	}{
		{name: "list.txt", text: labels},
		{name: "list.txt", text: labels, withOneIndex: true, want: true},
		{name: "set/list.txt", text: labels, withOneIndex: true},
		{name: "set/own.txt", text: labels, isRecorded: true, want: true},
		{name: "train.txt", text: "set/cat/a.png 0\n", withOneIndex: true},
		{name: "set.txt", text: "set/cat/a.png 0\n", withOneIndex: true, want: true},
		{name: "set/list.txt", text: "cat/a.png 0 1\ndog/b.png 1 0\n", want: true},
		{name: "set/list.txt", text: "cat/a.png 0 1\ndog/b.png 1\n"},
		{name: "list.txt", text: "cat/a.png\tcat 99.0 %\n", want: true},
		{name: "list.csv", text: "image,path\na.png,cat/a.png\n"},
	} {
		path := writeText(t, dir, c.name, c.text)
		if c.isRecorded {
			if err := outputs.Record(filepath.Dir(path), []string{filepath.Base(path)}); err != nil {
				t.Fatal(err)
			}
		}
		if got := PredictionsKind(PredictionsForm{WithOneIndex: c.withOneIndex}).Describes(path); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}
