package adversarial

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"mp/attack/measure"
	"mp/data/input"
)

// Whatever follows a journal's header, only results of the right shape are resumed, and the next one is stored after them.
func FuzzJournal(f *testing.F) {
	const valid = `{"Clean":[[1]],"After":[[0]],"Linf":[1],"L2":[1],"L1":[1],"Kept":[0],"Pixels":"AACAPw=="}` + "\n"
	f.Add(valid + valid + `{"Clean":[[1`)
	f.Add(valid + "{}\n" + valid)
	path := filepath.Join(f.TempDir(), JournalFile)
	next := measure.Result{Clean: [][]int{{2}}, Attacked: [][]int{{3}}, Linf: []float64{1}, L2: []float64{2}, L1: []float64{3}}
	f.Fuzz(func(t *testing.T, lines string) {
		open := func() *partJournal {
			j := &partJournal{}
			j.Path = path
			fitsPart := func(_ int, r measure.Result) bool { return r.CheckShapes(1, input.Spec{Size: 1, Channels: 1}) == nil }
			if err := j.read(fitsPart); err != nil {
				t.Fatal(err)
			}
			return j
		}
		if err := os.WriteFile(path, []byte("[]\n"+lines), 0o644); err != nil {
			t.Fatal(err)
		}
		j := open()
		defer j.Close()
		for _, r := range j.results {
			if len(r.Clean) != 1 || len(r.Attacked) != 1 || len(r.Images) != len(r.Kept) {
				t.Errorf("resumed %+v for one image", r)
			}
		}
		if err := j.append(next); err != nil {
			t.Fatal(err)
		}
		if got := open().results; len(got) != len(j.results)+1 || !reflect.DeepEqual(got[len(got)-1], next) {
			t.Errorf("after %d results and another, the journal has %+v", len(j.results), got)
		}
	})
}
