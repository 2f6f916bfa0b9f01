package model_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"mp/model"
	"mp/ops"
)

// foldedPass has the logits, the gradient of the images and the number of folded segments of a pass in float64.
type foldedPass struct {
	logits, gradient []float32
	segments         int
}

// runFoldedPasses runs a network with random weights and statistics once for each folding.
func runFoldedPasses(t *testing.T, arch string, g *model.Graph, size int64, foldings ...ops.Folding) (passes []foldedPass) {
	withCPUScope(t, func(s *ops.Scope) error {
		m, err := model.New(s, arch, model.Options{Classes: 4, Graph: g, DType: ops.Float64, ChannelsLast: true})
		if err != nil {
			return err
		}
		defer m.Free()
		s.NoGrad(func() {
			for _, p := range append(m.Params.Params(), m.Buffers.Params()...) {
				if len(p.Shape) == 1 {
					noise := s.Uniform(s.Zeros(ops.Float64, 1, p.Shape[0]), s.Keys([]uint64{uint64(len(p.Name))}))
					s.Call("add_.Tensor", p.Tensor(), s.Scale(s.Reshape(noise, -1), 0.3))
				}
			}
		})

		for _, folding := range foldings {
			var pass foldedPass
			costs, err := ops.Profile(func() error {
				images := s.Leaf(s.To(randomImages(s, 2, 3, size), ops.Float64))
				logits := m.Forward(s, images, model.Mode{Folding: folding})
				pass.logits = ops.Values[float32](s, s.To(logits, ops.Float32))
				gradient := s.Grad(s.Sum(s.Narrow(logits, 1, 0, 1)), images)[0]
				pass.gradient = ops.Values[float32](s, s.Contiguous(s.To(gradient, ops.Float32)))
				return s.Err()
			})
			if err != nil {
				return err
			}
			for _, c := range costs {
				if c.Name == "folded segment" {
					pass.segments = c.Calls
				}
			}
			passes = append(passes, pass)
		}
		return nil
	})
	return passes
}

// checkFolding compares the folded network with the plain one, and returns its number of segments.
func checkFolding(t *testing.T, arch string, g *model.Graph, size int64) int {
	t.Helper()
	passes := runFoldedPasses(t, arch, g, size, ops.Folding{}, ops.Folding{IsEnabled: true, Verifies: true})
	plain, folded := passes[0], passes[1]
	if e := relativeL2Error(folded.logits, plain.logits); !(e < 1e-6) {
		t.Errorf("the logits differ by %g", e)
	}
	if e := relativeL2Error(folded.gradient, plain.gradient); !(e < 1e-6) {
		t.Errorf("the gradients differ by %g", e)
	}
	return folded.segments
}

func TestFoldedNetworksMatchPlainOnes(t *testing.T) {
	// Max pools and the padding of dm- networks end a segment.
	for arch, want := range map[string]int{
		"resnet8": 1, "resnet50": 1, "preactresnet18": 1, "wrn-10-2-silu": 1, "dm-wrn-16-1-silu": 3, "simplenet": 2, "smallnet": 2,
	} {
		t.Run(arch, func(t *testing.T) {
			if got := checkFolding(t, arch, nil, 20); got != want {
				t.Errorf("got %d segments, want %d", got, want)
			}
		})
	}
}

// writeRandomBlock writes layers that mostly read the latest value, and adds up whatever none has read.
func writeRandomBlock(w *graphWriter, x string, r *rand.Rand) string {
	values := []string{x}
	isRead := map[string]bool{}
	pick := func(latest float64) string {
		v := values[len(values)-1]
		if r.Float64() > latest {
			v = values[max(len(values)-1-r.IntN(5), 0)]
		}
		isRead[v] = true
		return v
	}
	for range 6 + r.IntN(10) {
		switch from := pick(0.85); r.IntN(12) {
		case 0, 1, 2, 3:
			values = append(values, w.conv(from, 1+2*r.IntN(2), 1))
		case 4, 5, 6:
			values = append(values, w.norm(from))
		case 7, 8:
			values = append(values, w.op("add.Tensor", from, pick(0)))
		default:
			values = append(values, w.op([]string{"relu", "relu", "silu", "silu", "tanh"}[r.IntN(5)], from))
		}
	}
	sum := pick(1)
	for _, v := range values {
		if !isRead[v] {
			sum = w.op("add.Tensor", sum, v)
		}
	}
	return sum
}

func TestFoldedRandomGraphsMatchPlainOnes(t *testing.T) {
	const graphs = 300
	segments := 0
	for seed := range uint64(graphs) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			g := blockGraph(t, func(w *graphWriter, x string) string { return writeRandomBlock(w, x, rand.New(rand.NewPCG(seed, 0))) })
			segments += checkFolding(t, "net.safetensors", g, 4)
		})
	}
	if segments < graphs/6 {
		t.Errorf("only %d segments were folded in %d graphs", segments, graphs)
	}
}

func TestFP8KeepsTheDirectionOfTheGradient(t *testing.T) {
	passes := runFoldedPasses(t, "wrn-10-2-silu", nil, 16, ops.Folding{}, ops.Folding{IsEnabled: true, FP8: true})
	if e := relativeL2Error(passes[1].gradient, passes[0].gradient); !(e > 0.005 && e < 0.15) {
		t.Errorf("the gradient in FP8 differs by %g, want a few percent", e)
	}
}
