package checkpoint

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"mp/internal/rundir"
)

func TestSelect(t *testing.T) {
	run := filepath.Join(t.TempDir(), "run [1]")
	dir := filepath.Join(run, rundir.CheckpointsFolder)
	weights := []Tensor{FromFloat32s("w", []int64{1}, []float32{1})}
	write := func(name string, optimizer []Tensor, point func(dir, name string) error) string {
		t.Helper()
		path, err := Write(dir, name, &State{Model: weights, Optimizer: optimizer, Meta: Meta{Job: []byte(`{"ema":0.9}`)}})
		if err = errors.Join(err, point(dir, name)); err != nil {
			t.Fatal(err)
		}
		return path
	}
	check := func(path, want, byDefault, wantPath, wantWeights string, warns bool) {
		t.Helper()
		s, err := Select(path, want, byDefault)
		if wantPath == "" {
			if err == nil && s.Entry != "" { // a file's entries are known once it is read
				_, err = s.Read()
			}
			if !errors.Is(err, ErrFormat) {
				t.Errorf("%s, %q: got %+v, %v, want ErrFormat", path, want, s, err)
			}
			return
		}
		wantSelection := s.Path == wantPath && s.Weights == wantWeights && s.UsesEMA == (wantWeights != "")
		if err != nil || !wantSelection || (s.Warning != "") != warns {
			t.Errorf("%s, %q, default %s: got %+v, %v, want %s weights in %s", path, want, byDefault, s, err, wantWeights, wantPath)
		}
	}
	last := write("update-2", weights, SetLatest)
	check(run, "", WeightsBest, last, WeightsLast, true)
	check(run, WeightsBest, WeightsLast, "", "", false)

	best := write("best-1", nil, SetBest)
	check(run, "", WeightsBest, best, WeightsBest, false)
	check(run, "", WeightsLast, last, WeightsLast, false)
	check(run, WeightsLast, WeightsBest, last, WeightsLast, false)
	check(dir, WeightsBest, WeightsLast, best, WeightsBest, false)
	check(filepath.Join(dir, BestFile), "", WeightsLast, best, WeightsBest, false)
	check(last, "", WeightsBest, last, WeightsLast, false)
	check(last, WeightsBest, WeightsBest, "", "", false)
	check(run, "newest", WeightsBest, "", "", false)
	check("testdata/sgd.pth", "", WeightsBest, "testdata/sgd.pth", "", false)
	check("testdata/sgd.pth", WeightsLast, WeightsBest, "", "", false)
	check(filepath.Join(run, "missing"), "", WeightsBest, "", "", false)

	if err := os.Truncate(filepath.Join(best, modelName), 9); err != nil {
		t.Fatal(err)
	}
	check(run, "", WeightsBest, last, WeightsLast, true)
	check(run, WeightsBest, WeightsLast, best, WeightsBest, false) // Read reports the corruption later
}
