package network

import (
	"encoding/binary"
	"errors"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/model"
	"mp/run/checkpoint"
	"mp/run/job"
)

// bias returns a head bias whose value is each output's index.
func bias(outputs int) model.Array {
	a := model.Array{Shape: []int64{int64(outputs)}}
	for i := range outputs {
		a.Data = binary.LittleEndian.AppendUint32(a.Data, math.Float32bits(float32(i)))
	}
	return a
}

// Reorder permutes the outputs by class name to match a dataset.
func TestReorder(t *testing.T) {
	for _, c := range []struct {
		classes, need, prefer, want string
		moved                       []float32
		unknown                     string
	}{
		{classes: "a b c", need: "a b c", want: "a b c", moved: []float32{0, 1, 2}},
		{classes: "a b c", need: "c a b", want: "c a b", moved: []float32{2, 0, 1}},
		{classes: "a b c", need: "c", want: "c a b", moved: []float32{2, 0, 1}},
		{classes: "a b c", prefer: "b x a", want: "b a c", moved: []float32{1, 0, 2}},
		{classes: "a b c", need: "x a y", unknown: "does not know 2 of the 3 classes of these images: x, y; it knows a, b, c"},
	} {
		biasName := model.Head(job.ModelSimpleNet, nil) + ".bias"
		n := Network{
			Arch: job.ModelSimpleNet, Arrays: map[string]model.Array{biasName: bias(3)},
			Path: "net", Classes: strings.Fields(c.classes),
		}
		n, err := n.Reorder(strings.Fields(c.need), strings.Fields(c.prefer))
		if c.unknown != "" {
			if !errors.Is(err, job.ErrConfig) || !strings.Contains(err.Error(), c.unknown) {
				t.Errorf("%q: got %v, want %s", c.need, err, c.unknown)
			}
			continue
		}
		var got []float32
		for row := range slices.Chunk(n.Arrays[biasName].Data, 4) {
			got = append(got, math.Float32frombits(binary.LittleEndian.Uint32(row)))
		}
		if err != nil || strings.Join(n.Classes, " ") != c.want || !slices.Equal(got, c.moved) {
			t.Errorf("%q and %q of %q: got %q with rows %v, %v; want %q, %v", c.need, c.prefer, c.classes, n.Classes, got, err, c.want, c.moved)
		}
	}
}

// A file's normalisation is converted to the range 0 to 1, even if it is stored for 0 to 255.
func TestReadsTheNormalization(t *testing.T) {
	half := []float64{.5, .5, .5}
	for i, c := range []struct{ mean, std, wantMean, wantStd []float64 }{
		{},
		{[]float64{0, 0, 0}, []float64{1, 1, 1}, []float64{0, 0, 0}, []float64{1, 1, 1}},
		{[]float64{127.5, 127.5, 127.5}, []float64{127.5, 127.5, 127.5}, half, half},
	} {
		path := filepath.Join(t.TempDir(), "net.safetensors")
		meta := checkpoint.Meta{Arch: job.ModelSimpleNet, Images: checkpoint.Images{Mean: c.mean, Std: c.std}}
		weights := []checkpoint.Tensor{checkpoint.FromFloat32s("w", []int64{1}, []float32{1})}
		if err := checkpoint.Export(path, &checkpoint.State{Meta: meta, Model: weights}); err != nil {
			t.Fatal(err)
		}
		if n, err := Read(File{Path: path}); err != nil || !slices.Equal(n.Input.Mean, c.wantMean) || !slices.Equal(n.Input.Std, c.wantStd) {
			t.Errorf("case %d: got %v and %v, %v; want %v and %v", i, n.Input.Mean, n.Input.Std, err, c.wantMean, c.wantStd)
		}
	}
}
