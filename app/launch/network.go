package launch

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/data/input"
	"mp/internal/fspath"
	"mp/internal/graphtext"
	"mp/internal/median"
	"mp/internal/rundir"
	"mp/model"
	"mp/model/network"
	"mp/run/checkpoint"
	"mp/run/job"
)

// resolveNetwork completes a job from the files that it starts with. An exported network (a PyTorch
// model saved with its graph by mp_trainer.export) becomes part of the job, so that workers need no
// file, and provides the initial weights unless the job names others. Without --model, the network
// is that of --init. The files' input specification (image size and preprocessing) becomes the
// default. layers are the sources of options that produced s.
func resolveNetwork(s job.Spec, layers []job.Layer) (job.Spec, error) {
	if s.Graph != "" {
		graph, err := model.ReadGraph(s.Graph)
		if err != nil {
			return s, nil // building the model reports it
		}
		return s, checkFixedSize(s, graph, s.Model)
	}

	explicit, err := applyLayers(job.Spec{}, layers)
	if err != nil {
		return s, err
	}
	n := networkSource{explicit: explicit, layers: layers}
	if n.path, n.state, n.graph, err = readExportedNetwork(s, explicit); err != nil {
		return s, err
	}
	n.input = readInputSpec(cmp.Or(s.Init, s.Resume), n.graph)
	if n.graph == nil {
		return n.resolveBuiltIn(s.Pretrained != "")
	}
	return n.resolveExported()
}

// networkSource is what a job's files specify about its model.
type networkSource struct {
	path  string            // of the exported network, or of --init without --model; may be empty
	state *checkpoint.State // read from path; may be nil
	graph *model.Graph      // nil for a built-in model
	input input.Spec        // of the initial checkpoint

	explicit job.Spec
	layers   []job.Layer
}

// resolveBuiltIn resolves the job for a built-in model. Without --model, it infers the architecture
// from the weights of --init. pretrained means that --pretrained supplies the weights. It fails if
// a third-party checkpoint needs a normalization that the job does not set.
func (n networkSource) resolveBuiltIn(pretrained bool) (job.Spec, error) {
	in := n.input
	// The recipe chooses these.
	in.Resize = 0
	in.Interpolation = ""
	in.Preprocessor = ""
	if pretrained {
		in.Size = 0 // the course fine-tunes at the size of its images
	}

	guessModel := func(s *job.Spec) error {
		if n.state == nil {
			return nil
		}
		arch, err := network.GuessArch(n.state) // without a match, loading the weights reports the mismatch
		if errors.Is(err, network.ErrAmbiguous) {
			return fmt.Errorf("--init %s: %w", n.path, err)
		}
		s.Model = cmp.Or(arch, s.Model)
		return nil
	}
	s, err := resolveWithLR(nil, append([]job.Layer{guessModel, job.ForModel(in, n.explicit)}, n.layers...))
	if err != nil {
		return s, err
	}

	defaultMean := n.explicit.Mean == "" && slices.Equal(s.Input().Mean, input.Default(0).Mean)
	if start := cmp.Or(s.Init, s.Resume); defaultMean && fspath.Exists(start) {
		return s, network.CheckNormalization(start, s.Model, in)
	}
	return s, nil
}

// resolveExported resolves the job for an exported network. It embeds the graph, and takes the
// default input, frozen parameters and initial weights from the file.
func (n networkSource) resolveExported() (job.Spec, error) {
	in := n.input.WithDefaults(inputSpecOf(n.state))
	if !n.graph.AnySize {
		in = in.WithSize(n.graph.ImageSize)
	}
	in.Channels = n.graph.Channels()

	freezeAsExported := func(s *job.Spec) error {
		// Only a checkpoint of a run has a job, so this is a file straight from the exporter.
		if n.state.Meta.Job == nil {
			s.Freeze = strings.Join(n.graph.Frozen, ",")
			if n.graph.HasStructure() && len(n.graph.Structure.Frozen) > 0 {
				s.Freeze = job.FreezeAsExported
			}
		}
		return nil
	}
	embedGraph := func(s *job.Spec) error {
		s.Model = exportedModelName(n.path, n.state, n.graph)
		s.Graph = graphtext.Pack(n.graph.Text)
		s.Channels = in.Channels
		if s.Init == "" && s.Resume == "" {
			s.Init = n.path
		}
		return nil
	}

	defaults := []job.Layer{freezeAsExported, job.ForModel(in, n.explicit)}
	s, err := resolveWithLR(n.graph, slices.Concat(defaults, n.layers, []job.Layer{embedGraph}))
	if err != nil {
		return s, err
	}
	return s, checkFixedSize(s, n.graph, n.path)
}

// resolveWithLR is job.Resolve with the default learning rate for fine-tuning with AdamW, which
// job.ForWeights derives from the standard deviations of the initial weights. graph is nil for a
// built-in model.
func resolveWithLR(graph *model.Graph, layers []job.Layer) (job.Spec, error) {
	s, err := job.Resolve(layers...)
	finetunesWithAdamW := s.Recipe == job.RecipeFinetune && s.Optimizer == job.AdamW && s.Init != ""
	if err != nil || !finetunesWithAdamW {
		return s, err
	}
	state, err := checkpoint.Open(s.Init)
	if err != nil {
		return s, err
	}
	defer state.Close()

	deviations := []float64{}
	for _, t := range state.Model {
		if len(t.Shape) > 1 {
			deviations = append(deviations, t.Stats().Std)
		}
	}
	return job.Resolve(append([]job.Layer{job.ForWeights(model.HasBatchNorm(s.Model, graph), median.Of(deviations))}, layers...)...)
}

// readExportedNetwork reads the exported network that --model names, or --init if there is no
// --model. The graph is nil for a built-in model.
func readExportedNetwork(s, explicit job.Spec) (path string, state *checkpoint.State, graph *model.Graph, err error) {
	path = s.Model
	if job.IsExported(path) && strings.Contains(filepath.ToSlash(s.Init), rundir.InputsFolder+"/") && !fspath.Exists(path) {
		path = s.Init // the job file of a run whose graph was omitted; see OmitLargeGraph
	}
	if !job.IsExported(path) {
		path = explicit.Init
		if explicit.Model != "" || path == "" {
			return "", nil, nil, nil
		}
	}

	state, err = checkpoint.Read(path)
	if err != nil && !job.IsExported(s.Model) { // loading the weights reports it
		return "", nil, nil, nil
	}
	if err == nil {
		graph, err = network.GraphOf(state)
	}

	switch {
	case err != nil:
		err = fmt.Errorf("read the model in %s: %w", path, err)
	case graph != nil:
		if err = graph.CheckWeights(network.Arrays(state.Model)); err != nil {
			err = fmt.Errorf("--model %s: %w", path, err)
		}
	case job.IsExported(s.Model):
		err = fmt.Errorf("%w: --model %s: the file has weights but no model graph: "+
			"export it in Python with mp_trainer.export(MODEL, %q), or load the weights with --init", job.ErrConfig, path, filepath.Base(path))
	}
	return path, state, graph, err
}

// readInputSpec returns the input specification of the checkpoint at path. It is zero if that cannot
// be read, which loading the weights reports. graph is nil for a built-in model.
func readInputSpec(path string, graph *model.Graph) input.Spec {
	state, err := checkpoint.Open(path)
	if path == "" || err != nil {
		return input.Spec{}
	}
	defer state.Close()
	matched, err := network.MatchState(graph, state.State)
	if err != nil {
		return input.Spec{}
	}
	return inputSpecOf(matched)
}

// inputSpecOf returns the input specification for training that continues from a checkpoint.
func inputSpecOf(state *checkpoint.State) input.Spec {
	in := state.Meta.Images.Input()
	var run job.Spec
	switch {
	case json.Unmarshal(state.Meta.Job, &run) == nil:
		in = in.WithSize(cmp.Or(run.RecommendedValSize(), in.Size))
	case state.Meta.Network != "" && in.Channels == 0 && in.Size == input.MiniPlacesSize:
		in.Size = 0 // an earlier exporter wrote this size by default
	}
	if in.Interpolation == input.Random { // the course's validation, which belongs to its recipe
		in.Resize = 0
		in.Interpolation = ""
	}
	return in
}

// checkFixedSize rejects image sizes that an exported network does not support.
func checkFixedSize(s job.Spec, graph *model.Graph, path string) error {
	if graph.AnySize {
		return nil
	}
	size := strconv.Itoa(graph.ImageSize)
	for _, o := range []struct{ name, value string }{{"image-size", s.ImageSize}, {"val-size", s.ValSize}} {
		if o.value == size || o.value == job.Auto || o.value == "" {
			continue
		}
		advice := "remove --" + o.name
		if _, err := strconv.Atoi(o.value); err == nil { // no export suits a schedule of sizes
			advice += ", or export it with size=" + o.value
		}
		return fmt.Errorf("%w: --%s %s: %s was exported for %s px images only: %s", job.ErrConfig, o.name, o.value, path, size, advice)
	}
	return nil
}

// exportedModelName names an exported network with characters that are safe in a run directory's name.
func exportedModelName(path string, state *checkpoint.State, graph *model.Graph) string {
	name := filepath.Base(path)
	if !job.IsExported(name) { // a run directory or checkpoint
		name = state.Meta.Arch
		if !job.IsExported(name) {
			name = graph.Name
		}
	}

	name = strings.Map(func(r rune) rune {
		isLetter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		isDigit := '0' <= r && r <= '9'
		if isLetter || isDigit || strings.ContainsRune("._-", r) {
			return r
		}
		return '_'
	}, strings.TrimSuffix(name, ".safetensors"))
	name = strings.TrimLeft(name, "._-")
	if name == "" {
		name = "network"
	}
	return name[:min(len(name), 64)] + ".safetensors"
}

// adoptStoredGraph keeps the graph of the resumed run, or the stored form of it that the grid's runs have.
func (b *builder) adoptStoredGraph() error {
	if b.previous != nil && isSameNetwork(b.previous.spec.Graph, b.Spec.Graph) {
		b.Spec.Graph = b.previous.spec.Graph // a newer conversion may round differently, or freeze other layers
	}
	if b.Spec.Graph == "" || b.Request.ListGridJobs == nil {
		return nil
	}

	// The IDs of a grid's runs hash that form.
	jobs, err := b.Request.ListGridJobs()
	compared := map[string]bool{}
	for _, j := range jobs {
		if !compared[j.Graph] && graphtext.Equal(j.Graph, b.Spec.Graph) {
			b.Spec.Graph = j.Graph
			break
		}
		compared[j.Graph] = true
	}
	return err
}
