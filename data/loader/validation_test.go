package loader

import (
	"cmp"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"testing"

	"mp/data"
	"mp/data/augment"
	"mp/data/input"
	"mp/ops/pixel"
)

// The evaluation transform equals the loader's validation batches with the same options, before
// normalisation.
func TestEvalTransformMatchesValidationBatches(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, c := range []struct {
		from int
		view augment.EvalTransform
	}{
		{128, augment.EvalTransform{Input: input.Spec{Size: 128, Resize: 144, Interpolation: "random"}, Seed: 3, Epoch: 2}},
		{128, augment.EvalTransform{Input: input.Spec{Size: 128}}},
		{160, augment.EvalTransform{Input: input.Spec{Size: 128, Resize: 144}}},
		{160, augment.EvalTransform{Input: input.Spec{Size: 160}}},
		{64, augment.EvalTransform{Input: input.Spec{Size: 128, Resize: 144}}},
		{32, augment.EvalTransform{Input: input.Spec{Size: 128}}},
		{40, augment.EvalTransform{Input: input.Spec{Size: 28, Interpolation: "bicubic"}}},
	} {
		const n = 5
		images := &sizedImages{size: c.from, records: make([]byte, n*data.ImageBytes(c.from))}
		for i := range images.records {
			images.records[i] = byte(r.IntN(256))
		}
		c.view.Input = c.view.Input.WithDefaults(input.Default(0))
		size := c.view.Input.Size
		recipe, err := c.view.Recipe()
		if err != nil {
			t.Fatal(err)
		}
		order, err := data.NewSequentialSampler(n, n)
		if err != nil {
			t.Fatal(err)
		}
		l, err := New(Config{Images: images, Sampler: order, Recipe: recipe, Seed: c.view.Seed, FirstEpoch: c.view.Epoch, Epochs: c.view.Epoch + 1,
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
			pixels, err := c.view.Apply(images.records[i*data.ImageBytes(c.from):(i+1)*data.ImageBytes(c.from)], c.from, int32(i))
			if err != nil {
				t.Fatal(err)
			}
			for at, v := range pixels {
				color, pos := at%3, at/3
				want := (float64(v)/255 - float64(spec.Mean[color])) / float64(spec.Std[color])
				if got := float32At(b.X, (i*3+color)*size*size+pos); math.Abs(got-want) > 1e-4 {
					t.Fatalf("%+v from %d pixels: image %d, value %d is %g, want %g", c.view, c.from, i, at, got, want)
				}
			}
		}
		b.Release()
		l.Close()
	}
}

// sizedImages implements Sized in memory.
type sizedImages struct {
	size    int
	records []byte
}

func (s *sizedImages) Len() int                   { return len(s.records) / data.ImageBytes(s.size) }
func (s *sizedImages) Classes() []string          { return []string{"a"} }
func (s *sizedImages) Label(int) int              { return 0 }
func (s *sizedImages) Records() []byte            { return s.records }
func (s *sizedImages) Check([]int32) error        { return nil }
func (s *sizedImages) ImageSize() int             { return s.size }
func (s *sizedImages) Read([]int32, []byte) error { return nil }

func float32At(x []byte, i int) float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(x[4*i:])))
}

// Validation resizes and crops records of any size as torchvision does.
func TestValidationResizesAnyRecordSize(t *testing.T) {
	const side, n = 40, 3
	records := make([]byte, n*side*side*3)
	for i := range records {
		records[i] = byte(i * i >> 7)
	}
	for _, c := range []struct{ scale, size int }{{0, side}, {0, 24}, {0, 60}, {32, 24}, {64, 50}} {
		p, err := augment.NewValRecipe(c.scale, "bilinear")
		if err != nil {
			t.Fatal(err)
		}
		p.SourceSize = side
		b := Batch{Size: c.size, Spec: pixel.OutSpec{RecordSize: side, Size: c.size}, IDs: []int32{2, 0, 1}, Records: records}
		b.Index = b.IDs
		for i := range b.IDs {
			b.Warps = append(b.Warps, p.SampleWarp(1, 0, int32(i), c.size))
		}
		if p.NeedsResize(c.size) {
			b.recipe = p
			l := Loader{c: Config{Images: &sizedImages{size: side, records: records}, Workers: 1}, threads: make(chan struct{}, 1)}
			if err := l.prepareRecords(&b); err != nil {
				t.Fatal(err)
			}
		}
		got := make([]byte, n*c.size*c.size*3)
		if err := pixel.GatherBytes(got, b.Records, b.Index, b.Warps, b.Spec); err != nil {
			t.Fatal(err)
		}
		for i, id := range b.IDs {
			want, err := pixel.Window{Resize: cmp.Or(c.scale, c.size), Size: c.size, Crop: c.size, Interpolation: pixel.Bilinear}.Apply(pixel.Image{Pix: records[int(id)*side*side*3:][:side*side*3], W: side, H: side})
			if err != nil {
				t.Fatal(err)
			}
			maxDiff := 0
			for k, v := range want.Pix {
				d := int(got[i*len(want.Pix)+k]) - int(v)
				maxDiff = max(maxDiff, d, -d)
			}
			if maxDiff > 1 || p.NeedsResize(c.size) && maxDiff > 0 {
				t.Errorf("scale %d, size %d: image %d differs by %d grey levels", c.scale, c.size, id, maxDiff)
			}
		}
	}
}
