package adversarial

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"mp/app/eval"
	"mp/attack"
	"mp/attack/measure"
	"mp/attack/method"
	"mp/data/input"
	"mp/model/network"
	"mp/run/result"
)

// Result is the result of Run.
type Result struct {
	Rows  []Row       `json:"rows"`
	Curve []Row       `json:"curve,omitempty"`       // the points of the curves of accuracy over eps or steps
	Cards []ModelCard `json:"model_cards,omitempty"` // of AutoAttack's rows

	WorstCases []result.WorstCase `json:"worst_cases,omitempty"`
	Unions     []result.Union     `json:"unions,omitempty"` // by network, if there are several norms

	Sizes []method.Sizes `json:"sizes,omitempty"` // by network and norm, for Config.OnlySizes
}

// Run attacks each network and writes the outputs that c specifies. If c.Out or c.Save is set, an
// interrupted attack resumes on the next call.
func Run(ctx context.Context, host eval.Host, c Config) (*Result, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	if strings.HasSuffix(c.Save, safetensors) {
		if err := eval.PrepareOutFile(ctx, "save", c.Save, eval.AdversarialSetKind()); err != nil {
			return nil, err
		}
	}

	s, err := c.openSession(ctx, host)
	if err != nil {
		return nil, err
	}
	defer s.Close()

	var runs []*evaluation
	var notes []string
	loaded := map[string]*method.Method{}
	for i := range c.Checkpoints {
		ev := &evaluation{Config: c, target: -1, run: eval.NewRecorder(s.Networks[i]), loaded: loaded}
		ev.Out = eval.OutFolder(c.Out, c.Checkpoints, i)
		group := c.listNetworks(i)
		attacked := s.Networks[group[len(group)-1]]
		p := planner{
			Config: &ev.Config, trainingThreats: trainingThreatModels(s.Networks[:len(c.Checkpoints)]),
			pixelsPerUnit: pixelsPerUnit(attacked.Transform.Input), notes: notes, isRandomized: attacked.Graph.IsRandomized(),
		}

		if ev.plans, err = p.plans(); err != nil {
			return nil, err
		}
		notes = p.notes
		ev.session, err = s.Subset(group...)
		if err == nil && c.goal() == attack.Targeted {
			err = ev.resolveTargets()
		}
		if err != nil {
			return nil, err
		}
		runs = append(runs, ev)
	}

	if c.OnlySizes {
		return listTracingSizes(ctx, runs)
	}
	removeStale, err := c.prepareOut(ctx, runs)
	if err != nil {
		return nil, err
	}

	for _, note := range notes {
		host.Note(note)
	}

	all := &Result{}
	for _, ev := range runs {
		result, err := ev.execute(ctx, removeStale)
		if err != nil {
			return nil, err
		}
		all.Rows = append(all.Rows, result.Rows...)
		all.Curve = append(all.Curve, result.Curve...)
		all.Cards = append(all.Cards, result.Cards...)
		all.WorstCases = append(all.WorstCases, result.WorstCases...)
		all.Unions = append(all.Unions, result.Unions...)
	}

	for _, ev := range runs { // only now, so that a resumed attack skips the finished networks
		ev.journal.Remove()
	}
	return all, nil
}

// openSession reads the checkpoints, then any surrogate, and selects the images. The caller must close the result.
func (c *Config) openSession(ctx context.Context, host eval.Host) (*eval.Session, error) {
	files := c.Files(c.Checkpoints)
	if c.Surrogate != "" {
		files = append(files, network.File{Path: c.Surrogate, Arch: c.Arch})
	}
	c.SkipsResizeAtInputSize = c.IsStrict && c.OriginalPixels != nil && *c.OriginalPixels
	s, err := eval.Open(ctx, host, c.Options, files)
	if err == nil {
		s.Limit(c.Images)
	}
	return s, err
}

// listNetworks returns the indices in the session of checkpoint i and of any surrogate.
func (c *Config) listNetworks(i int) []int {
	if c.Surrogate == "" {
		return []int{i}
	}
	return []int{i, len(c.Checkpoints)}
}

// resolveTargets finds the class of a targeted attack, or checks that each image has one.
func (ev *evaluation) resolveTargets() (err error) {
	s := ev.session
	switch {
	case ev.Targets == nil:
		ev.target, err = s.FindClass("targeted", *ev.Targeted, s.Outputs())
	case len(ev.Targets) != s.Total:
		err = eval.Invalid("there are %d targets for %d images: pass one for each", len(ev.Targets), s.Total)
	case slices.Min(ev.Targets) < 0 || slices.Max(ev.Targets) >= int64(s.Outputs()):
		err = eval.Invalid("the targets range from %d to %d, but must index the model's %d outputs, from 0",
			slices.Min(ev.Targets), slices.Max(ev.Targets), s.Outputs())
	}
	return err
}

// evaluation runs all plans, which are attacks with their options, on one network. Its work is
// divided into parts: part i is plan i % len(plans) on batch i / len(plans).
type evaluation struct {
	Config
	session  *eval.Session // the evaluated network, then an optional surrogate
	run      eval.Recorder
	plans    []plan
	outcomes []*outcome   // of each plan
	target   int          // class of a targeted attack; -1: none
	journal  *partJournal // results of finished parts on disk, for resuming
	progress func(images int64)
	batch    measure.Batch // cache of the most recently read batch

	teacher *teacher                  // may be nil
	loaded  map[string]*method.Method // the functions of all evaluations, by their source
}

// outcome holds the results of one plan for all images. Only some adversarial images are kept, for
// saving or display.
type outcome struct {
	measure.Result         // concatenated over batches; Kept indexes all images
	labels         []int64 // with the network's prediction for unlabelled images
	clean          []byte  // RGB [S S 3] of each kept image
}

// execute runs the parts that are not in the journal yet, calls removeStale, and writes the outputs.
func (ev *evaluation) execute(ctx context.Context, removeStale func() error) (*Result, error) {
	s := ev.session
	if err := ev.scan(ctx); err != nil {
		return nil, err
	}
	if err := ev.loadFunctions(ctx); err != nil {
		return nil, err
	}

	var models *localModels
	var err error
	if ev.Connect == nil {
		if models, err = ev.loadModels(ctx); err != nil {
			return nil, err
		}
		defer models.Close()
		if err := ev.checkGPU(ctx, models); err != nil {
			return nil, err
		}
	}

	if ev.Universal != "" {
		if err := ev.prepareUniversal(ctx, models); err != nil {
			return nil, err
		}
	}

	if ev.journal, err = ev.openJournal(); err != nil {
		return nil, err
	}
	defer ev.journal.Close()
	if len(ev.journal.results) > 0 {
		s.Note(fmt.Sprintf("resuming an interrupted attack from the partial results in %s", ev.journal.Path))
	}

	for range ev.plans {
		ev.outcomes = append(ev.outcomes, &outcome{})
	}
	remaining := len(ev.plans) * len(s.Images)
	for i, res := range ev.journal.results {
		if err := ev.mergePart(ctx, i, res); err != nil {
			return nil, err
		}
		remaining -= len(res.Linf)
	}

	if models != nil {
		if err := ev.reportTimeEstimate(ctx, models, remaining); err != nil {
			return nil, err
		}
	}

	bar := s.Progress("attack", int64(remaining))
	ev.progress = bar.Add
	if models != nil {
		err = ev.attackLocally(ctx, models)
	} else {
		err = ev.attackOnCluster(ctx)
	}
	bar.Finish()
	if err != nil {
		return nil, err
	}

	result := ev.buildResult()
	if result.Rows[0].Settings.Precision != measure.PredictionPrecision(ev.Precision) {
		s.Note(eval.NoTF32Note)
	}

	// A long attack is recorded even if its outputs fail, except for a grid, which would then never write them.
	removeErr := removeStale()
	writeErr := ev.writeOutputs(ctx, result)
	if writeErr != nil && ev.Request != "" {
		return result, cmp.Or(removeErr, writeErr)
	}
	recordErr := ev.recordInRun(ctx, result)
	return result, cmp.Or(removeErr, writeErr, recordErr)
}

// scan reads the images once before the attack, to drop unreadable ones and to compute their hash.
func (ev *evaluation) scan(ctx context.Context) error {
	s := ev.session
	if err := s.Scan(ctx); err != nil {
		return err
	}
	if len(s.Images) == 0 {
		return s.UnreadableError()
	}

	for _, err := range s.Unreadable {
		s.Warn(fmt.Sprintf("skipped: %v", err))
	}

	if ev.usesOriginalPixels() {
		if err := s.UseOriginalPixels(); err != nil {
			return err
		}
	}
	s.UseExactPixels(1) // a surrogate gets the same images
	return nil
}

// usesOriginalPixels reports whether eps applies before the resize. By default it does if all images are squares of one
// size that are enlarged, as in published figures, unless the attack is defined on the network's input.
func (ev *evaluation) usesOriginalPixels() bool {
	if ev.OriginalPixels != nil {
		return *ev.OriginalPixels
	}

	size := ev.session.Resolution().OriginalSize
	first := ev.plans[0]
	if first.name == attack.Patch || ev.Smoothing > 0 || slices.Contains(ev.Attacks, course) {
		return false
	}
	if first.fromFile {
		return size == first.universal.Size
	}
	return size > 0 && size <= input.MaxSize
}

func (ev *evaluation) partCount() int {
	return len(ev.plans) * ((len(ev.session.Images) + ev.Batch - 1) / ev.Batch)
}

// partImages returns the images of a part. The batching affects the results, because libtorch's
// summation order depends on the batch size.
func (ev *evaluation) partImages(part int) []eval.Image {
	all := ev.session.Images
	first := part / len(ev.plans) * ev.Batch
	return all[first:min(first+ev.Batch, len(all))]
}

// loadPart returns part i, including its pixels.
func (ev *evaluation) loadPart(ctx context.Context, i int) (measure.Part, error) {
	if images := ev.partImages(i); len(ev.batch.IDs) == 0 || ev.batch.IDs[0] != images[0].ID {
		b, unreadable, err := ev.session.Read(ctx, images)
		if err = cmp.Or(append(unreadable, err)...); err != nil {
			return measure.Part{}, err
		}
		ev.batch = batchOf(b)
	}

	planIndex := i % len(ev.plans)
	p := measure.Part{Config: ev.measureConfig(ev.plans[planIndex]), Batch: ev.batch}
	if ev.plans[planIndex].isCurvePoint {
		return p, nil
	}
	if ev.Save != "" {
		p.Selection.All = true
	} else if ev.drawsSheets() {
		p.Selection.First = ev.countCandidates(i)
	}
	return p, nil
}

// batchOf converts b to the input of an attack, with the pixels of the first network.
func batchOf(b eval.Batch) measure.Batch {
	out := measure.Batch{Labels: b.Labels(), Pixels: b.Pixels[0], Exact: b.ExactFor(0)}
	for _, m := range b.Images {
		out.IDs = append(out.IDs, m.ID)
	}
	return out
}

// measureConfig returns the configuration with which package measure runs a plan.
func (ev *evaluation) measureConfig(p plan) measure.Config {
	o := measure.Config{
		Attack: p.name, Options: p.options, Target: ev.target, Targets: ev.Targets, Seed: ev.AttackSeed, Inspect: !p.isCurvePoint,
		MinimalEps: ev.SmallestEps && !p.isCurvePoint, Universal: p.universal, Smoothing: ev.smoothing(), OriginalSize: ev.session.OriginalSize,
	}
	if p.function != nil {
		o.Function = p.function.Text
	}
	if ev.teacher != nil {
		o.TeacherInput = ev.teacher.Input
	}

	o.SetGPULayers(ev.GPULayers)
	for _, n := range ev.session.Networks {
		o.Inputs = append(o.Inputs, n.Transform.Input)
	}
	return o
}

// recordPart adds the result of the next part to the journal and to its plan's outcome.
func (ev *evaluation) recordPart(ctx context.Context, part int, res measure.Result) error {
	if err := ev.journal.append(res); err != nil {
		return err
	}
	return ev.mergePart(ctx, part, res)
}

// mergePart appends the result of a part to its plan's outcome.
func (ev *evaluation) mergePart(ctx context.Context, part int, f measure.Result) error {
	o := ev.outcomes[part%len(ev.plans)]
	images := ev.partImages(part)
	for k, i := range f.Kept {
		p, err := ev.loadPart(ctx, part)
		if err != nil {
			return err
		}
		o.Kept = append(o.Kept, len(o.labels)+i)
		o.clean = append(o.clean, eval.Row(p.Pixels, len(images), i)...)
		o.Images = append(o.Images, eval.Row(f.Images, len(f.Kept), k)...)
	}

	o.labels = append(o.labels, f.Labels(measure.Batch{Labels: eval.Batch{Images: images}.Labels()})...)
	o.Clean = append(o.Clean, f.Clean...)
	o.Attacked = append(o.Attacked, f.Attacked...)
	o.Quantized = append(o.Quantized, f.Quantized...)
	o.Targets = append(o.Targets, f.Targets...)
	o.MinimalEps = append(o.MinimalEps, f.MinimalEps...)
	o.Linf = append(o.Linf, f.Linf...)
	o.L2 = append(o.L2, f.L2...)
	o.L1 = append(o.L1, f.L1...)

	o.Queries += f.Queries
	o.Seconds += f.Seconds
	o.SearchedInTF32 = o.SearchedInTF32 || f.SearchedInTF32
	o.Diagnostics.Add(f.Diagnostics)
	for _, text := range f.Warnings {
		ev.session.AddWarning(text)
	}
	return nil
}

// wrapPartError adds the attack and the images of a part to an error.
func (ev *evaluation) wrapPartError(part int, err error) error {
	images := ev.partImages(part)
	return fmt.Errorf("%s: images %s to %s: %w", ev.plans[part%len(ev.plans)].label(), images[0].Name, images[len(images)-1].Name, err)
}

// buildResult summarises each plan's outcome as a row or a curve point, and adds AutoAttack's model
// cards and the worst cases.
func (ev *evaluation) buildResult() *Result {
	result := &Result{}
	for i, p := range ev.plans {
		row := ev.buildRow(p, ev.outcomes[i])
		if p.isCurvePoint {
			result.Curve = append(result.Curve, row)
			continue
		}
		result.Rows = append(result.Rows, row)
		if ev.writesModelCard(p) {
			result.Cards = append(result.Cards, ev.modelCard(row))
		}
	}
	result.WorstCases = combineAttacks(result.Rows, ev.outcomes)
	if ev.HasSeveralNorms() {
		ev.addUnion(result)
	}
	return result
}
