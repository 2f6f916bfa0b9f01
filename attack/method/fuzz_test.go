package method

import (
	"errors"
	"os"
	"reflect"
	"testing"
)

// A job stores a method's Text, so a worker must read the same method from it as the submitter did from the file.
func FuzzMethod(f *testing.F) {
	everything, err := os.ReadFile("../../worker/train/testdata/everything.json")
	if err != nil {
		f.Fatal(err)
	}
	const short = `{"version":1,"name":"m","hyperparameters":{"a":"1"},"warnings":["w"],"values":[["mp.images",0],["mp.net","%0","train",null],` +
		`["mp.table","%1","t",[2]],["mp.mean_by_class","%1","t"],["mp.normal","%1",7],["mp.log","%4","n"],["mp.result","%1","%1",["%3","%5"]]]}`
	for _, seed := range []string{string(everything), short} {
		if _, err := Read(seed); err != nil {
			f.Fatal(err)
		}
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		m, err := Read(text)
		if err != nil {
			if !errors.Is(err, ErrInvalid) {
				t.Fatalf("got %v, want ErrInvalid", err)
			}
			return
		}
		again, err := Read(m.Text)
		if err != nil {
			t.Fatal(err)
		}
		describe := func(m *Method) []any { return []any{m.Text, m.Views, m.uses, m.streams, m.scalars, m.tables, m.rows} }
		if !reflect.DeepEqual(describe(again), describe(m)) {
			t.Errorf("the stored method is %v, want %v", describe(again), describe(m))
		}
		if m.Views < 1 || m.Views > maxViews || m.RowWidth() < 0 || m.RowWidth() > maxNames*maxRowElements {
			t.Errorf("%d views and rows of %d elements exceed the limits", m.Views, m.RowWidth())
		}
	})
}
