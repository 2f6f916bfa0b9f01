// Package measure attacks one batch of images on a device and evaluates the result. Package remote
// distributes batches over a cluster.
//
// Start reading at Networks.Attack.
package measure

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"mp/attack"
	"mp/data/input"
	"mp/run/job"
)

// Config specifies an attack. Together with the images and the Networks it determines the result.
// The JSON names are stored in the journal files from which `mp attack` resumes.
type Config struct {
	Attack  string
	Options attack.Options
	Target  int          // target class, for the goal attack.Targeted
	Seed    uint64       // of all random numbers
	Inputs  []input.Spec // one per model; the first is that of the evaluated model

	// Targets, if not nil, replaces Target by a class for each of Batch.IDs.
	Targets []int64 `json:",omitempty"`
	// OriginalSize, if not 0, is the size of the attacked images, which each model then resizes; see ResizeOriginals.
	OriginalSize int `json:",omitempty"`
	// Function is the file of the user's loss, or of the attack for attack.Custom; see package method. It may be empty.
	Function string `json:",omitempty"`
	// TeacherInput is the input of Networks.Teacher.
	TeacherInput input.Spec `json:",omitzero"`

	// Inspect also runs the diagnostics that need extra passes, and classifies the images after 8-bit quantisation.
	Inspect bool
	// MinimalEps also searches for each image's minimal eps, at the cost of about six more attacks.
	MinimalEps bool `json:"Smallest"`
	// Universal, if not nil, is applied instead of the attack that Attack names.
	Universal *attack.UniversalPerturbation `json:"Shared"`
	// Smoothing, if not nil, attacks and evaluates the smoothed classifiers.
	Smoothing *Smoothing `json:",omitempty"`
	// LibraryGPULayers uses libtorch's batch norm and max pool on a GPU, instead of the fused ones.
	LibraryGPULayers bool `json:",omitempty"`
}

// Images returns the size and channels of the attacked images, to which eps refers.
func (o Config) Images() input.Spec {
	return input.Spec{Size: cmp.Or(o.OriginalSize, o.Inputs[0].Size), Channels: o.Inputs[0].Channels}
}

// SetGPULayers selects the kernels of a value of --gpu-layers. An empty one means tuned.
func (o *Config) SetGPULayers(name string) { o.LibraryGPULayers = name == job.LayersLibrary }

// IsClean reports whether o leaves the images unchanged, as at the origin of a curve.
func (o Config) IsClean() bool {
	hasNoBudget := o.Options.Eps == 0 || o.Options.Steps == 0
	return o.Universal == nil && hasNoBudget
}

// FP64 selects float64, for investigating rounding errors. Package job defines the other
// precisions.
const FP64 = "fp64"

// Auto is the precision that searches in TF32 where the device and the attack support it. It is fp32 otherwise, and
// for every prediction that a Result depends on.
const Auto = "auto"

// PredictionPrecision returns the precision of a Result's predictions.
func PredictionPrecision(precision string) string {
	if precision == Auto {
		return job.FP32
	}
	return precision
}

// CheckPrecision rejects an unknown precision.
func CheckPrecision(precision string) error {
	choices := []string{Auto, job.FP32, job.TF32, job.BF16, job.FP16, FP64}
	if slices.Contains(choices, precision) {
		return nil
	}
	return fmt.Errorf("%w: --precision %q: must be one of %s", job.ErrConfig, precision, strings.Join(choices, ", "))
}

// ImageSelection selects the adversarial images that a result includes.
type ImageSelection struct {
	All bool
	// First is a number of images that the evaluated model classifies correctly before the attack. They are of
	// different classes if possible.
	First int
}

// Batch is a batch of images to attack.
type Batch struct {
	IDs    []int32
	Labels []int64 // NoLabel means the evaluated model's prediction for the clean image
	Pixels []byte  // RGB [N S S 3], at the size of Config.Images

	// Exact, if not nil, has the same images from 0 to 1 before rounding to 8 bits, and is attacked instead.
	Exact []float32
}

// Part is the unit of work of an attack job: one attack on one batch.
type Part struct {
	Config Config
	Batch
	Selection ImageSelection
}

// NoLabel marks an unlabelled image.
const NoLabel int64 = -1

// Result is the result of attacking a batch. Per-image slices are in the batch's order.
// The JSON names are stored in attack journals.
type Result struct {
	Clean       [][]int   // top-5 classes before the attack
	Attacked    [][]int   `json:"After"` // top-5 classes after the attack
	Linf        []float64 // norms of the perturbations
	L2          []float64
	L1          []float64
	Queries     int // summed over the batch
	Diagnostics attack.Diagnostics
	Quantized   []int     `json:"Rounded"` // top-1 class after 8-bit quantisation; nil without Inspect
	Targets     []int64   // target classes; nil if untargeted
	MinimalEps  []float64 `json:"Smallest"` // smallest successful eps of each image, or NotFooled; nil unless requested
	Seconds     float64   // device time
	Kept        []int     // batch indices of Images
	Images      []float32 // the selected adversarial images, [len(Kept) C S S]
	Warnings    []string  `json:",omitempty"` // of the device's RoundingWarnings and CheckGPU, which the caller of Attack sets

	SearchedInTF32  bool `json:",omitempty"` // with Auto or job.TF32, on a device that has it
	SkippedGPUCheck bool `json:",omitempty"` // a GPU has computed it without CheckGPU; the caller of Attack sets it
}

// CheckShapes validates a decoded result against its batch: n images of the input in.
func (f Result) CheckShapes(n int, in input.Spec) error {
	required := []int{len(f.Clean), len(f.Attacked), len(f.Linf), len(f.L2), len(f.L1)}
	optional := []int{len(f.Quantized), len(f.Targets), len(f.MinimalEps)}
	badLength := slices.ContainsFunc(required, func(k int) bool { return k != n }) ||
		slices.ContainsFunc(optional, func(k int) bool { return k != n && k != 0 })
	emptyPrediction := slices.ContainsFunc(slices.Concat(f.Clean, f.Attacked), func(top []int) bool { return len(top) == 0 })
	badImages := slices.ContainsFunc(f.Kept, func(i int) bool { return i < 0 || i >= n }) ||
		len(f.Images) != len(f.Kept)*in.Channels*in.Size*in.Size
	if badLength || emptyPrediction || badImages {
		return fmt.Errorf("invalid result for %d images", n)
	}
	return nil
}

// Labels returns the labels of b, with the clean prediction in place of each NoLabel.
func (f Result) Labels(b Batch) []int64 {
	out := slices.Clone(b.Labels)
	for i, label := range out {
		if label == NoLabel {
			out[i] = int64(f.Clean[i][0])
		}
	}
	return out
}
