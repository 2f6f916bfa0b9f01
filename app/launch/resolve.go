package launch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/data/layout/reading"
	"mp/internal/bounded"
	"mp/internal/fspath"
	"mp/internal/rundir"
	"mp/run"
	"mp/run/checkpoint"
	"mp/run/job"
)

// resolveOptions is the first stage of Prepare. It combines the recipe, the resumed run, the job
// file and the flags into a valid job, b.Spec. It also sets the explicit options and,
// if a job is resumed, b.previous.
func (b *builder) resolveOptions(ctx context.Context) (err error) {
	r, err := newResolver(b.host, b.Request)
	if err != nil {
		return err
	}
	b.jobFiles = r.jobFiles
	if r.flags.Values.Resume, err = b.locateResumed(ctx, r); err != nil {
		return err
	}
	if b.previous, err = r.readResumed(); err != nil {
		return err
	}
	if b.previous != nil {
		if b.Request.Flags.Values.Resume == resumeAuto { // the run has loaded these weights already
			r.flags.Values.Init = ""
			r.flags.Values.InitPartial = false
		}
		if r, err = r.withPreviousRun(b.previous); err != nil {
			return err
		}
	}

	layers := r.layers()
	if b.Explicit, err = applyLayers(job.Spec{}, layers); err != nil {
		return err
	}
	if b.ExplicitNames, err = job.Explicit(layers...); err != nil {
		return err
	}
	if b.openGPULayers, err = job.LeavesGPULayersOpen(layers...); err != nil {
		return err
	}

	if b.Request.Cluster != nil {
		// Without DATA, a cluster job trains on the dataset of its first worker.
		r.data = cmp.Or(b.Explicit.Data, WorkersDataset)
	}
	if b.Spec, err = r.resolve(ctx); err != nil {
		return err
	}
	if err := b.adoptStoredGraph(); err != nil {
		return err
	}
	if b.previous != nil && b.previous.isNamesakeOfValData(r.valData) {
		b.Spec.RelativeValData = "" // it would count as the run's own folder after a move
	}
	b.resolveShardChanges()

	if b.previous == nil && !r.forbidFastRecipe {
		b.addNote(b.Spec.RecipeNote(b.Explicit))
	}
	b.addNote(r.describeInitRecipe(b.Explicit, b.Spec))
	b.noteInterruptedRun(r)

	if b.resumesInPlace() && b.Spec.Init == "" && !checkpoint.HasAny(b.previous.dir) {
		copyInitOptions(&b.Spec, b.previous.localSpec) // without a checkpoint, the run starts over
	}
	if err := b.recordSources(); err != nil {
		return err
	}
	b.adaptResumedCheckpoint()
	return b.checkBatchScaleIsKept()
}

// Resolve returns the options of a new job, without reading its dataset or choosing devices.
func Resolve(ctx context.Context, host Host, r Request) (job.Spec, error) {
	sources, err := newResolver(host, r)
	if err != nil {
		return job.Spec{}, err
	}
	return sources.resolve(ctx)
}

// resolver has the sources of a job's options.
type resolver struct {
	host             Host
	base             job.Layer // the options of a resumed run; may be nil
	jobFiles         []jobFile
	flags            Flags
	findRun          func(option, value string) (string, error)
	data             string // the argument DATA
	valData          string // the flag --val-data, before it is made absolute
	isGrid           bool
	forbidFastRecipe bool // the default recipe must be `best`, not `fast`
}

func newResolver(host Host, r Request) (resolver, error) {
	jobFiles, err := r.readJobFiles()
	valData := r.Flags.Values.ValData
	r.Flags.Values.DatasetOverrides = job.DatasetOverrides(reading.Choices(r.Flags.Values.DatasetOverrides).WithAbsolutePaths())
	// The recipe `fast` uses the Muon optimizer, which cannot run on GPUs of different types.
	forbidsMuon := r.Cluster != nil && r.Cluster.MixedDevices
	return resolver{
		host: host, jobFiles: jobFiles, flags: r.Flags, findRun: r.FindRun, data: r.Data, valData: valData,
		isGrid: r.ListGridJobs != nil, forbidFastRecipe: forbidsMuon,
	}, err
}

// resolve returns the valid job that the sources describe. It downloads a pretrained model, if one
// is named.
func (r resolver) resolve(ctx context.Context) (job.Spec, error) {
	layers := r.layers()
	explicit, err := applyLayers(job.Spec{}, layers)
	if err != nil {
		return job.Spec{}, err
	}

	// PrefersFast reports whether the explicit options suit the recipe `fast`.
	if r.mayDefaultToFast() && job.PrefersFast(explicit) {
		layers = slices.Insert(layers, 0, func(s *job.Spec) error {
			s.Recipe = job.RecipeFast
			return nil
		})
	}
	for _, defaults := range r.listFinetuneDefaults(explicit) {
		if s, err := r.resolveLayers(ctx, append([]job.Layer{defaults}, layers...)); err == nil {
			return s, nil
		}
	}
	return r.resolveLayers(ctx, layers)
}

// resolveLayers is resolve for layers that begin with the default recipe, unless that is `best`.
func (r resolver) resolveLayers(ctx context.Context, layers []job.Layer) (job.Spec, error) {
	layers, err := r.addPretrained(ctx, layers)
	if err != nil {
		return job.Spec{}, err
	}
	s, err := job.Resolve(layers...)
	if err != nil {
		return job.Spec{}, err
	}
	if s, err = resolveNetwork(s, layers); err != nil {
		return job.Spec{}, err
	}

	r.resolveOverridePaths(&s)
	if err := inlineClassWeights(&s); err != nil {
		return job.Spec{}, err
	}

	if err := cmp.Or(r.checkNewJob(s), s.Validate()); err != nil {
		return s, err
	}
	err = r.locateMethodFiles(ctx, &s)
	return s, err
}

// resolveOverridePaths makes the paths of the dataset overrides relative to the dataset, or absolute if they are
// outside it. It records a relative --val-data too, so that the run finds it after its project has moved.
func (r resolver) resolveOverridePaths(s *job.Spec) {
	specified := cmp.Or(r.valData, s.ValData)
	s.DatasetOverrides = job.DatasetOverrides(reading.Choices(s.DatasetOverrides).RelativeTo(s.Data))
	if !filepath.IsAbs(specified) {
		s.RelativeValData = filepath.Clean(specified)
	} else if r.valData != "" {
		s.RelativeValData = ""
	}
	if !run.HasRelativeValData(*s) {
		s.RelativeValData = ""
	}
}

// isNamesakeOfValData reports whether path is the run's relative --val-data, but leads elsewhere from the working directory.
func (p *previousRun) isNamesakeOfValData(path string) bool {
	return filepath.Clean(path) == p.spec.RelativeValData && !isSamePath(path, p.spec.ValData)
}

// mayDefaultToFast reports whether the default recipe may be `fast`. It is false for job files and
// resumed runs, which keep the meaning that they had before that recipe existed.
func (r resolver) mayDefaultToFast() bool {
	return r.base == nil && len(r.jobFiles) == 0 && !r.forbidFastRecipe
}

// checkNewJob rejects mistakes that Spec.Validate must tolerate in stored jobs.
func (r resolver) checkNewJob(s job.Spec) error {
	fromScratch := s.Init == "" && s.Resume == ""
	switch {
	case s.Freeze != "" && fromScratch:
		return fmt.Errorf("%w: --freeze requires pretrained weights, or it would freeze random ones: add --init FILE", job.ErrConfig)
	case job.FindRecipe(s.Recipe).NeedsWeights() && fromScratch:
		return fmt.Errorf("%w: --recipe %s requires pretrained weights: add --init FILE, or a model such as --model %s",
			job.ErrConfig, s.Recipe, ImageNetResNet18)
	case s.ExtraFraction > 0 && s.ExtraData == "" && !s.IsExplicit("extra-fraction"):
		return fmt.Errorf("%w: recipe %s takes %.3g%% of each batch from a second source: "+
			"add --extra-data PATH, or --extra-fraction 0 to train without one", job.ErrConfig, s.Recipe, 100*s.ExtraFraction)
	// The option Layers selects the kernels of the network's layers; it is unrelated to job.Layer.
	case r.flags.Values.Layers == job.LayersFused && !job.FindModel(s.Model).SupportsFusedLayers(): // a job file may have it from another --model
		return fmt.Errorf("%w: --layers fused applies only to %s and exported models: remove it for %s",
			job.ErrConfig, job.ModelSimpleViT, s.Model)
	}
	return nil
}

// layers returns the sources in order of increasing precedence.
func (r resolver) layers() []job.Layer {
	var layers []job.Layer
	if r.base != nil {
		layers = append(layers, r.base)
	}
	for _, f := range r.jobFiles {
		layers = append(layers, f.layer, locateInputs(f.path))
	}
	return append(layers, r.locateNamedRuns, r.applyFlags)
}

// readExplicit returns the values that the sources set, and zero elsewhere.
func (r resolver) readExplicit() (job.Spec, error) { return applyLayers(job.Spec{}, r.layers()) }

func applyLayers(s job.Spec, layers []job.Layer) (job.Spec, error) {
	for _, apply := range layers {
		if err := apply(&s); err != nil {
			return s, err
		}
	}
	return s, nil
}

// applyFlags is the layer of the command line and the environment.
func (r resolver) applyFlags(s *job.Spec) error {
	// --resume and --init are alternatives, so each overrides the other in a job file.
	if r.flags.Values.Resume != "" {
		s.Init = ""
		s.InitPartial = false
	} else if r.flags.Values.Init != "" {
		s.Resume = ""
	}

	for _, o := range job.Options() {
		// A resumed run keeps the model revision that it recorded.
		keepsRevision := o.Name == "pretrained" && s.Resume != ""
		if !r.flags.Set[o.Name] || keepsRevision {
			continue
		}

		switch o.Name { // a file may have changed under the same name
		case "model":
			s.Graph = ""
		case "training-method":
			s.MethodSource = ""
		case "teacher":
			s.TeacherSHA256 = ""
		case "hyperparameters":
			s.Hyperparameters = r.flags.inheritHyperparameters(s.Hyperparameters)
		}
		if err := o.Override(s, o.Value(r.flags.Values)); err != nil {
			return fmt.Errorf("%w: --%w", job.ErrConfig, err)
		}
		s.MarkExplicit(o)
	}
	s.Data = cmp.Or(r.data, s.Data)
	return nil
}

// locateInputs returns a layer that takes --init, --resume and --teacher from the run that contains
// jobFile, if they were uploaded with its job or no longer exist elsewhere. It also locates a run's --val-data.
func locateInputs(jobFile string) job.Layer {
	return func(s *job.Spec) error {
		s.ValData = run.LocateValData(filepath.Dir(jobFile), *s)
		stored := run.LocateInputs(filepath.Dir(jobFile), *s)
		for path, inRun := range map[*string]string{&s.Init: stored.Init, &s.Resume: stored.Resume, &s.Teacher: stored.Teacher} {
			if rundir.KindOf(*path) == rundir.Input || !fspath.Exists(*path) {
				*path = inRun
			}
		}
		return nil
	}
}

// inlineClassWeights replaces the path of a class weights file by its content, so that workers do
// not need the file.
func inlineClassWeights(s *job.Spec) error {
	path := s.ClassWeightsFile()
	if path == "" {
		return nil
	}
	content, err := bounded.ReadFile(path, 16<<20)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: --class-weights %s: no such file: must be %s, or a file with one line per class",
			job.ErrConfig, path, job.WeightsBalanced)
	}
	if err != nil {
		return fmt.Errorf("%w: read --class-weights: %w", job.ErrConfig, err)
	}
	s.ClassWeights, err = job.ReadClassWeights(path, content)
	return err
}
