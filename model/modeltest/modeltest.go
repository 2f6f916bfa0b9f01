// Package modeltest reads the golden files that model/testdata/generate.py computes with PyTorch.
// It also reproduces their inputs bit for bit: weights, images and labels are generated from
// formulas.
//
// It is for tests of models and optimizers only. Start reading at Read.
package modeltest

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"strings"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/splitmix"
	"mp/model"
	"mp/ops"
)

// Golden holds PyTorch's results for one architecture; generate.py describes the fields.
type Golden struct {
	Arch        string      `json:"arch"`
	Classes     int         `json:"classes"`
	Batch       int64       `json:"batch"`
	Size        int64       `json:"size"`
	LogitsEval  [][]float64 `json:"logits_eval"`
	LogitsTrain [][]float64 `json:"logits_train"`
	Loss        float64     `json:"loss"`
	Gradients   []Tensor    `json:"gradients"`
	Buffers     []Tensor    `json:"buffers"`
	Runs        []Run       `json:"runs"`

	initial map[string]model.Array // initial weights, cached by New
}

// Tensor summarises a named tensor by its norm and, for gradients, by Probe: its dot product with the fixed random
// vector Uniform(name + "/probe").
type Tensor struct {
	Name  string  `json:"name"`
	Shape []int64 `json:"shape"`
	Norm  float64 `json:"norm"`
	Probe float64 `json:"probe"`
}

// Run is a training run on one repeated batch, starting from the initial weights.
type Run struct {
	Optimizer   string    `json:"optimizer"` // sgd or adamw
	LR          float64   `json:"lr"`
	Momentum    float64   `json:"momentum"`
	Nesterov    bool      `json:"nesterov"`
	Beta1       float64   `json:"beta1"`
	Beta2       float64   `json:"beta2"`
	Eps         float64   `json:"eps"`
	WeightDecay float64   `json:"weight_decay"`
	Clip        float64   `json:"clip"`      // maximum global gradient norm; 0 means no clipping
	DecayAll    bool      `json:"decay_all"` // also decay the parameters that Model.NoDecay excludes
	Losses      []float64 `json:"losses"`    // float32, before each update
	Losses64    []float64 `json:"losses_float64"`
}

// Read loads a golden file, such as ../model/testdata/simplenet.json.
func Read(path string) (*Golden, error) {
	bytes, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read golden: %w", err)
	}
	var g Golden
	if err := json.Unmarshal(bytes, &g); err != nil {
		return nil, fmt.Errorf("read golden %s: %w", path, err)
	}
	return &g, nil
}

// Uniform returns the first n numbers in [-1, 1) of the random stream seeded by name.
func Uniform(name string, n int64) []float64 {
	h := uint64(0xcbf29ce484222325)
	for _, c := range []byte(name) {
		h = (h ^ uint64(c)) * 0x100000001b3
	}
	v := make([]float64, n)
	for i := range v {
		v[i] = float64(splitmix.Mix(h+uint64(i+1)*splitmix.Gamma)>>11)*0x1p-52 - 1
	}
	return v
}

// New creates g's architecture with the golden initial weights. It overrides o.Classes. It is not
// safe for concurrent use.
func (g *Golden) New(s *ops.Scope, o model.Options) (*model.Model, error) {
	o.Classes = g.Classes
	o.SkipInit = true
	m, err := model.New(s, g.Arch, o)
	if err != nil {
		return nil, err
	}
	if g.initial == nil {
		g.initial = map[string]model.Array{}
		for _, flat := range []*ops.Flat{m.Params, m.Buffers, m.Fixed} {
			for _, p := range flat.Params() {
				g.initial[p.Name] = initialValue(p.Name, p.Shape)
			}
		}
	}
	if _, err := m.Load(s, g.initial, model.Exact); err != nil {
		m.Free()
		return nil, err
	}
	return m, nil
}

// initialValue returns the golden initial value of a parameter or buffer, scaled according to its
// name and shape.
func initialValue(name string, shape []int64) model.Array {
	n := ops.Numel(shape)
	scale := 0.1
	offset := 0.0
	switch {
	case name == "pos_embed":
		scale = 0.5
	case len(shape) == 4:
		scale = math.Sqrt(3 * 2 / float64(n/shape[0]))
	case len(shape) == 2:
		scale = math.Sqrt(3 / float64(n/shape[0]))
	case strings.HasSuffix(name, ".running_var"):
		scale = 0.5
		offset = 1
	case strings.HasSuffix(name, ".weight"):
		scale = 0.25
		offset = 1
	}
	data := make([]byte, 0, 4*n)
	for _, u := range Uniform(name, n) {
		product := scale * u // a separate variable, to avoid a fused multiply-add
		data = binary.LittleEndian.AppendUint32(data, math.Float32bits(float32(offset+product)))
	}
	return model.Array{Shape: shape, Data: data}
}

// Images returns the batch [N 3 S S] in dtype d.
func (g *Golden) Images(s *ops.Scope, d ops.DType) torch.Tensor {
	n := g.Batch
	size := g.Size
	x := Uniform("images", n*3*size*size)
	blocks := Uniform("blocks", n*3*(size/16)*(size/16))
	v := make([]float32, len(x))
	for i := range v {
		plane := int64(i) / size / size
		row := int64(i) / size % size
		column := int64(i) % size
		v[i] = float32(x[i]*0.5 + blocks[(plane*(size/16)+row/16)*(size/16)+column/16])
	}
	return s.To(ops.From(s, v, n, 3, size, size), d)
}

// Labels returns the batch's labels, int64 [N].
func (g *Golden) Labels(s *ops.Scope) torch.Tensor {
	v := make([]int64, g.Batch)
	for i := range v {
		v[i] = int64((37*i + 11) % g.Classes)
	}
	return ops.From(s, v, g.Batch)
}
