package optim

import (
	"encoding/json"
	"math"
	"os"
	"slices"
	"strings"
	"testing"

	"mp/ops"
	"mp/test/testenv"
)

type matrix [][]float64

func (a matrix) times(b matrix) matrix {
	return tabulate(len(a), len(b[0]), func(i, j int) (sum float64) {
		for k := range b {
			sum += a[i][k] * b[k][j]
		}
		return sum
	})
}

func (a matrix) transposed() matrix {
	return tabulate(len(a[0]), len(a), func(i, j int) float64 { return a[j][i] })
}

func tabulate(rows, columns int, f func(i, j int) float64) matrix {
	m := make(matrix, rows)
	for i := range m {
		for j := range columns {
			m[i] = append(m[i], f(i, j))
		}
	}
	return m
}

func l2Norm(v []float64) (sum float64) {
	for _, x := range v {
		sum = math.Hypot(sum, x)
	}
	return sum
}

// referenceNewtonSchulz is the iteration as published, in float64.
func referenceNewtonSchulz(g []float64, rows, iterations int) []float64 {
	columns, norm := len(g)/rows, max(l2Norm(g), 1e-7)
	x := tabulate(rows, columns, func(i, j int) float64 { return g[i*columns+j] / norm })
	for range iterations {
		a := x.times(x.transposed())
		ax := a.times(x)
		aax := a.times(ax)
		x = tabulate(rows, columns, func(i, j int) float64 { return 3.4445*x[i][j] - 4.775*ax[i][j] + 2.0315*aax[i][j] })
	}
	return slices.Concat(x...)
}

// chirp returns the same test values as testdata/muon.py.
func chirp(seed float64, n int64) (v []float64) {
	for i := range n {
		v = append(v, float64(float32(math.Sin(seed*float64(i*i+3)))))
	}
	return v
}

// muonChanges returns the total change of each weight, in C order, after four steps with learning
// rate 0.1.
func muonChanges(t *testing.T, c Config, shapes map[string][]int64, gradient func(step int, n int64) []float64) map[string][]float64 {
	t.Helper()
	changes := map[string][]float64{}
	withCPUScope(t, func(s *ops.Scope) error {
		var declared []*ops.Param
		for name, shape := range shapes {
			declared = append(declared, &ops.Param{Name: name, Shape: shape})
		}
		params, err := ops.NewFlat(s, declared, ops.Float32, true, false)
		if err != nil {
			return err
		}
		defer params.Free()
		grads, err := params.ZerosLike(s)
		if err != nil {
			return err
		}
		defer grads.Free()
		o, err := New(s, c, params, func(name string) bool { return name != "bias" })
		if err != nil {
			return err
		}
		defer o.Free()
		for _, p := range params.Params() {
			s.CopyInto(p.Tensor(), ops.From(s, chirp(1, ops.Numel(p.Shape)), p.Shape...))
		}
		for step := range 4 {
			for _, p := range grads.Params() {
				s.CopyInto(p.Tensor(), ops.From(s, gradient(step, ops.Numel(p.Shape)), p.Shape...))
			}
			o.Step(s, grads.Buffer(), Update{LR: .1, Scale: 1})
		}
		for _, p := range params.Params() {
			first := chirp(1, ops.Numel(p.Shape))
			for i, w := range ops.Values[float32](s, p.Tensor()) {
				changes[p.Name] = append(changes[p.Name], float64(w)-first[i])
			}
		}
		return s.Err()
	})
	return changes
}

func relativeError(got, want []float64) float64 {
	difference := slices.Clone(got)
	for i := range want {
		difference[i] -= want[i]
	}
	return l2Norm(difference) / max(l2Norm(want), 1e-30)
}

func TestMuonFollowsFloat64(t *testing.T) {
	testenv.Long(t)
	shapes := map[string][]int64{
		"conv": {8, 4, 3, 3}, "twin": {8, 4, 3, 3}, "same when flattened": {8, 36}, "depthwise": {24, 1, 3, 3},
		"square": {48, 48}, "tall": {30, 7}, "wide": {101, 300},
		"bias": {8}, "head": {5, 8}, "one row": {1, 1, 9}, "one column": {9, 1},
	}
	for name, gradient := range map[string]func(step int, n int64) []float64{
		"full rank": func(step int, n int64) []float64 { return chirp(float64(2+step), n) },
		"rank one":  func(_ int, n int64) []float64 { return slices.Repeat([]float64{1e-5}, int(n)) },
		"zero":      func(_ int, n int64) []float64 { return make([]float64, n) },
	} {
		for i, iterations := range []int{1, 3, 5, 7, 1, 3, 5, 7} {
			c := Config{Kind: Muon, Tuned: i >= 4, Momentum: .8, Nesterov: iterations != 3,
				WeightDecay: .05, Iterations: iterations, AuxFactor: 3}
			c.Matrix = func(name string) bool { return name != "head" }
			if name == "rank one" && iterations > 5 { // the iteration amplifies rounding errors like small singular values
				continue
			}
			for param, got := range muonChanges(t, c, shapes, gradient) {
				rows, n := int(shapes[param][0]), ops.Numel(shapes[param])
				w, momentum := chirp(1, n), make([]float64, n)
				for step := range 4 {
					direction, factor := gradient(step, n), c.AuxFactor
					for i, g := range direction {
						momentum[i] = .8*momentum[i] + g
						if direction[i] = momentum[i]; c.Nesterov {
							direction[i] = g + .8*momentum[i]
						}
					}
					if param != "bias" && param != "head" && !strings.HasPrefix(param, "one") {
						direction, factor = referenceNewtonSchulz(direction, rows, iterations), math.Sqrt(max(1, float64(rows*rows)/float64(n)))
					}
					for i := range w {
						if param != "bias" {
							w[i] *= 1 - .1*.05
						}
						w[i] -= .1 * factor * direction[i]
					}
				}
				for i, first := range chirp(1, n) {
					w[i] -= first
				}
				tolerance := 1e-3
				if name == "rank one" { // the changes of SGD's parameters are near float32's resolution
					tolerance = 1e-2
				}
				if off := relativeError(got, w); !(off < tolerance) {
					t.Errorf("%s gradient, %d iterations, tuned %v: the change of %s is off by %.2g of its norm",
						name, iterations, c.Tuned, param, off)
				}
			}
		}
	}
}

// torch.optim.Muon iterates in bfloat16.
func TestMuonFollowsPyTorch(t *testing.T) {
	text, err := os.ReadFile("testdata/muon.json")
	if err != nil {
		t.Fatal(err)
	}
	var want map[string][]float64
	if err := json.Unmarshal(text, &want); err != nil {
		t.Fatal(err)
	}
	c := DefaultConfig(Muon)
	c.Nesterov, c.WeightDecay = true, .05
	shapes := map[string][]int64{"conv": {4, 3, 3, 3}, "tall": {12, 5}, "wide": {5, 12}}
	for name, got := range muonChanges(t, c, shapes, func(step int, n int64) []float64 { return chirp(float64(2+step), n) }) {
		off := relativeError(got, want[name])
		if t.Logf("%s: off by %.3f", name, off); !(off < .04) {
			t.Errorf("the change of %s is off by %.3f of PyTorch's", name, off)
		}
	}
}
