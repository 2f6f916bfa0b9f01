package allreduce_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"mp/allreduce"
	"mp/allreduce/inproc"
	"mp/test/testenv"
)

// randomGradients returns shard vectors that resemble gradients: the scale varies widely along the
// vector, and per-shard noise dominates the mean.
func randomGradients(r *rand.Rand, shards, length int) [][]float32 {
	vectors := make([][]float32, shards)
	for s := range vectors {
		vectors[s] = make([]float32, length)
	}
	scale, mean := 1.0, 0.0
	for i := range length {
		if i%100 == 0 {
			scale = math.Exp(2*r.NormFloat64() - 6)
		}
		mean = scale * r.NormFloat64() / 3
		for s := range vectors {
			vectors[s][i] = float32((mean + scale*r.NormFloat64()) / float64(shards))
		}
	}
	return vectors
}

// randomAssignment assigns the shards to random members, in random order.
func randomAssignment(r *rand.Rand, shards, members int) [][]int {
	assignment := make([][]int, members)
	for _, s := range r.Perm(shards) {
		m := r.IntN(members)
		assignment[m] = append(assignment[m], s)
	}
	return assignment
}

// sumOnAll runs SumShards on every member and returns the results and errors by rank.
func sumOnAll(
	groups []allreduce.Group, assignment [][]int, vectors [][]float32, configure func(member int, t *allreduce.Terms),
) ([][]float32, []error) {
	outs, errs := make([][]float32, len(groups)), make([]error, len(groups))
	var wg sync.WaitGroup
	for m, g := range groups {
		terms := allreduce.Terms{Total: len(vectors), Shards: assignment[m]}
		for _, s := range assignment[m] {
			terms.Vectors = append(terms.Vectors, vectors[s])
		}
		if configure != nil {
			configure(m, &terms)
		}
		outs[m] = make([]float32, len(vectors[0]))
		wg.Go(func() { errs[m] = allreduce.SumShards(context.Background(), g, terms, outs[m]) })
	}
	wg.Wait()
	return outs, errs
}

// referenceSum computes the fixed-point sum independently of SumShards and its kernels.
func referenceSum(vectors [][]float32) []float32 {
	n := len(vectors[0])
	out := make([]float32, n)
	format := allreduce.NewFormat(len(vectors))
	digits := format.Bits
	for lo := 0; lo < n; lo += allreduce.Block {
		hi := min(lo+allreduce.Block, n)
		exponent := 32 - 126
		for _, v := range vectors {
			for _, x := range v[lo:hi] {
				if _, e := math.Frexp(float64(x)); x != 0 {
					exponent = max(exponent, e)
				}
			}
		}
		exponent += (128 - exponent) % format.Step // the largest exponent is always allowed
		for i := lo; i < hi; i++ {
			var sum int64
			for _, v := range vectors {
				sum += int64(math.RoundToEven(math.Ldexp(float64(v[i]), digits-exponent)))
			}
			out[i] = float32(math.Ldexp(float64(sum), exponent-digits))
		}
	}
	return out
}

func equalBits(a, b []float32) bool {
	return slices.EqualFunc(a, b, func(x, y float32) bool { return math.Float32bits(x) == math.Float32bits(y) })
}

func TestSumIsIndependentOfAssignment(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for _, length := range []int{0, 1, 255, 256, 257, 5000} {
		for _, shards := range []int{1, 2, 3, 8, 23} {
			vectors := randomGradients(r, shards, length)
			if length > 0 { // mix extreme values into the blocks
				for _, v := range vectors {
					v[r.IntN(length)] = []float32{0, float32(math.Copysign(0, -1)), 1e-45, -1e-39, 1e30, -3e37 / float32(shards)}[r.IntN(6)]
				}
			}
			want := referenceSum(vectors)
			for members := 1; members <= 7; members++ {
				bucket := allreduce.Block * (1 + r.IntN(9))
				setBucket := func(_ int, t *allreduce.Terms) { t.Bucket = bucket }
				outs, errs := sumOnAll(inproc.New(members), randomAssignment(r, shards, members), vectors, setBucket)
				for m := range outs {
					if errs[m] != nil {
						t.Fatal(errs[m])
					}
					if !equalBits(outs[m], want) {
						t.Fatalf("%d shards of %d elements: member %d of %d differs from the reference", shards, length, m, members)
					}
				}
			}
		}
	}
}

func TestAccuracy(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for _, c := range []struct {
		shards, length int
		limit          float64 // maximum relative RMS error
	}{{1, 1 << 14, 3e-8}, {4, 1 << 14, 6e-8}} {
		if testenv.Race { // the race detector is ten times slower
			c.length /= 8
		}
		vectors := randomGradients(r, c.shards, c.length)
		fixed := referenceSum(vectors)
		var fixedErr, floatErr, energy float64
		for i := range fixed {
			var exact float64
			var float float32
			for _, v := range vectors {
				exact += float64(v[i])
				float += v[i]
			}
			a, b := float64(fixed[i])-exact, float64(float)-exact
			fixedErr, floatErr, energy = fixedErr+a*a, floatErr+b*b, energy+exact*exact
		}
		got := math.Sqrt(fixedErr / energy)
		t.Logf("%4d shards: relative RMS error against float64: fixed point %.1e, sequential float32 %.1e",
			c.shards, got, math.Sqrt(floatErr/energy))
		if got > c.limit {
			t.Errorf("%d shards: relative error %.2g, want at most %.2g", c.shards, got, c.limit)
		}
	}
}

// The error of a coarse format depends on where the exponents lie between its steps, so this takes the worst scale.
func TestAccuracyOfCoarseFormats(t *testing.T) {
	for shards, limit := range map[int]float64{8: 6e-8, 32: 6e-7, 64: 2e-6, 1024: 1e-4} {
		r := rand.New(rand.NewPCG(5, 6))
		vectors, worst := randomGradients(r, shards, 1<<9), 0.0
		for range allreduce.NewFormat(shards).Step {
			outs, errs := sumOnAll(inproc.New(1), [][]int{r.Perm(shards)}, vectors, nil)
			if errs[0] != nil {
				t.Fatal(errs[0])
			}
			var squaredErr, energy float64
			for i, got := range outs[0] {
				var exact float64
				for _, v := range vectors {
					exact += float64(v[i])
					v[i] *= 2
				}
				diff := float64(got) - exact
				squaredErr, energy = squaredErr+diff*diff, energy+exact*exact
			}
			worst = max(worst, math.Sqrt(squaredErr/energy))
		}
		t.Logf("%4d shards: relative RMS error against float64: %.1e", shards, worst)
		if worst > limit {
			t.Errorf("%d shards: relative error %.2g, want at most %.2g", shards, worst, limit)
		}
	}
}

func TestSmallIntegersAreExact(t *testing.T) {
	const shards = 4096
	vectors := make([][]float32, shards)
	want := make([]uint64, 2*allreduce.Block)
	for s := range vectors {
		vectors[s] = make([]float32, len(want))
		for i := range want {
			limb := uint64(s*31+i*7) % 256
			vectors[s][i] = float32(limb)
			want[i] += limb
		}
	}
	outs, errs := sumOnAll(inproc.New(1), [][]int{slices.Collect(func(yield func(int) bool) {
		for s := range shards {
			yield(s)
		}
	})}, vectors, nil)
	if errs[0] != nil {
		t.Fatal(errs[0])
	}
	for i, w := range want {
		if uint64(outs[0][i]) != w {
			t.Fatalf("element %d is %g, want %d", i, outs[0][i], w)
		}
	}
}

func TestNonFiniteInputIsLocated(t *testing.T) {
	for _, bad := range []float32{float32(math.NaN()), float32(math.Inf(1)), float32(math.Inf(-1))} {
		r := rand.New(rand.NewPCG(7, 8))
		vectors := randomGradients(r, 6, 3000)
		vectors[4][2000], vectors[1][2001], vectors[5][2000] = bad, bad, bad
		for members := 1; members <= 4; members++ {
			groups, assignment := inproc.New(members), randomAssignment(r, 6, members)
			_, errs := sumOnAll(groups, assignment, vectors, func(_ int, t *allreduce.Terms) { t.Bucket = 2 * allreduce.Block })
			for m, err := range errs {
				var e *allreduce.NotFiniteError
				isNonFinite := errors.As(err, &e) && errors.Is(err, allreduce.ErrNotFinite)
				located := isNonFinite && e.Shard == 4 && e.Element == 2000
				if !located || !slices.Contains(assignment[e.Rank], 4) {
					t.Fatalf("member %d of %d got %v, want shard 4, element 2000, and its owner", m, members, err)
				}
			}
			vectors := randomGradients(r, 6, 10)
			if _, errs := sumOnAll(groups, assignment, vectors, nil); errors.Join(errs...) != nil {
				t.Fatalf("the next sum got %v", errors.Join(errs...))
			}
		}
	}
}

func TestSumOverflow(t *testing.T) {
	vectors := [][]float32{make([]float32, 700), make([]float32, 700)}
	vectors[0][600], vectors[1][600] = math.MaxFloat32, math.MaxFloat32/2
	_, errs := sumOnAll(inproc.New(2), [][]int{{0}, {1}}, vectors, nil)
	for m, err := range errs {
		var e *allreduce.NotFiniteError
		if !errors.As(err, &e) || e.Rank != -1 || e.Element != 600 {
			t.Errorf("member %d got %v, want a sum at element 600 that exceeds float32", m, err)
		}
	}
}

// The sum of many shards can overflow although each is far below the largest float32.
func TestSumOverflowIsFoundAtTheSmallestExponent(t *testing.T) {
	for total, value := range map[int]float32{3: 0x1.fp126, 7: 0x1.fp125, 63: 0x1.fp122} {
		t.Run(fmt.Sprint(total, " shards"), func(t *testing.T) {
			vector := make([]float32, 700)
			vector[699] = -value
			shards := make([]int, total)
			for i := range shards {
				shards[i] = i
			}

			_, errs := sumOnAll(inproc.New(1), [][]int{shards}, slices.Repeat([][]float32{vector}, total), nil)
			got, ok := errors.AsType[*allreduce.NotFiniteError](errs[0])
			if !ok {
				t.Fatalf("got %v, want a NotFiniteError", errs[0])
			}
			if want := (allreduce.NotFiniteError{Rank: -1, Element: 699}); *got != want {
				t.Errorf("got %+v, want %+v", *got, want)
			}
		})
	}
}

func TestReadyIsCalledInReverseOrder(t *testing.T) {
	vectors := randomGradients(rand.New(rand.NewPCG(1, 1)), 2, 5*allreduce.Block+3)
	var calls []int
	_, errs := sumOnAll(inproc.New(2), [][]int{{0}, {1}}, vectors, func(m int, t *allreduce.Terms) {
		t.Bucket = 2 * allreduce.Block
		if m == 0 {
			t.Ready = func(_ context.Context, lo int) error {
				calls = append(calls, lo)
				return nil
			}
		}
	})
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	if want := []int{4 * allreduce.Block, 2 * allreduce.Block, 0}; !slices.Equal(calls, want) {
		t.Errorf("Ready was called with %v, want %v", calls, want)
	}
}

func TestReadyErrorBreaksGroup(t *testing.T) {
	errBackward := errors.New("backward pass failed")
	groups := inproc.New(2)
	vectors := randomGradients(rand.New(rand.NewPCG(1, 1)), 2, 3*allreduce.Block)
	_, errs := sumOnAll(groups, [][]int{{0}, {1}}, vectors, func(m int, t *allreduce.Terms) {
		t.Bucket = allreduce.Block
		if m == 0 {
			t.Ready = func(_ context.Context, lo int) error {
				if lo == 0 {
					return errBackward
				}
				return nil
			}
		}
	})
	if !errors.Is(errs[0], errBackward) {
		t.Errorf("the member got %v, want Ready's error", errs[0])
	}
	if !errors.Is(errs[1], allreduce.ErrBroken) {
		t.Errorf("the other got %v, want ErrBroken", errs[1])
	}
}

func TestCanceledSumFails(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	terms := allreduce.Terms{Total: 1, Shards: []int{0}, Vectors: [][]float32{make([]float32, 3*allreduce.Block)}, Bucket: allreduce.Block,
		Ready: func(ctx context.Context, lo int) error {
			if lo > 0 {
				return nil
			}
			cancel()
			<-ctx.Done()
			return ctx.Err()
		}}
	g := inproc.New(1)[0]
	if err := allreduce.SumShards(ctx, g, terms, make([]float32, 3*allreduce.Block)); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
}

func TestInvalidTermsAreRejected(t *testing.T) {
	g := inproc.New(1)[0]
	for name, terms := range map[string]allreduce.Terms{
		"no shards in the step":  {},
		"too many shards":        {Total: allreduce.MaxShards + 1},
		"more shards than Total": {Total: 1, Shards: []int{0, 1}, Vectors: [][]float32{make([]float32, 10), make([]float32, 10)}},
		"no shard indices":       {Total: 1, Vectors: [][]float32{make([]float32, 10)}},
		"wrong length":           {Total: 1, Shards: []int{0}, Vectors: [][]float32{make([]float32, 9)}},
		"unaligned bucket":       {Total: 1, Bucket: 100},
		"a source and vectors":   {Total: 1, Shards: []int{0}, Source: &fakeDevice{}, Vectors: [][]float32{make([]float32, 10)}},
	} {
		if err := allreduce.SumShards(context.Background(), g, terms, make([]float32, 10)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
	if err := g.Sum(context.Background(), nil); err != nil {
		t.Errorf("the group got %v afterwards, want it to remain usable", err)
	}
}

// FuzzFixedPoint checks the error bound of quantizing and dequantizing arbitrary floats.
func FuzzFixedPoint(f *testing.F) {
	f.Add([]byte{}, 30)
	f.Add([]byte{0, 0, 128, 63, 0, 0, 0, 192, 255, 255, 127, 127}, 15)
	f.Fuzz(func(t *testing.T, b []byte, digits int) {
		digits = 15 + (digits%16+16)%16
		x := make([]float32, len(b)/4)
		for i := range x {
			if x[i] = math.Float32frombits(binary.LittleEndian.Uint32(b[4*i:])); math.Abs(float64(x[i])) < math.MaxFloat32/2 {
				continue
			}
			x[i] = 1 // the kernels never see NaN, Inf or values that could round to Inf
		}
		k := allreduce.Kernels{}.WithDefaults()
		e := make([]byte, (len(x)+allreduce.Block-1)/allreduce.Block)
		k.Exponents(e, x)
		q, got := make([]int32, len(x)), make([]float32, len(x))
		k.Quantize(q, x, e, digits, 0, false)
		k.Dequantize(got, q, e, digits)
		for i := range x {
			unit := math.Ldexp(1, max(int(e[i/allreduce.Block]), 32)-126-digits)
			off, rounding := math.Abs(float64(got[i])-float64(x[i])), math.Abs(float64(x[i]))/(1<<24)
			if off > unit/2+rounding {
				t.Fatalf("element %d of %d: %g became %g; the quantization step is %g", i, len(x), x[i], got[i], unit)
			}
		}
	})
}

func ExampleLateness() {
	// Member 2 arrived 3 s after the others, so its lead time is 3 s and that of its right
	// neighbour 0 is -3 s.
	fmt.Println(allreduce.Lateness([]time.Duration{-3 * time.Second, 0, 3 * time.Second}))
	// Output: [0s 0s 3s]
}
