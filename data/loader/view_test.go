package loader

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"

	"mp/data"
	"mp/data/augment"
	"mp/data/input"
	"mp/ops/pixel"
)

// What a View shows is what a validation with the same options gives the network, before it is normalised.
func TestAViewIsWhatValidationShows(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct {
		from int
		view augment.View
	}{
		{128, augment.View{Input: input.Spec{Size: 128, Resize: 144, Interpolation: "random"}, Seed: 3, Epoch: 2}}, {128, augment.View{Input: input.Spec{Size: 128}}},
		{160, augment.View{Input: input.Spec{Size: 128, Resize: 144}}}, {160, augment.View{Input: input.Spec{Size: 160}}}, {64, augment.View{Input: input.Spec{Size: 128, Resize: 144}}},
		{32, augment.View{Input: input.Spec{Size: 128}, WithoutPillow: true}}, {40, augment.View{Input: input.Spec{Size: 28, Interpolation: "bicubic"}}},
	} {
		const n = 5
		of := &shownImages{side: c.from, records: make([]byte, n*data.ImageBytes(c.from))}
		for i := range of.records {
			of.records[i] = byte(r.IntN(256))
		}
		c.view.Input = c.view.Input.Or(input.Default(0))
		size := c.view.Input.Size
		recipe, err := c.view.Recipe()
		if err != nil {
			t.Fatal(err)
		}
		order, err := data.NewSequence(n, n)
		if err != nil {
			t.Fatal(err)
		}
		l, err := New(Config{Images: of, Sampler: order, Recipe: recipe, Seed: c.view.Seed, FirstEpoch: c.view.Epoch, Epochs: c.view.Epoch + 1,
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
			shown, err := c.view.Show(of.records[i*data.ImageBytes(c.from):(i+1)*data.ImageBytes(c.from)], c.from, int32(i))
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

func (s *shownImages) Len() int                   { return len(s.records) / data.ImageBytes(s.side) }
func (s *shownImages) Classes() []string          { return []string{"a"} }
func (s *shownImages) Label(int) int              { return 0 }
func (s *shownImages) Records() []byte            { return s.records }
func (s *shownImages) Check([]int32) error        { return nil }
func (s *shownImages) Side() int                  { return s.side }
func (s *shownImages) Read([]int32, []byte) error { return nil }

func valueOf(x []byte, i int) float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(x[4*i:])))
}

// A validation shows records of other sides whole: made smaller without jagged edges, and enlarged as those of 128 pixels are.
func TestValidationOfAnySide(t *testing.T) {
	const side, n = 40, 3
	records := make([]byte, n*side*side*3)
	for i := range records {
		records[i] = byte(i * i >> 7)
	}
	for _, c := range []struct {
		scale, size int
		want        func(m pixel.Image) (pixel.Image, error)
	}{
		{0, side, func(m pixel.Image) (pixel.Image, error) { return m, nil }},
		{0, 24, func(m pixel.Image) (pixel.Image, error) { return pixel.Fit(m, 24) }},
		{0, 60, func(m pixel.Image) (pixel.Image, error) { return pixel.Resize(m, 60, 60, pixel.Bilinear) }},
		{32, 24, func(m pixel.Image) (pixel.Image, error) {
			m, err := pixel.Fit(m, 32)
			if err != nil {
				return m, err
			}
			return pixel.CropCentre(m, 24, 24)
		}},
		{64, 50, func(m pixel.Image) (pixel.Image, error) {
			m, err := pixel.Resize(m, 64, 64, pixel.Bilinear)
			if err != nil {
				return m, err
			}
			return pixel.CropCentre(m, 50, 50)
		}},
	} {
		p, err := augment.NewValRecipe(c.scale, "bilinear")
		if err != nil {
			t.Fatal(err)
		}
		p.From = side
		b := Batch{Size: c.size, Spec: pixel.OutSpec{From: side, Size: c.size}, IDs: []int32{2, 0, 1}, Records: records}
		b.Index = b.IDs
		for i := range b.IDs {
			b.Warps = append(b.Warps, p.Draw(1, 0, int32(i), c.size))
		}
		if p.ScalesFirst(c.size) {
			if err := b.scaled(&p); err != nil {
				t.Fatal(err)
			}
		}
		got := make([]byte, n*c.size*c.size*3)
		if err := pixel.GatherBytes(got, b.Records, b.Index, b.Warps, b.Spec); err != nil {
			t.Fatal(err)
		}
		for i, id := range b.IDs {
			want, err := c.want(pixel.Image{Pix: records[int(id)*side*side*3:][:side*side*3], W: side, H: side})
			if err != nil {
				t.Fatal(err)
			}
			most := 0
			for k, v := range want.Pix {
				d := int(got[i*len(want.Pix)+k]) - int(v)
				most = max(most, d, -d)
			}
			if most > 1 || p.ScalesFirst(c.size) && most > 0 {
				t.Errorf("scale %d, size %d: image %d differs by %d grey levels", c.scale, c.size, id, most)
			}
		}
	}
}
