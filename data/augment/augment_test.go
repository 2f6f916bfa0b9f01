package augment

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/ops/pixel"
)

// cropGeometry describes the region of a record that a geometric transform covers.
type cropGeometry struct {
	area, ratio, degrees, x, y float64 // area is a fraction of the record; (x, y) is the region's centre
	flip                       bool
}

func (l cropGeometry) values() [5]float64 { return [5]float64{l.area, l.ratio, l.degrees, l.x, l.y} }

func geometryOf(m [6]int32, size int) cropGeometry {
	a, b, c := float64(m[0])/pixel.One, float64(m[1])/pixel.One, float64(m[2])/pixel.One
	d, e, f := float64(m[3])/pixel.One, float64(m[4])/pixel.One, float64(m[5])/pixel.One
	det, mid := a*e-b*d, float64(size-1)/2
	l := cropGeometry{flip: det < 0, area: math.Abs(det) * float64(size*size) / (data.ImageSize * data.ImageSize)}
	l.x, l.y = a*mid+b*mid+c, d*mid+e*mid+f
	l.ratio = math.Hypot(a, d) / math.Hypot(b, e)
	l.degrees = math.Atan2(-b, e) * 180 / math.Pi
	return l
}

// referenceCourse is an independent, step-by-step implementation of the course transform's
// geometry.
func referenceCourse(r *rand.Rand) cropGeometry {
	const side = 144
	var l cropGeometry
	l.flip = r.IntN(2) == 0
	angle := r.Float64()*30 - 15
	w := side
	if math.Abs(angle) <= 1 {
		angle = 0
	} else {
		// Search for the largest axis-aligned square inside the rotated image.
		sin, cos := math.Sincos(angle * math.Pi / 180)
		inside := func(k float64) bool {
			for _, p := range [][2]float64{{k, k}, {k, -k}, {-k, k}, {-k, -k}} {
				x, y := (p[0]*cos-p[1]*sin)/2, (p[0]*sin+p[1]*cos)/2
				if math.Abs(x) > side/2 || math.Abs(y) > side/2 {
					return false
				}
			}
			return true
		}
		for !inside(float64(w)) {
			w--
		}
	}
	cw, ch, cx, cy := 0, 0, 0, 0
	for trial := range 11 {
		if trial == 10 {
			cw, ch, cx, cy = w, w, 0, 0
			break
		}
		target, aspect := (r.Float64()*0.75+0.25)*float64(w*w), r.Float64()*0.4+0.8
		cw, ch = int(math.Sqrt(target*aspect)+0.5), int(math.Sqrt(target/aspect)+0.5)
		if r.IntN(2) == 1 {
			cw, ch = ch, cw
		}
		if cw <= w && ch <= w {
			cx, cy = r.IntN(w-cw+1), r.IntN(w-ch+1)
			break
		}
	}
	l.area = float64(cw*ch) / (side * side)
	l.ratio = float64(cw) / float64(ch)
	// Map the crop's centre, relative to the square's centre, back through the rotation, flip and
	// resize.
	edge := float64((side - w) / 2)
	x, y := edge+float64(cx)+float64(cw)/2-side/2., edge+float64(cy)+float64(ch)/2-side/2.
	sin, cos := math.Sincos(angle * math.Pi / 180)
	x, y = x*cos-y*sin, x*sin+y*cos
	if l.flip {
		x = -x
	}
	l.degrees = angle
	l.x, l.y = (x+side/2)*data.ImageSize/side-0.5, (y+side/2)*data.ImageSize/side-0.5
	return l
}

// ksDistance returns the two-sample Kolmogorov-Smirnov statistic.
func ksDistance(a, b []float64) float64 {
	slices.Sort(a)
	slices.Sort(b)
	maxDiff := 0.0
	for i, j := 0, 0; i < len(a) && j < len(b); {
		v := math.Min(a[i], b[j])
		for i < len(a) && a[i] <= v {
			i++
		}
		for j < len(b) && b[j] <= v {
			j++
		}
		maxDiff = math.Max(maxDiff, math.Abs(float64(i)/float64(len(a))-float64(j)/float64(len(b))))
	}
	return maxDiff
}

func TestCourseDistribution(t *testing.T) {
	const n = 20000
	r := rand.New(rand.NewPCG(7, 8))
	course, err := NewRecipe("course")
	if err != nil {
		t.Fatal(err)
	}
	var got, want [5][]float64
	var gains []float64
	flips, interpolations := 0, [3]int{}
	for i := range n {
		w := course.SampleWarp(11, i/100, int32(i%100), data.ImageSize)
		l, p := geometryOf(w.Map, data.ImageSize), referenceCourse(r)
		for k := range got {
			a, b := l.values()[k], p.values()[k]
			// Round, so that fixed-point error does not separate equal values.
			got[k], want[k] = append(got[k], math.Round(a*1e4)/1e4), append(want[k], math.Round(b*1e4)/1e4)
		}
		if l.flip {
			flips++
		}
		interpolations[w.Interpolation]++
		for _, g := range w.Gain {
			gains = append(gains, float64(g)/pixel.GainOne)
		}
		for _, c := range [4][2]float64{{-0.5, -0.5}, {127.5, -0.5}, {-0.5, 127.5}, {127.5, 127.5}} {
			x := (float64(w.Map[0])*c[0] + float64(w.Map[1])*c[1] + float64(w.Map[2])) / pixel.One
			y := (float64(w.Map[3])*c[0] + float64(w.Map[4])*c[1] + float64(w.Map[5])) / pixel.One
			// The square is cropped to integer pixels, so at size 144 it may extend half a pixel
			// past each edge.
			if min(x, y) < -1.2 || max(x, y) > 128.2 {
				t.Fatalf("warp %d samples (%.2f, %.2f), outside the image", i, x, y)
			}
		}
	}
	limit := 1.95 * math.Sqrt(2./n) // probability 0.001
	for k, name := range []string{"area", "ratio", "angle", "centre x", "centre y"} {
		d := ksDistance(got[k], want[k])
		t.Logf("%s: distance %.4f of at most %.4f", name, d, limit)
		if d > limit {
			t.Errorf("%s: the distributions differ by %.4f, want at most %.4f", name, d, limit)
		}
	}
	if math.Abs(float64(flips)-n/2) > 4*math.Sqrt(n)/2 {
		t.Errorf("%d of %d mirrored", flips, n)
	}
	for how, k := range interpolations {
		if math.Abs(float64(k)-n/3.) > 4*math.Sqrt(n*2./9) {
			t.Errorf("interpolation %d drawn %d of %d times, want a third", how, k, n)
		}
	}
	var uniform []float64
	for i := range gains {
		uniform = append(uniform, 0.85+0.3*(float64(i)+0.5)/float64(len(gains)))
	}
	if d := ksDistance(gains, uniform); d > 0.01 {
		t.Errorf("gains differ by %.4f from uniform in 1 +- 0.15", d)
	}
}

func TestLargestInscribedRect(t *testing.T) {
	for _, size := range [][2]float64{{144, 144}, {200, 100}, {100, 200}, {300, 40}} {
		for degrees := -89.0; degrees < 90; degrees += 3.7 {
			angle := degrees * math.Pi / 180
			w, h := largestInscribedRect(size[0], size[1], angle)
			sin, cos := math.Sincos(angle)
			extent := func(grow float64) float64 { // distance of the corners; 1 is the image's edge
				far := 0.0
				for _, p := range [][2]float64{{w, h}, {w, -h}} {
					x, y := (p[0]*cos-p[1]*sin)*grow, (p[0]*sin+p[1]*cos)*grow
					far = max(far, math.Abs(x)/size[0], math.Abs(y)/size[1])
				}
				return far
			}
			if far := extent(1); math.Abs(far-1) > 1e-9 {
				t.Errorf("%v rotated by %.1f: corners of %.1f x %.1f at %.4f of the edge, want 1", size, degrees, w, h, far)
			}
			// No rectangle of another shape is larger.
			for try := 0.05; try < 20; try *= 1.1 {
				scale := 1.0
				ow, oh := try, 1.0
				for _, p := range [][2]float64{{ow, oh}, {ow, -oh}} {
					x, y := math.Abs(p[0]*cos-p[1]*sin), math.Abs(p[0]*sin+p[1]*cos)
					scale = max(scale, x*1e6/size[0], y*1e6/size[1])
				}
				if area := ow * oh * 1e12 / scale / scale; area > w*h*(1+1e-9) {
					t.Fatalf("%v rotated by %.1f: %.2f found, but a ratio of %.2f gives %.2f", size, degrees, w*h, try, area)
				}
			}
		}
	}
}

func TestValidationGolden(t *testing.T) {
	records, want := datatest.GoldenRecords(t)
	v, err := NewValRecipe(144, "bilinear")
	if err != nil {
		t.Fatal(err)
	}
	got := applyRecipe(t, v, records)
	maxDiff := 0
	for i := range got {
		maxDiff = max(maxDiff, int(got[i])-int(want[i]), int(want[i])-int(got[i]))
	}
	t.Logf("largest difference %d", maxDiff)
	if maxDiff > 1 {
		t.Errorf("largest difference %d grey levels, want at most 1", maxDiff)
	}
}

// applyRecipe warps all records with a recipe.
func applyRecipe(t *testing.T, p Recipe, records []byte) []byte {
	t.Helper()
	n := len(records) / data.RecordBytes
	index, warps := make([]int32, n), make([]pixel.Warp, n)
	for i := range index {
		index[i], warps[i] = int32(i), p.SampleWarp(1, 0, int32(i), data.ImageSize)
	}
	out := make([]byte, len(records))
	if err := pixel.GatherBytes(out, records, index, warps, pixel.OutSpec{Size: data.ImageSize}); err != nil {
		t.Fatal(err)
	}
	return out
}

// A validation warp must match a resize and a crop to within one grey level, and exactly for
// nearest.
func TestValidationWarpMatchesResizeAndCrop(t *testing.T) {
	record := datatest.Noise(1, 3)
	for name, how := range map[string]pixel.Interpolation{"nearest": pixel.Nearest, "bilinear": pixel.Bilinear, "bicubic": pixel.Bicubic} {
		for _, scale := range []int{128, 144, 150, 160, 256} {
			v, err := NewValRecipe(scale, name)
			if err != nil {
				t.Fatal(err)
			}
			got := applyRecipe(t, v, record)
			m, err := pixel.ScaleShort(pixel.Image{Pix: record, W: data.ImageSize, H: data.ImageSize}, scale, how)
			if err == nil {
				m, err = pixel.CropCenter(m, data.ImageSize, data.ImageSize)
			}
			if err != nil {
				t.Fatal(err)
			}
			maxDiff := 0
			for i := range got {
				maxDiff = max(maxDiff, int(got[i])-int(m.Pix[i]), int(m.Pix[i])-int(got[i]))
			}
			if maxDiff > 1 || how == pixel.Nearest && maxDiff > 0 {
				t.Errorf("%s at %d: largest difference %d", name, scale, maxDiff)
			}
		}
	}
}

func TestRecipeNames(t *testing.T) {
	for _, name := range RecipeNames() {
		p, err := NewRecipe(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, size := range []int{32, 96, 128, 160} {
			same, other := 0, 0
			for i := range int32(50) {
				w := p.SampleWarp(3, 2, i, size)
				if w == p.SampleWarp(3, 2, i, size) {
					same++
				}
				if w != p.SampleWarp(4, 2, i, size) && w != p.SampleWarp(3, 1, i, size) && w != p.SampleWarp(3, 2, i+1, size) {
					other++
				}
				dst := make([]byte, size*size*3)
				record := make([]byte, data.RecordBytes)
				if err := pixel.GatherBytes(dst, record, []int32{0}, []pixel.Warp{w}, pixel.OutSpec{Size: size}); err != nil {
					t.Fatalf("%s at %d pixels: %v", name, size, err)
				}
			}
			isRandom := name != "none" && name != "mirror"
			variesTooLittle := isRandom && other < 45
			variesTooMuch := name == "none" && other != 0
			if same != 50 || variesTooLittle || variesTooMuch {
				t.Errorf("%s: of 50 warps, %d are reproducible and %d change with the seed, epoch and sample", name, same, other)
			}
		}
	}
	for _, err := range []error{errorOf(NewRecipe("finest")), errorOf(NewValRecipe(5000, "nearest")), errorOf(NewValRecipe(144, "area"))} {
		if !datatest.IsDataError(err) {
			t.Errorf("error %v, want ErrData", err)
		}
	}
}

func errorOf(_ Recipe, err error) error { return err }

func ExampleRecipe_String() {
	p, _ := NewRecipe("strong")
	fmt.Println(p.String())
	// Output: strong, mixup 0.2, cutmix 1
}
