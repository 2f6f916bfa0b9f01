package data

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"

	"mp/data/input"
	"mp/ops/pixel"
)

// What a View shows is what a validation with the same options gives the network, before it is normalised.
func TestAViewIsWhatValidationShows(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct {
		from int
		view View
	}{
		{128, View{Input: input.Spec{Size: 128, Resize: 144, Interpolation: "random"}, Seed: 3, Epoch: 2}}, {128, View{Input: input.Spec{Size: 128}}},
		{160, View{Input: input.Spec{Size: 128, Resize: 144}}}, {160, View{Input: input.Spec{Size: 160}}}, {64, View{Input: input.Spec{Size: 128, Resize: 144}}},
		{32, View{Input: input.Spec{Size: 128}, Released: true}}, {40, View{Input: input.Spec{Size: 28, Interpolation: "bicubic"}}},
	} {
		const n = 5
		of := &shownImages{side: c.from, records: make([]byte, n*sideBytes(c.from))}
		for i := range of.records {
			of.records[i] = byte(r.IntN(256))
		}
		c.view.Input = c.view.Input.Or(input.Default(0))
		size := c.view.Input.Size
		recipe, err := c.view.Recipe()
		if err != nil {
			t.Fatal(err)
		}
		order, err := NewSequence(n, n)
		if err != nil {
			t.Fatal(err)
		}
		l, err := NewLoader(LoaderConfig{Images: of, Sampler: order, Recipe: recipe, Seed: c.view.Seed, FirstEpoch: c.view.Epoch, Epochs: c.view.Epoch + 1,
			Size: func(int) int { return size }, MaxSize: size})
		if err != nil {
			t.Fatal(err)
		}
		b, err := l.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		spec := pixel.OutSpec{}.ImageNet()
		for i := range n {
			shown, err := c.view.Show(of.records[i*sideBytes(c.from):(i+1)*sideBytes(c.from)], c.from, int32(i))
			if err != nil {
				t.Fatal(err)
			}
			for at, v := range shown {
				colour, place := at%3, at/3
				want := (float64(v)/255 - float64(spec.Mean[colour])) / float64(spec.Std[colour])
				if got := valueOf(b.X, (i*3+colour)*size*size+place); math.Abs(got-want) > 1e-4 {
					t.Fatalf("%+v from %d pixels: image %d, value %d is %g and not %g", c.view, c.from, i, at, got, want)
				}
			}
		}
		b.Release()
		l.Close()
	}
}

// shownImages are records in memory.
type shownImages struct {
	side    int
	records []byte
}

func (s *shownImages) Len() int                   { return len(s.records) / sideBytes(s.side) }
func (s *shownImages) Classes() []string          { return []string{"a"} }
func (s *shownImages) Label(int) int              { return 0 }
func (s *shownImages) Records() []byte            { return s.records }
func (s *shownImages) Check([]int32) error        { return nil }
func (s *shownImages) Side() int                  { return s.side }
func (s *shownImages) Read([]int32, []byte) error { return nil }

func valueOf(x []byte, i int) float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(x[4*i:])))
}
