package hub

import (
	"compress/gzip"
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"mp/data/imagenet"
	"mp/data/input"
	"mp/internal/tempdir"
	"mp/model"
	"mp/model/network"
	"mp/run/checkpoint"
)

// graphs holds the computation graphs (model.Graph) of common architectures, written by
// scripts/hubgraphs.py.
//
//go:embed graphs/*.json.gz
var graphs embed.FS

// architecture is an embedded graph and the configuration that it was exported for.
type architecture struct {
	Config   map[string]any // every key that affects the graph
	Required []string       // the keys whose value is not the library's default
	Prefix   string         // prefix of the backbone's tensor names, which a headless transformers model omits
	Graph    json.RawMessage
}

// embeddedGraphPaths returns the paths of the embedded graphs.
func embeddedGraphPaths() (paths []string) {
	entries, _ := graphs.ReadDir("graphs") // cannot fail: the directory is embedded
	for _, entry := range entries {
		paths = append(paths, "graphs/"+entry.Name())
	}
	return paths
}

// readEmbedded decodes an embedded gzipped JSON file.
func readEmbedded(name string, into any) error {
	f, err := graphs.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	text, err := gzip.NewReader(f)
	if err != nil {
		return err
	}
	return json.NewDecoder(text).Decode(into)
}

// matches reports whether a's graph implements a model with the given configuration.
func (a architecture) matches(config map[string]any) bool {
	if config["per_layer_config"] != nil { // it overrides the other keys
		return false
	}
	for key, want := range a.Config {
		got, ok := config[key]
		if ok && !reflect.DeepEqual(got, want) {
			return false
		}
		if !ok && slices.Contains(a.Required, key) {
			return false
		}
	}
	return true
}

// convert returns the published model s as a checkpoint: its weights with a matching embedded
// graph. If there is none, it exports the graph with PyTorch. It adds to s.warnings.
func (c Client) convert(ctx context.Context, s *source) (*checkpoint.State, error) {
	weights, err := s.readWeights()
	if err != nil {
		return nil, err
	}
	for _, name := range embeddedGraphPaths() {
		var a architecture
		if err := readEmbedded(name, &a); err != nil {
			return nil, err
		}
		if a.matches(s.config) {
			if converted, err := s.combine(a.Graph, a.Prefix, weights); err == nil {
				s.warnOfUnknownKeys(ConfigFile, s.config, genericKeys, strings.Join(slices.Collect(maps.Keys(a.Config)), " "))
				return converted, nil
			}
		}
	}
	return c.convertWithPython(ctx, s)
}

// convertWithPython builds the model with its library and exports it; see mp_trainer/hub.py.
func (c Client) convertWithPython(ctx context.Context, s *source) (*checkpoint.State, error) {
	dir, err := tempdir.New("hub")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)

	c.Note(fmt.Sprintf("mp has no built-in graph for this architecture at %d px: exporting it with %s, once", s.images.Size, s.library))
	out := filepath.Join(dir, weightsFile)
	args := append([]string{filepath.Dir(s.weights[0]), strconv.Itoa(s.images.Size), out}, s.weights...)
	if err := c.Python(ctx, []string{"torch", "safetensors", s.library}, "hub", args...); err != nil {
		return nil, err
	}
	state, err := checkpoint.Read(out)
	if err != nil {
		return nil, err
	}

	var report struct {
		Warnings []string
		Keys     []string // of the library's configuration class
		Headless bool
	}
	if err := readJSON(out+".json", &report); err != nil {
		return nil, err
	}
	s.warnings = append(s.warnings, report.Warnings...)
	if s.library == input.Transformers {
		s.warnOfUnknownKeys(ConfigFile, s.config, genericKeys, strings.Join(report.Keys, " "))
	}
	if report.Headless {
		s.images.Output = checkpoint.OutputFeatures
	}
	return s.combine(json.RawMessage(state.Meta.Network), "", state.Model)
}

// combine builds a checkpoint from a graph and weights, which must match exactly. A model without a
// classifier head gets one with a single output, as in mp_trainer.export, and prefix is added to
// its tensor names.
func (s *source) combine(graph json.RawMessage, prefix string, weights []checkpoint.Tensor) (*checkpoint.State, error) {
	var fields map[string]any
	decoder := json.NewDecoder(strings.NewReader(string(graph)))
	decoder.UseNumber() // 1.0 and 1 are different arguments
	if err := decoder.Decode(&fields); err != nil {
		return nil, err
	}

	config := maps.Clone(s.rawConfig)
	for _, key := range classConfigKeys() {
		delete(config, key)
	}
	var cfg map[string]json.RawMessage
	err := json.Unmarshal(config["pretrained_cfg"], &cfg)
	hasLabels := cfg["label_names"] != nil || cfg["label_descriptions"] != nil
	if err == nil && hasLabels {
		maps.DeleteFunc(cfg, func(key string, _ json.RawMessage) bool { return slices.Contains(classConfigKeys(), key) })
		config["pretrained_cfg"], _ = json.Marshal(cfg) // cannot fail: the values came from JSON
	}

	fields["hub"] = config
	text, err := json.Marshal(fields)
	if err != nil {
		return nil, err
	}
	g, err := model.ReadGraph(string(text))
	if err != nil {
		return nil, err
	}

	head := model.Head("", g)
	images := s.images
	if _, ok := checkpoint.Find(weights, head+".weight"); !ok && head != "" {
		weights = slices.DeleteFunc(slices.Clone(weights), func(t checkpoint.Tensor) bool { return strings.HasPrefix(t.Name, "pooler.") })
		for i := range weights {
			weights[i].Name = prefix + strings.TrimPrefix(weights[i].Name, prefix)
		}
		features := g.Shapes()[head+".weight"][1]
		weights = append(weights, checkpoint.FromFloat32s(head+".weight", []int64{1, features}, make([]float32, features)),
			checkpoint.FromFloat32s(head+".bias", []int64{1}, []float32{0}))
		images.Output = checkpoint.OutputFeatures
	}

	n := network.Network{Graph: g, Arrays: network.Arrays(weights)}
	if g, err = g.WithClasses(n.Outputs()); err != nil {
		return nil, err
	}
	shapes := map[string][]int64{}
	for name, a := range n.Arrays {
		if !g.IsDerived(name) {
			shapes[name] = a.Shape
		}
	}
	acceptsSize := g.AnySize || g.ImageSize == s.images.Size
	if !maps.EqualFunc(shapes, g.Shapes(), slices.Equal) || !acceptsSize {
		return nil, fmt.Errorf("%w: its weights do not match the architecture in %s", ErrModel, ConfigFile)
	}

	images.Channels = g.Channels()
	if images.Output == checkpoint.OutputFeatures {
		images.Classes = nil
	} else if images.Classes != nil && len(images.Classes) != g.Classes {
		s.warn("%s names %d classes, but the model has %d: ignoring the names", ConfigFile, len(images.Classes), g.Classes)
		images.Classes = nil
	}
	if images.Output == "" && g.Classes == 1 {
		images.Output = checkpoint.OutputSigmoid
	}
	if images.Classes == nil && g.Classes == imagenet.Classes && s.library == input.Timm { // timm also assumes ImageNet's classes
		images.Classes = imagenet.Names()
	}
	return &checkpoint.State{Model: weights, Meta: checkpoint.Meta{Network: g.Text, Images: images}}, nil
}
