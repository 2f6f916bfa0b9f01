package job

import (
	"cmp"
	"embed"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/goccy/go-yaml"

	"mp/data/input"
)

// Every recipe is a job file in recipes/ whose leading comment is a RecipeInfo in YAML. Published
// recipes, which reproduce other authors' results, have all their settings there. This project's
// recipes adapt to the model and the data, so their settings are in Go.
//
//go:embed recipes/*.yaml
var recipeFiles embed.FS

// RecipeInfo describes a recipe. This project's recipes have only a summary and a dataset.
type RecipeInfo struct {
	Name        string   `yaml:"-" json:"name"`
	Summary     string   `json:"summary"`
	Dataset     string   `json:"dataset"`
	Classes     int      `json:"classes,omitempty"`
	Source      string   `json:"source,omitempty"`                     // the authors' repository
	Published   string   `json:"published,omitempty"`                  // the authors' top-1 accuracy in percent
	Cost        string   `json:"cost,omitempty"`                       // the compute that a run takes
	GPUBatch    int      `yaml:"gpu-batch" json:"gpu_batch,omitempty"` // the authors' images per GPU
	Unchecked   string   `json:"unchecked,omitempty"`                  // settings that the source does not confirm
	Differences []string `json:"differences,omitempty"`                // from the original
	File        string   `yaml:"-" json:"file"`                        // the file's text

	spec Spec // the file's options
}

// OwnRecipeNames lists this project's recipes.
func OwnRecipeNames() []string {
	return []string{RecipeCourse, RecipeFast, RecipeBest, RecipeRobust, RecipeRobust32, RecipeFinetune}
}

// RecipeNames lists this project's recipes, then the published ones.
func RecipeNames() []string {
	names := OwnRecipeNames()
	files, _ := recipeFiles.ReadDir("recipes") // embedded
	for _, f := range files {
		if name := strings.TrimSuffix(f.Name(), ".yaml"); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// recipes returns the parsed embedded recipes by name.
var recipes = sync.OnceValue(func() map[string]RecipeInfo {
	all := map[string]RecipeInfo{}
	for _, name := range RecipeNames() {
		text, err := recipeFiles.ReadFile("recipes/" + name + ".yaml")
		r := RecipeInfo{Name: name, File: string(text)}
		header, _, _ := strings.Cut(r.File, "\nrecipe:")
		header = strings.ReplaceAll("\n"+header, "\n# ", "\n")
		if err == nil {
			err = yaml.UnmarshalWithOptions([]byte(header), &r, yaml.Strict())
		}
		mapping, parseErr := ParseFile(name, text)
		if err = cmp.Or(err, parseErr); err == nil {
			err = setEntries(&r.spec, name, mapping, r.spec.MarkExplicit)
		}
		if err != nil {
			panic(fmt.Sprintf("job: embedded recipe %s: %v", name, err))
		}
		all[name] = r
	}
	return all
})

// FindRecipe returns the recipe of that name, or the zero RecipeInfo.
func FindRecipe(name string) RecipeInfo { return recipes()[name] }

// Model is the recipe's --model, or "" if it has none.
func (r RecipeInfo) Model() string { return r.spec.Model }

// HasMethod reports whether the recipe has a --training-method.
func (r RecipeInfo) HasMethod() bool { return r.spec.hasMethod() }

// NeedsWeights reports whether the recipe fine-tunes a network that the user must supply.
func (r RecipeInfo) NeedsWeights() bool {
	return r.Name == RecipeFinetune || r.isPublished() && r.Model() == ""
}

func (r RecipeInfo) isPublished() bool { return r.Source != "" }

// overriddenOptions lists the recipe's options that no longer apply because s overrides a related one, such
// as the optimizer or the attack.
func (r RecipeInfo) overriddenOptions(s Spec) (names []string) {
	recipe := r.spec
	recipe.AdvNorm = cmp.Or(recipe.AdvNorm, AdvLinf)
	for _, o := range Options() {
		if o.replaces == "" {
			continue
		}
		value := o.Value(s)
		otherChoice := o.Choices != nil && value != "" && value != o.Value(recipe)
		disabled := value == "0" && s.IsExplicit(o.Name)
		if otherChoice || disabled {
			names = append(append(names, o.Name), strings.Fields(o.replaces)...)
		}
	}

	isTriangular := s.Schedule == ScheduleTriangular || recipe.Schedule == ScheduleTriangular
	if slices.Contains(names, "schedule") && isTriangular {
		names = append(names, "warmup")
	}
	if s.IsAdversarial() {
		names = append(names, "training-method")
	}
	if s.Adversarial == AdversarialMART {
		names = append(names, "label-smoothing", "mixup", "cutmix")
	}
	return names
}

// baseSettings returns the starting point for a published recipe's defaults, which applyOptions then
// overrides. The Spec has the defaults of the recipe named best, without warmup, Nesterov momentum or
// label smoothing. The hyperparameters have r's epochs and optimizer.
//
// It also changes s: an unset training attack becomes r's, and so does an unset eps, unless s
// overrides an option that the eps depends on.
func (r RecipeInfo) baseSettings(s *Spec) (Spec, hyperparameters) {
	recipe := r.spec
	if !slices.Contains(r.overriddenOptions(*s), "adv-eps") {
		s.AdvEps = cmp.Or(s.AdvEps, recipe.AdvEps)
	}
	s.Adversarial = cmp.Or(s.Adversarial, recipe.Adversarial)

	d := bestBase()
	d.Recipe = r.Name
	d.Name = r.Name
	d.Warmup = 0
	d.Nesterov = false
	d.LabelSmoothing = 0
	return d, hyperparameters{epochs: recipe.Epochs, optimizer: recipe.Optimizer}
}

// applyOptions writes the recipe's options into the defaults d, scaled to the epochs, eps and image size
// in s.
func (r RecipeInfo) applyOptions(d *Spec, s Spec) {
	recipe := r.scaleOptions(d.Epochs, s)
	replaced := append(r.overriddenOptions(s), "model", "epochs", "adv-eps")
	for _, o := range Options() {
		inFile := !o.Hidden && (recipe.IsExplicit(o.Name) || !o.IsZero(recipe))
		unusedAttackOption := o.Group == groupAdversarial && !d.IsAdversarial()
		if inFile && !slices.Contains(replaced, o.Name) && !unusedAttackOption {
			o.copy(d, recipe)
		}
	}
	// Clear the options that will not apply once the values in s override these defaults.
	final := *d
	final.Schedule = cmp.Or(s.Schedule, d.Schedule)
	if s.IsExplicit("ema") {
		final.EMA = s.EMA
	}
	if s.IsExplicit("warmup") {
		final.Warmup = s.Warmup
	}
	for _, o := range Options() {
		if o.Optional && !o.appliesTo(final) {
			o.copy(d, Spec{})
		}
	}
}

// scaleOptions returns the recipe's options, scaled to epochs and to the eps and image size in s.
func (r RecipeInfo) scaleOptions(epochs int, s Spec) Spec {
	recipe := r.spec
	scale := func(epoch float64) float64 { return math.Round(epoch*float64(epochs)/float64(recipe.Epochs)*1e6) / 1e6 }
	milestones, _ := input.ParseValues(recipe.Milestones)
	for i := range milestones {
		milestones[i] = scale(milestones[i])
	}

	recipe.Milestones = input.FormatValues(milestones)
	recipe.Warmup = scale(recipe.Warmup)
	recipe.AdvWarmup = scale(recipe.AdvWarmup)
	recipe.AdvStart = int(scale(float64(recipe.AdvStart)))
	recipe.AdvAWPStart = int(scale(float64(recipe.AdvAWPStart)))
	if epochs < recipe.Epochs && recipe.Warmup > 0 && recipe.Warmup <= 1 {
		// ScheduleClock sets how often the learning rate changes; empty means every step. A change
		// per epoch would skip so short a warmup, or the peak.
		recipe.ScheduleClock = ""
	}

	recipeEps, _ := ParseDistance(recipe.AdvEps)
	step, _ := ParseDistance(recipe.AdvStepSize)
	if eps, err := ParseDistance(s.AdvEps); err == nil && step > 0 && eps != recipeEps {
		recipe.AdvStepSize = fmt.Sprintf("%.9g/255", 255*step*eps/recipeEps)
	}

	if in := (input.Spec{Size: r.imageSize(), Resize: recipe.Input().Resize}); in.Resize != 0 && s.ImageSize != "" {
		recipe.Scale = Auto
		if sizes, err := ParseSizes(s.ImageSize); err == nil {
			recipe.Scale = strconv.Itoa(in.WithSize(cmp.Or(s.Input().Size, sizes.Max())).Resize)
		}
	}
	return recipe
}

// imageSize returns the recipe's largest image size.
func (r RecipeInfo) imageSize() int {
	sizes, _ := ParseSizes(r.spec.ImageSize)
	return sizes.Max()
}

// DataWarning describes how a dataset differs from the one that a published recipe was made for.
// It returns "" if they match.
func (s Spec) DataWarning(d input.DatasetInfo, classes int) string {
	r := FindRecipe(s.Recipe)
	if !r.isPublished() || r.NeedsWeights() { // The latter takes its input and outputs from the network.
		return ""
	}
	cropsToSize := r.spec.Scale != "" && d.ImageSize > r.imageSize()
	sizeMatches := d.ImageSize == r.imageSize() || cropsToSize
	if classes == r.Classes && sizeMatches {
		return ""
	}
	return fmt.Sprintf("recipe %s is for %s (%d classes, %d px), but this dataset has %d classes and is stored at %d px; "+
		"the run uses --image-size %s, and the published result does not apply",
		r.Name, r.Dataset, r.Classes, r.imageSize(), classes, d.ImageSize, s.ImageSize)
}

// ShardWarning returns a warning if the shard size differs from a published recipe's per-GPU batch
// size, and otherwise "". shards is 0 if the cluster chooses their number.
func (s Spec) ShardWarning(shards int) string {
	perGPU := FindRecipe(s.Recipe).GPUBatch
	if perGPU == 0 || s.BatchSize == perGPU*shards {
		return ""
	}

	actual := "the number of shards depends on the workers"
	fix := fmt.Sprintf("--batch-size %d", perGPU*max(shards, 1))
	if shards > 0 {
		actual = "shards have " + describeShardSize(s.split(shards))
	}
	if s.BatchSize%perGPU == 0 {
		fix = fmt.Sprintf("--shards %d", s.BatchSize/perGPU)
	}
	return fmt.Sprintf("%s, but recipe %s has %d per GPU; batch norm statistics are per shard, so results may differ: %s matches the authors",
		actual, s.Recipe, perGPU, fix)
}
