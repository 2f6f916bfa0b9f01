package augment

import (
	"bytes"
	"encoding/json"
	"fmt"
	"image"
	"math"
	"os"
	"os/exec"
	"slices"
	"sort"
	"testing"

	"mp/data"
	"mp/ops/pixel"
	"mp/test/testenv"
)

// referenceBox is left, top, width and height.
type referenceBox [4]int

func (b referenceBox) toRect() image.Rectangle { return image.Rect(b[0], b[1], b[0]+b[2], b[1]+b[3]) }

// photoReference is the output of testdata/photos.py.
type photoReference struct {
	Files []struct {
		Name  string
		File  []byte
		Crops []struct {
			Box     referenceBox
			Size    int
			Bicubic bool
			Pixels  []byte
		}
	}
	Shapes []struct {
		W, H  int
		Boxes []referenceBox
	}
	Erased  []referenceBox
	Jitters []struct {
		Source, Pixels []byte
		Order          []operation
		Factors        []float32
	}
	Mixes []struct {
		Source, Pixels []byte
		Cut            bool
		X, Y           int
		Lambda, Target float64
	}
	Weights []float64
}

func TestRecipeInputsMatchTorchvisionAndTimm(t *testing.T) {
	script := exec.CommandContext(t.Context(), testenv.PeersPython(t), "testdata/photos.py")
	script.Stderr = os.Stderr
	out, err := script.Output()
	if err != nil {
		t.Fatal(err)
	}
	var want photoReference
	if err := json.Unmarshal(out, &want); err != nil {
		t.Fatal(err)
	}
	t.Run("cropped pixels", want.checkCrops)
	t.Run("jittered pixels", want.checkJitter)
	t.Run("mixed pixels", want.checkMixing)
	for _, s := range want.Shapes {
		t.Run(fmt.Sprintf("boxes of %dx%d", s.W, s.H), func(t *testing.T) {
			p := mustRecipe(t, "crop").policy
			compareBoxes(t, s.Boxes, func(r *data.Rand) image.Rectangle { return sampleBox(r, image.Pt(s.W, s.H), p.minArea, p.maxRatio) })
		})
	}
	t.Run("erased boxes", func(t *testing.T) {
		compareBoxes(t, want.Erased, func(r *data.Rand) image.Rectangle { return sampleNoiseBox(r, 64) })
	})
	t.Run("mixing weights", func(t *testing.T) {
		p, warps := Recipe{Mixup: 0.8, Cutmix: 1, MixPerShard: true}, make([]pixel.Warp, 2)
		compareDistributions(t, want.Weights, func(step int) float64 {
			p.Mix(1, 0, step, 0, warps, 64)
			return float64(MixWeight(&warps[0], 64))
		})
	})
}

func (want photoReference) checkCrops(t *testing.T) {
	for _, f := range want.Files {
		t.Run(f.Name, func(t *testing.T) {
			source, err := File{Bytes: f.File}.Open()
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range f.Crops {
				got, method := pixel.Image{Pix: make([]byte, len(c.Pixels)), W: c.Size, H: c.Size}, pixel.Bilinear
				if c.Bicubic {
					method = pixel.Bicubic
				}
				if err := source.ResizeRegion(got, c.Box.toRect(), method); err != nil {
					t.Fatal(err)
				}
				if d := findLargestDifference(got.Pix, c.Pixels); d > 0 {
					t.Errorf("box %v at %d px differs by %d levels", c.Box, c.Size, d)
				}
			}
		})
	}
}

func (want photoReference) checkJitter(t *testing.T) {
	for _, j := range want.Jitters {
		c := newTestCanvas(j.Source)
		for _, i := range j.Order {
			c.enhance(brightness+i, j.Factors[i])
		}
		if d := findLargestDifference(c.image, j.Pixels); d > 0 {
			t.Errorf("factors %v in the order %v differ by %d levels", j.Factors, j.Order, d)
		}
	}
}

func (want photoReference) checkMixing(t *testing.T) {
	for i, m := range want.Mixes {
		like := pixel.Warp{Mix: pixel.Blend, MixWeight: uint16(m.Lambda * pixel.GainOne)}
		if m.Cut {
			like.Mix, like.Paste = pixel.Paste, makeTimmCutmixBox(m.Lambda, image.Pt(m.X, m.Y), tileSize)
		}
		warps, got := slices.Repeat([]pixel.Warp{pixel.IdentityOf(tileSize, tileSize)}, 4), make([]byte, len(m.Pixels))
		mixWithReversed(warps, like)
		if err := pixel.GatherBytes(got, m.Source, []int32{0, 1, 2, 3}, warps, pixel.OutSpec{RecordSize: tileSize, Size: tileSize}); err != nil {
			t.Fatal(err)
		}
		if d := findLargestDifference(got, m.Pixels); d > 1 {
			t.Errorf("batch %d differs by %d levels", i, d)
		}
		if got := float64(MixWeight(&warps[0], tileSize)); math.Abs(got-m.Target) > 1e-4 {
			t.Errorf("batch %d has the target %g, want %g", i, got, m.Target)
		}
	}
}

func findLargestDifference(a, b []byte) (d byte) {
	for i := range a {
		d = max(d, max(a[i], b[i])-min(a[i], b[i]))
	}
	return d
}

func compareBoxes(t *testing.T, boxes []referenceBox, sample func(*data.Rand) image.Rectangle) {
	for name, measure := range map[string]func(image.Rectangle) float64{
		"left":  func(b image.Rectangle) float64 { return float64(b.Min.X) },
		"top":   func(b image.Rectangle) float64 { return float64(b.Min.Y) },
		"area":  func(b image.Rectangle) float64 { return float64(b.Dx() * b.Dy()) },
		"ratio": func(b image.Rectangle) float64 { return float64(b.Dx()) / float64(b.Dy()) },
	} {
		t.Run(name, func(t *testing.T) {
			var want []float64
			for _, b := range boxes {
				want = append(want, measure(b.toRect()))
			}
			compareDistributions(t, want, func(i int) float64 { return measure(sample(data.NewRand(uint64(i)))) })
		})
	}
}

// compareDistributions is a two-sample Kolmogorov-Smirnov test at a level of about 0.001.
func compareDistributions(t *testing.T, want []float64, sample func(i int) float64) {
	t.Helper()
	got := make([]float64, 10*len(want))
	for i := range got {
		got[i] = sample(i)
	}
	slices.Sort(got)
	slices.Sort(want)
	below := func(all []float64, v float64) float64 {
		return float64(sort.SearchFloat64s(all, v)) / float64(len(all))
	}
	for _, v := range slices.Concat(got, want) {
		if math.Abs(below(got, v)-below(want, v)) > 2.05/math.Sqrt(float64(len(want))) {
			t.Fatalf("%.3f of the draws are below %g, want %.3f", below(got, v), v, below(want, v))
		}
	}
}

func TestRenderedNoiseHasItsDeviation(t *testing.T) {
	const gray = 128
	for name, c := range map[string]struct {
		recipe Recipe
		want   float64 // of the red channel, in levels
	}{
		"lighting": {Recipe{Lighting: 0.5}, 255 * 0.5 * math.Hypot(0.2175*0.5675, 0.0188*0.7192)},
		"jitter":   {Recipe{ColorJitter: 0.3}, gray * 0.3 / math.Sqrt(3)},
		// Half of the images lose 17.5% of their area on average.
		"erasing": {Recipe{Erase: 0.5, EraseNoise: new(pixel.OutSpec{}.Normalized([]float64{0.5}, []float64{0.1}))}, 25.5 * math.Sqrt(0.5*0.175)},
	} {
		t.Run(name, func(t *testing.T) {
			pixels := slices.Concat(renderSamples(t, c.recipe, bytes.Repeat([]byte{gray}, data.ImageBytes(tileSize)), 2000)...)
			squares := 0.0
			for rgb := range slices.Chunk(pixels, 3) {
				d := float64(rgb[0]) - gray
				squares += d * d
			}
			if got := math.Sqrt(3 * squares / float64(len(pixels))); math.Abs(got/c.want-1) > 0.06 {
				t.Errorf("got %.2f, want %.2f", got, c.want)
			}
		})
	}
}
