package job

import (
	"encoding/json"
	"errors"
	"math"
	"slices"
	"testing"
)

// The value that a job stores for a file of class weights is read back unchanged, and gives finite weights.
func FuzzClassWeights(f *testing.F) {
	for _, text := range []string{
		"beach 1.5\nold forest 2\n", "Weights\nid;name;weight\n0;beach;1,5\n1;\"old forest\";2;;\n", "---\n# c\n'beach': 1\nold forest: 0\n",
		`{"0": 1, "1": 2e3}`, "\xff\xfe1\x00,\x003\x00\n\x002\x00,\x004\x00",
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		value, err := ReadClassWeights("w.csv", content)
		var weights []float32
		if err == nil {
			if again, err := ReadClassWeights("w.json", []byte(value)); err != nil || again != value {
				t.Fatalf("%s is read again as %s, %v", value, again, err)
			}
			weights, err = Spec{ClassWeights: value}.ResolveClassWeights([]string{"beach", "old forest"}, []int{3, 4})
		}
		if err != nil && !errors.Is(err, ErrConfig) {
			t.Errorf("error is not ErrConfig: %v", err)
		}
		if slices.ContainsFunc(weights, func(w float32) bool { return !(w >= 0 && w <= math.MaxFloat32) }) {
			t.Errorf("%s gives the weights %v", value, weights)
		}
	})
}

// Checkpoints, logs and submissions carry a job as JSON. Storing a job that was read does not change it.
func FuzzStoredJob(f *testing.F) {
	for _, file := range []string{"", "recipe: trades2019\n", "model: simplenet\nimage-size: 96:0-15,128:16-\nschedule: step\nmilestones: 2,3\n"} {
		s, err := Resolve(File("j.yaml", []byte(file)))
		text, marshalErr := json.Marshal(s)
		if err := errors.Join(err, marshalErr); err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var s, again Spec
		if json.Unmarshal(text, &s) != nil {
			return
		}
		if err := s.Validate(); err != nil {
			if !errors.Is(err, ErrConfig) {
				t.Errorf("error is not ErrConfig: %v", err)
			}
			return
		}
		stored, err := json.Marshal(s)
		if err == nil {
			err = json.Unmarshal(stored, &again)
		}
		if err != nil || again.Table(80, nil) != s.Table(80, nil) {
			t.Errorf("the job\n%s\nis read again as\n%s\n%v", s.Table(80, nil), again.Table(80, nil), err)
		}
	})
}
