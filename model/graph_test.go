package model_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/graphtext"
	"mp/model"
	"mp/model/modeltest"
	"mp/ops"
	"mp/run/checkpoint"
)

// exportedNetwork is a network written by testdata/networks.py: its graph, its weights, and PyTorch's
// losses.
type exportedNetwork struct {
	graph              *model.Graph
	weights            map[string]model.Array
	Size               int64     `json:"size"`
	Batch              int64     `json:"batch"`
	LR                 float64   `json:"rate"`
	Losses             []float64 `json:"losses"`
	ChannelsLastLosses []float64 `json:"again"`          // for channels-last images, if requested
	Losses64           []float64 `json:"losses_float64"` // the first few losses in float64

	Images []float64 // the input of Cases
	Cases  []operationCase
}

func readExported(t *testing.T, path string) exportedNetwork {
	t.Helper()
	state, err := checkpoint.Read(path + ".safetensors")
	if err != nil {
		t.Fatal(err)
	}
	e := exportedNetwork{weights: map[string]model.Array{}}
	if e.graph, err = model.ReadGraph(state.Meta.Network); err != nil {
		t.Fatal(err)
	}
	for _, x := range state.Model {
		if x.DType == checkpoint.F32 {
			e.weights[x.Name] = model.Array{Shape: x.Shape, Data: x.Data}
		}
	}
	text, err := os.ReadFile(path + ".json")
	if err == nil {
		err = json.Unmarshal(text, &e)
	}
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func (e exportedNetwork) newModel(s *ops.Scope, o model.Options) (*model.Model, error) {
	o.Classes, o.Graph, o.SkipInit = e.graph.Classes, e.graph, true
	m, err := model.New(s, e.graph.Name, o)
	if err != nil {
		return nil, err
	}
	if _, err := m.Load(s, e.weights, model.Exact); err != nil {
		m.Free()
		return nil, err
	}
	return m, nil
}

// trainLosses trains on one repeated batch, as networks.py does, and returns the loss of each step.
func (e exportedNetwork) trainLosses(s *ops.Scope, o model.Options, steps int) ([]float64, error) {
	m, err := e.newModel(s, o)
	if err != nil {
		return nil, err
	}
	defer m.Free()
	g := modeltest.Golden{Batch: e.Batch, Size: e.Size, Classes: e.graph.Classes}
	x, labels := s.To(g.Images(s, ops.Float32), max(o.DType, ops.Float32)), g.Labels(s)
	if o.ChannelsLast {
		x = s.ChannelsLast(x)
	}
	grads := s.Zeros(x.Dtype(), m.Params.Len())
	var losses []float64
	for range steps {
		step := s.Child()
		logits := m.Forward(step, x, model.Mode{Train: true, Keys: step.Keys(make([]uint64, e.Batch))})
		loss := step.CrossEntropy(logits, labels, 0, ops.ReduceMean)
		losses = append(losses, step.Item(loss))
		m.Params.Gather(step, step.Grad(loss, m.Params.Leaves()...), grads)
		m.Params.CopyFrom(step, step.Sub(m.Params.Buffer(), step.Scale(grads, e.LR)))
		step.Close()
		if s.Err() != nil {
			return nil, s.Err()
		}
	}
	return losses, nil
}

// In float64 the losses must match closely. In float32, deep networks amplify rounding errors, in
// PyTorch as much as here. MPTEST_NETWORKS names a directory of larger networks from networks.py,
// to which the test writes a table of results.
func TestExportedNetworksTrainAsInPyTorch(t *testing.T) {
	dir, large := os.Getenv("MPTEST_NETWORKS"), true
	if dir == "" {
		dir, large = filepath.Join("testdata", "networks"), false
	}
	files, err := filepath.Glob(filepath.Join(dir, "*.json"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no networks in %s: %v", dir, err)
	}
	table := "| network | images | float64 | float32 |\n|---|---|---|---|\n"
	for _, file := range files {
		path := strings.TrimSuffix(file, ".json")
		t.Run(filepath.Base(path), func(t *testing.T) {
			e := readExported(t, path)
			lossDiff := func(o model.Options, want []float64) float64 {
				var got []float64
				withCPUScope(t, func(s *ops.Scope) (err error) {
					got, err = e.trainLosses(s, o, len(want))
					return err
				})
				return maxAbsDiff(got, want)
			}
			diff64, torchSpread := lossDiff(model.Options{DType: ops.Float64}, e.Losses64), 0.0
			if len(e.ChannelsLastLosses) > 0 {
				torchSpread = maxAbsDiff(e.Losses, e.ChannelsLastLosses)
			}
			diff32 := lossDiff(model.Options{ChannelsLast: true}, e.Losses)
			diff32 = max(diff32, lossDiff(model.Options{ChannelsLast: true, Kernels: ops.Kernels{PackedLayers: true}}, e.Losses))
			if !large {
				diff32 = max(diff32, lossDiff(model.Options{}, e.Losses), lossDiff(model.Options{Kernels: ops.Kernels{LibtorchLayers: true}}, e.Losses))
			}
			if large && diff32 > 1e-4 { // PyTorch's losses are for contiguous images, with another summation order
				t.Logf("with channels last the losses differ by %.0e; retrying with contiguous images", diff32)
				diff32 = lossDiff(model.Options{}, e.Losses)
			}
			name := strings.Replace(filepath.Base(path), "-", " ", 1)
			row := fmt.Sprintf("| %s | %d of %d px | %.0e | %.0e |\n", name, e.Batch, e.Size, diff64, diff32)
			t.Logf("largest difference of %d losses, from %.4f to %.4f: %sPyTorch's own: %.0e",
				len(e.Losses), e.Losses[0], e.Losses[len(e.Losses)-1], row, torchSpread)
			table += row
			if !(diff64 <= 1e-8) {
				t.Errorf("in float64 the losses differ by %g from PyTorch's, want 1e-8 at most", diff64)
			}
			if limit := max(1e-4, 10*torchSpread); !(diff32 <= limit) {
				t.Errorf("the losses differ by %g from PyTorch's, want %g at most", diff32, limit)
			}
		})
	}
	if large {
		if err := os.WriteFile(filepath.Join(dir, "table.md"), []byte(table), 0o644); err != nil {
			t.Error(err)
		}
	}
}

func TestTransformerLayersAreFused(t *testing.T) {
	e := readExported(t, filepath.Join("testdata", "networks", "tokens"))
	for _, libtorch := range []bool{false, true} {
		withCPUScope(t, func(s *ops.Scope) error {
			costs, err := ops.Profile(func() error {
				_, err := e.trainLosses(s, model.Options{Kernels: ops.Kernels{LibtorchLayers: libtorch}}, 1)
				return err
			})
			want := map[string]int{
				"mp::linear_backward": 5, "mp::layer_norm_backward": 3, "mp::attention_backward": 1, "aten::gelu_backward": 2,
			}
			if libtorch || !strings.Contains(s.Device().Arithmetic(), "AVX") {
				want = map[string]int{"aten::gelu_backward": 3}
			}
			if !libtorch { // the class token is sliced from the last attention and from its residual
				want["aten::slice_backward"] = 2
			}
			got := map[string]int{}
			for _, c := range costs {
				isCustomBackward := strings.HasPrefix(c.Name, "mp::") && strings.HasSuffix(c.Name, "_backward")
				if isCustomBackward || c.Name == "aten::gelu_backward" || c.Name == "aten::slice_backward" {
					got[c.Name] = c.Calls
				}
			}
			if !maps.Equal(got, want) {
				t.Errorf("with libtorch's layers %t, a step calls %v, want %v", libtorch, got, want)
			}
			return err
		})
	}
}

// graphJSON returns the JSON of a graph with a mean and a linear layer, after applying the replacements
// (old, new pairs).
func graphJSON(replacements ...string) string {
	const graph = `{"version":1,"name":"Net","classes":4,"side":64,"any_side":true,` +
		`"layers":{},"kept":{},"constants":[],"result":"%4",` +
		`"values":[["parameter","fc.weight",[4,3]],["parameter","fc.bias",[4]],["input"],` +
		`["mean.dim","%2",[2,3],false],["linear","%3","%0","%1"]]}`
	return strings.NewReplacer(replacements...).Replace(graph)
}

func TestInvalidGraphsAreRejected(t *testing.T) {
	for name, c := range map[string]struct{ text, want string }{
		"no graph":            {"{", "unexpected"},
		"later version":       {graphJSON(`"version":1`, `"version":5`), "upgrade mp"},
		"no structure":        {graphJSON(`"version":1`, `"version":4`), "no structure"},
		"unknown head":        {graphJSON(`"version":1`, `"version":4,"structure":{"heads":[{"weight":"x"}]}`), "corrupt structure"},
		"unknown alias":       {graphJSON(`"version":1`, `"version":4,"structure":{"aliases":{"x":"y"}}`), "corrupt structure"},
		"unknown layout":      {graphJSON(`"version":1`, `"version":4,"structure":{"maps":[{"names":["x"],"value":"%0","layout":"N"}]}`), "corrupt structure"},
		"unknown operation":   {graphJSON(`"mean.dim"`, `"from_file"`), `"from_file"`},
		"forward reference":   {graphJSON(`"%3"`, `"%4"`), "used before it is defined"},
		"number for a tensor": {graphJSON(`"%3"`, `3`), "invalid argument"},
		"too few arguments":   {graphJSON(`,"%3","%0","%1"`, ``), "arguments"},
		"item of a tensor":    {graphJSON(`["mean.dim","%2",[2,3],false]`, `["item","%2",0]`), "not a list"},
		"huge parameter":      {graphJSON(`[4,3]`, `[4000000000,3000000000]`), "shape"},
		"huge constant":       {graphJSON(`"constants":[]`, `"constants":[{"type":"float32","shape":[1000000000],"data":""}]`), "too large"},
		"undefined result":    {graphJSON(`"result":"%4"`, `"result":"%9"`), "result"},
		"unknown dtype":       {graphJSON(`["mean.dim","%2",[2,3],false]`, `["cast","%2","complex64"]`), "invalid argument"},
		"stride of zero":      {graphJSON(`["mean.dim","%2",[2,3],false]`, `["pad_same","%2",3,0,0.0]`), "invalid argument"},
		"duplicate name":      {graphJSON(`fc.bias`, `fc.weight`), "unique name"},
	} {
		_, err := model.ReadGraph(c.text)
		if err == nil || !strings.Contains(err.Error(), c.want) || !errors.Is(err, model.ErrConfig) {
			t.Errorf("%s: %v, want an ErrConfig containing %q", name, err, c.want)
		}
	}
	for name, c := range map[string]struct{ text, want string }{
		"excessive memory": {graphJSON(`["mean.dim","%2",[2,3],false]`, `["repeat","%2",[1,100000,1000,1000]]`), "exceeds the memory limit"},
		"shape mismatch":   {graphJSON(`[2,3],false`, `[1,3],false`), "linear"},
	} {
		g, err := model.ReadGraph(c.text)
		if err != nil {
			t.Fatal(err)
		}
		d, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
		if err != nil {
			t.Fatal(err)
		}
		err = d.Do(context.Background(), func(s *ops.Scope) error {
			_, err := model.New(s, "net.safetensors", model.Options{Classes: 4, Graph: g})
			return err
		})
		d.Close()
		if err == nil || !strings.Contains(err.Error(), c.want) || !errors.Is(err, model.ErrConfig) {
			t.Errorf("%s: %v, want an ErrConfig containing %q", name, err, c.want)
		}
	}
}

func TestGraphHeadIsResized(t *testing.T) {
	packed := graphtext.Pack(graphJSON())
	g, err := model.ReadGraph(packed)
	if err != nil {
		t.Fatal(err)
	}
	withCPUScope(t, func(s *ops.Scope) error {
		m, err := model.New(s, "net.safetensors", model.Options{Classes: 7, Graph: g, Seed: 1})
		if err != nil {
			return err
		}
		defer m.Free()
		if y := m.Forward(s, s.Zeros(ops.Float32, 2, 3, 32, 32), model.Mode{}); s.Err() == nil && !slices.Equal(y.Shape(), []int64{2, 7}) {
			t.Errorf("logits have shape %v, want [2 7]", y.Shape())
		}
		return s.Err()
	})
}

func TestGraphWithoutInputGradientGivesZeros(t *testing.T) {
	g, err := model.ReadGraph(graphJSON(`"result":"%4"`, `"result":"%5"`, `["linear","%3",`, `["detach","%3"],["linear","%4",`))
	if err != nil {
		t.Fatal(err)
	}
	withCPUScope(t, func(s *ops.Scope) error {
		m, err := model.New(s, "net.safetensors", model.Options{Classes: 4, Graph: g, Seed: 1})
		if err != nil {
			return err
		}
		defer m.Free()
		x := s.Leaf(s.Zeros(ops.Float32, 2, 3, 16, 16))
		if got := s.Item(s.Sum(s.Abs(s.Grad(s.Sum(m.Forward(s, x, model.Mode{})), x)[0]))); s.Err() == nil && got != 0 {
			t.Errorf("the gradient's magnitudes sum to %g, want 0", got)
		}
		return s.Err()
	})
}

// A sample's dropout mask depends only on its key, not on the rest of the batch.
func TestGraphDropoutDependsOnlyOnSampleKey(t *testing.T) {
	for _, drop := range []string{"dropout", "drop_path"} {
		g, err := model.ReadGraph(graphJSON(`"result":"%4"`, `"result":"%5"`,
			`["linear","%3","%0","%1"]`, `["`+drop+`","%3",0.5],["linear","%4","%0","%1"]`))
		if err != nil {
			t.Fatal(err)
		}
		withCPUScope(t, func(s *ops.Scope) error {
			m, err := model.New(s, "net.safetensors", model.Options{Classes: 4, Graph: g, Seed: 1})
			if err != nil {
				return err
			}
			defer m.Free()
			golden := modeltest.Golden{Batch: 8, Size: 32}
			x, keys := golden.Images(s, ops.Float32), []uint64{3, 1, 4, 15, 9, 2, 6, 5}
			logits := func(x torch.Tensor, mode model.Mode) []float64 { return ops.Values[float64](s, m.Forward(s, x, mode)) }
			together := logits(x, model.Mode{Train: true, Keys: s.Keys(keys)})
			alone := logits(s.Narrow(x, 0, 5, 1), model.Mode{Train: true, Keys: s.Keys(keys[5:6])})
			plain := logits(x, model.Mode{})
			if s.Err() != nil {
				return s.Err()
			}
			if maxAbsDiff(alone, together[20:24]) > 1e-6 {
				t.Errorf("%s: a sample gives %v alone and %v in a batch", drop, alone, together[20:24])
			}
			if maxAbsDiff(together, plain) < 1e-3 || math.IsInf(maxAbsDiff(together, plain), 0) {
				t.Errorf("%s: dropout has no effect in training", drop)
			}
			return nil
		})
	}
}

// The exporter reports unsupported operations, so its list must equal the one here.
func TestExporterHasTheSameOperations(t *testing.T) {
	source, err := os.ReadFile(filepath.Join("..", "python", "mp_trainer", "_export", "graph.py"))
	if err != nil {
		t.Fatal(err)
	}
	var python []string
	for _, list := range regexp.MustCompile(`(?s)OPERATIONS = frozenset\(\s*"""(.*?)"""`).FindAllStringSubmatch(string(source), -1) {
		python = append(python, strings.Fields(list[1])...)
	}
	ours := model.Operations()
	for _, name := range python {
		if !slices.Contains(ours, name) {
			t.Errorf("mp does not support %s, which the exporter writes", name)
		}
	}
	for _, name := range ours {
		if !slices.Contains(python, name) {
			t.Errorf("the exporter rejects %s, which mp supports", name)
		}
	}
}
