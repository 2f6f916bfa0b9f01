package remote

import (
	"bytes"
	"encoding/gob"
	"testing"

	"mp/attack/measure"
	"mp/data/input"
)

// A part and a result that pass their checks have a label, pixels and a prediction for each image.
func FuzzAttackFiles(f *testing.F) {
	const size = 16
	encode := func(value any) []byte {
		var b bytes.Buffer
		if err := gob.NewEncoder(&b).Encode(value); err != nil {
			f.Fatal(err)
		}
		return b.Bytes()
	}
	batch := measure.Batch{IDs: []int32{7}, Labels: []int64{measure.NoLabel}, Pixels: make([]byte, 3*size*size)}
	one, top := []float64{0}, [][]int{{1}}
	f.Add(encode(measure.Part{Config: measure.Config{Inputs: []input.Spec{input.Default(size)}}, Batch: batch}),
		encode(result{Found: measure.Result{Clean: top, Attacked: top, Linf: one, L2: one, L1: one}}))
	f.Fuzz(func(t *testing.T, partFile, resultFile []byte) {
		var p measure.Part
		if gob.NewDecoder(bytes.NewReader(partFile)).Decode(&p) != nil || checkPart(p, 1) != nil {
			return
		}
		if size := p.Config.Images().Size; size <= 0 || len(p.Pixels)/len(p.IDs) != 3*size*size {
			t.Errorf("accepted %d bytes for %d images of %d px", len(p.Pixels), len(p.IDs), size)
		}
		var r result
		if gob.NewDecoder(bytes.NewReader(resultFile)).Decode(&r) != nil || checkResult(r.Found, p) != nil {
			return
		}
		if labels := r.Found.Labels(p.Batch); len(labels) != len(p.IDs) || len(r.Found.Attacked) != len(p.IDs) {
			t.Errorf("got %d labels and %d predictions for %d images", len(labels), len(r.Found.Attacked), len(p.IDs))
		}
	})
}
