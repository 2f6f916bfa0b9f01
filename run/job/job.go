// Package job defines a training job: its options, the defaults of each recipe, the rules for valid
// combinations, and the summary that is printed before a run. It does no I/O and imports only leaf
// packages of the module, so that both coordinators and workers can use it. Start reading at Spec,
// then at Options, the table that defines flags, job files and the printed configuration.
package job

import (
	"strings"
	"time"

	"mp/internal/badinput"
)

// ErrConfig is wrapped by every error about invalid options. Retrying does not help.
var ErrConfig = badinput.New("bad configuration")

// Spec is the complete description of a run: two runs of the same Spec with one version and kind of device
// produce bit-identical weights. The zero value is not valid; use Resolve. Options documents the
// meaning and unit of every field.
type Spec struct {
	Data   string `yaml:"data" json:"data"`
	Name   string `yaml:"name" json:"name"`
	Model  string `yaml:"model" json:"model"`                     // a name in Models, or the file that Graph came from
	Graph  string `yaml:"graph,omitempty" json:"graph,omitempty"` // that file's graph, as encoded by package model
	Conv   string `yaml:"conv" json:"conv"`                       // convolution implementation: libtorch's or the custom one
	Recipe string `yaml:"recipe" json:"recipe"`
	Seed   uint64 `yaml:"seed" json:"seed"`

	BNMomentum float64 `yaml:"bn-momentum,omitempty" json:"bn-momentum,omitempty"` // 0: the model's default
	DropPath   float64 `yaml:"drop-path,omitempty" json:"drop-path,omitempty"`     // 0: the model's own rates

	Epochs    int    `yaml:"epochs" json:"epochs"`
	BatchSize int    `yaml:"batch-size" json:"batch-size"`
	Shards    int    `yaml:"shards" json:"shards"`
	ImageSize string `yaml:"image-size" json:"image-size"`
	EarlyStop int    `yaml:"early-stop" json:"early-stop"`
	DropLast  bool   `yaml:"drop-last,omitempty" json:"drop-last,omitempty"`

	// ScaleBatch is an input of Default. The other fields already include it, so training ignores it.
	ScaleBatch float64 `yaml:"scale-batch,omitempty" json:"scale-batch,omitempty"`

	ReshardAfter string `yaml:"reshard-after,omitempty" json:"reshard-after,omitempty"` // a duration; empty or 0: never
	// ShardChanges is the text of the sharding.Changes that override Shards. The coordinator appends to it. It is empty
	// unless the job has ever allowed them.
	ShardChanges string `yaml:"shard-changes,omitempty" json:"shard-changes,omitempty"`

	BestMetric string `yaml:"best-metric,omitempty" json:"best-metric,omitempty"` // empty: the recipe's rule
	// StopOnPlateau makes --early-stop count from the last improvement of the validation loss, if
	// the loss selects the best checkpoint. Jobs of earlier versions count from the best checkpoint.
	StopOnPlateau bool `yaml:"stop-on-plateau,omitempty" json:"stop-on-plateau,omitempty"`
	// TiesByLoss selects the lower validation loss among epochs of equal accuracy. Jobs of releases up to b4f0a12 lack it.
	TiesByLoss bool `yaml:"ties-by-loss,omitempty" json:"ties-by-loss,omitempty"`
	// ValRole is what the validation images are; see ValHeldOut. Jobs of releases up to 4cec4eef lack it, and always select by them.
	ValRole string `yaml:"val-role,omitempty" json:"val-role,omitempty"`
	// Objective is what a training method optimizes, unless that is the clean accuracy; see ObjectiveRobust.
	Objective string `yaml:"objective,omitempty" json:"objective,omitempty"`
	// MethodStart is the first epoch, from 1, that the current method trained in a run that was resumed with another one.
	// No earlier epoch can be the best. Jobs of releases up to a38c6559 lack it.
	MethodStart int `yaml:"method-start,omitempty" json:"method-start,omitempty"`

	Optimizer   string  `yaml:"optimizer" json:"optimizer"`
	LR          float64 `yaml:"lr" json:"lr"`
	Schedule    string  `yaml:"schedule" json:"schedule"`
	Warmup      float64 `yaml:"warmup" json:"warmup"`
	Momentum    float64 `yaml:"momentum" json:"momentum"`
	Nesterov    bool    `yaml:"nesterov" json:"nesterov"`
	WeightDecay float64 `yaml:"weight-decay" json:"weight-decay"`
	DecayAll    bool    `yaml:"decay-all" json:"decay-all"` // also decay norms and biases
	ClipGrad    float64 `yaml:"clip-grad" json:"clip-grad"`
	EMA         float64 `yaml:"ema" json:"ema"`

	Milestones    string  `yaml:"milestones,omitempty" json:"milestones,omitempty"` // epochs, separated by commas
	StepFactor    float64 `yaml:"step-factor,omitempty" json:"step-factor,omitempty"`
	ScheduleClock string  `yaml:"schedule-clock,omitempty" json:"schedule-clock,omitempty"` // per update or per epoch
	WarmupLR      float64 `yaml:"warmup-lr,omitempty" json:"warmup-lr,omitempty"`
	MinLR         float64 `yaml:"min-lr,omitempty" json:"min-lr,omitempty"`
	MinMomentum   float64 `yaml:"min-momentum,omitempty" json:"min-momentum,omitempty"`
	Betas         string  `yaml:"betas,omitempty" json:"betas,omitempty"`
	EMAWarmup     string  `yaml:"ema-warmup,omitempty" json:"ema-warmup,omitempty"`
	EMAStats      string  `yaml:"ema-stats,omitempty" json:"ema-stats,omitempty"`

	NSSteps     int     `yaml:"ns-steps,omitempty" json:"ns-steps,omitempty"`           // Muon's Newton-Schulz iterations; 0 without Muon
	AuxLRFactor float64 `yaml:"aux-lr-factor,omitempty" json:"aux-lr-factor,omitempty"` // for the parameters that Muon leaves to SGD

	Freeze       string  `yaml:"freeze" json:"freeze"`
	HeadLRFactor float64 `yaml:"head-lr-factor" json:"head-lr-factor"`

	LinearProbe bool    `yaml:"linear-probe" json:"linear-probe,omitempty"`
	FreezeStats bool    `yaml:"freeze-stats" json:"freeze-stats,omitempty"` // of batch norm
	LayerDecay  float64 `yaml:"layer-decay" json:"layer-decay,omitempty"`   // layer-wise learning rate decay

	Sampling     string `yaml:"sampling" json:"sampling"`
	ClassWeights string `yaml:"class-weights" json:"class-weights"` // empty, balanced, or a JSON object of weights by class

	DatasetOverrides `yaml:",inline"`
	// RevisedReading has no effect. The job files of earlier releases have it.
	RevisedReading bool `yaml:"revised-reading,omitempty" json:"revised-reading,omitempty"`
	// HoldOutVersions keeps the versions of a photo together among the images of AdvWatchImages.
	HoldOutVersions bool `yaml:"hold-out-versions,omitempty" json:"hold-out-versions,omitempty"`
	// HeldOutIDs lists the images of AdvWatchImages, separated by spaces. It is empty unless the dataset has groups or copies.
	HeldOutIDs string `yaml:"held-out-ids,omitempty" json:"held-out-ids,omitempty"`
	// DatasetDescription is the dataset.yaml that specifies how the dataset was read, flags included.
	DatasetDescription string `yaml:"dataset-description,omitempty" json:"dataset-description,omitempty"`
	// ReadingRevisions selects how images are held out and classes numbered; see reading.ParseRecord.
	ReadingRevisions string `yaml:"reading-revisions,omitempty" json:"reading-revisions,omitempty"`
	// ClassNumbers lists the numeric label of each class, as in 1-4,7. It is empty unless the dataset names numeric labels.
	ClassNumbers string `yaml:"class-numbers,omitempty" json:"class-numbers,omitempty"`
	// RelativeValData is the relative path that the user specified, if ValData is its absolute form.
	RelativeValData string `yaml:"relative-val-data,omitempty" json:"relative-val-data,omitempty"`

	Channels int    `yaml:"channels" json:"channels"`
	Mean     string `yaml:"mean" json:"mean"`
	Std      string `yaml:"std" json:"std"`

	Fit        string `yaml:"fit" json:"fit"`                                     // how images become square: crop, pad or squash
	Background string `yaml:"background,omitempty" json:"background,omitempty"`   // empty in older jobs, which drop alpha
	PixelRange string `yaml:"pixel-range,omitempty" json:"pixel-range,omitempty"` // empty if auto found nothing to scale

	Orientation string `yaml:"orientation,omitempty" json:"orientation,omitempty"` // empty: exif, or that of the workers' packs

	StoreSize string `yaml:"store-size" json:"store-size"` // image size in packs
	Store     string `yaml:"store" json:"store"`           // image format in packs
	SkipBad   string `yaml:"skip-bad" json:"skip-bad"`     // limit on unreadable images

	Augment        string  `yaml:"augment" json:"augment"` // a preset; see describeAugmentations
	Flip           bool    `yaml:"flip" json:"flip"`
	LabelSmoothing float64 `yaml:"label-smoothing" json:"label-smoothing"`
	Mixup          float64 `yaml:"mixup" json:"mixup"`
	Cutmix         float64 `yaml:"cutmix" json:"cutmix"`

	Antialias   bool    `yaml:"antialias,omitempty" json:"antialias,omitempty"`
	PadCrop     int     `yaml:"pad-crop,omitempty" json:"pad-crop,omitempty"`
	PadMode     string  `yaml:"pad-mode,omitempty" json:"pad-mode,omitempty"` // empty: PadZeros
	CropScale   float64 `yaml:"crop-scale,omitempty" json:"crop-scale,omitempty"`
	RandAugment float64 `yaml:"rand-augment,omitempty" json:"rand-augment,omitempty"`
	Erase       float64 `yaml:"erase,omitempty" json:"erase,omitempty"`
	Noise       float64 `yaml:"noise,omitempty" json:"noise,omitempty"`

	ColorJitter float64 `yaml:"color-jitter,omitempty" json:"color-jitter,omitempty"`
	Lighting    float64 `yaml:"lighting,omitempty" json:"lighting,omitempty"`
	EraseMode   string  `yaml:"erase-mode,omitempty" json:"erase-mode,omitempty"` // empty: EraseMean
	MixMode     string  `yaml:"mix-mode,omitempty" json:"mix-mode,omitempty"`     // empty: MixImage

	ExtraData     string  `yaml:"extra-data,omitempty" json:"extra-data,omitempty"`
	ExtraFraction float64 `yaml:"extra-fraction,omitempty" json:"extra-fraction,omitempty"`

	Adversarial    string  `yaml:"adversarial" json:"adversarial"`
	AdvEps         string  `yaml:"adv-eps" json:"adv-eps"`
	AdvStepSize    string  `yaml:"adv-step-size" json:"adv-step-size"`
	AdvSteps       int     `yaml:"adv-steps" json:"adv-steps"`
	AdvBeta        float64 `yaml:"adv-beta" json:"adv-beta"`     // weight of the robust loss term
	AdvStart       int     `yaml:"adv-start" json:"adv-start"`   // natural epochs before the attack starts
	AdvWarmup      float64 `yaml:"adv-warmup" json:"adv-warmup"` // epochs over which eps then rises
	AdvClean       float64 `yaml:"adv-clean" json:"adv-clean"`   // fraction of images that are not attacked
	AdvAWP         float64 `yaml:"adv-awp" json:"adv-awp"`       // size of the adversarial weight perturbation
	AdvBatchNorm   string  `yaml:"adv-batch-norm" json:"adv-batch-norm"`
	AdvPrecision   string  `yaml:"adv-precision" json:"adv-precision"`
	AdvWatch       string  `yaml:"adv-watch" json:"adv-watch"`               // action on catastrophic overfitting
	AdvWatchImages int     `yaml:"adv-watch-images" json:"adv-watch-images"` // number of held-out images

	AdvNorm     string `yaml:"adv-norm,omitempty" json:"adv-norm,omitempty"` // empty: AdvLinf
	AdvInit     string `yaml:"adv-init,omitempty" json:"adv-init,omitempty"` // empty: the method's default
	AdvKeep     string `yaml:"adv-keep,omitempty" json:"adv-keep,omitempty"` // attack iterate to train on; empty: the method's default
	AdvAWPStart int    `yaml:"adv-awp-start,omitempty" json:"adv-awp-start,omitempty"`
	AdvAhead    bool   `yaml:"adv-ahead,omitempty" json:"adv-ahead,omitempty"` // attack with the weights from before the last update

	MethodOptions `yaml:",inline"`

	ValSplit      string `yaml:"val-split" json:"val-split"`
	ValBatch      int    `yaml:"val-batch" json:"val-batch"`
	ValSize       string `yaml:"val-size,omitempty" json:"val-size,omitempty"`
	ValFrom       string `yaml:"val-from,omitempty" json:"val-from,omitempty"` // resize from the original files or a pack
	Scale         string `yaml:"scale" json:"scale"`                           // short side before the center crop
	Interpolation string `yaml:"interpolation" json:"interpolation"`
	Preprocessor  string `yaml:"preprocessor,omitempty" json:"preprocessor,omitempty"` // library whose resizing is matched

	ValidateEvery int `yaml:"validate-every,omitempty" json:"validate-every,omitempty"` // epochs; 0: 1

	Device       string `yaml:"device" json:"device"`
	Precision    string `yaml:"precision" json:"precision"`
	ChannelsLast bool   `yaml:"channels-last" json:"channels-last"`
	Layers       string `yaml:"layers" json:"layers"` // CPU kernels of the network's layers
	Threads      int    `yaml:"threads" json:"threads"`

	GPULayers string `yaml:"gpu-layers,omitempty" json:"gpu-layers,omitempty"` // empty in CPU jobs and older ones: LayersLibrary

	SkipGPUCheck bool `yaml:"skip-gpu-check,omitempty" json:"skip-gpu-check,omitempty"`

	SumBits int `yaml:"sum-bits,omitempty" json:"sum-bits,omitempty"` // see SumNarrowing; 0: 32

	Resume      string `yaml:"resume" json:"resume"`
	Init        string `yaml:"init" json:"init"` // checkpoint whose weights the run starts from
	InitPartial bool   `yaml:"init-partial" json:"init-partial"`
	Pretrained  string `yaml:"pretrained,omitempty" json:"pretrained,omitempty"` // hub model and commit that Init came from

	// InitBySeed means that Init is an exported network with separate weights for each of several seeds.
	InitBySeed bool `yaml:"init-by-seed,omitempty" json:"init-by-seed,omitempty"`

	// ClassAliases matches the classes of Init by their ImageNet aliases too. Runs without it started with a new head.
	ClassAliases bool `yaml:"class-aliases,omitempty" json:"class-aliases,omitempty"`
	// ClassIndices also matches numeric labels, and a head of one logit, as evaluation does.
	ClassIndices bool `yaml:"class-indices,omitempty" json:"class-indices,omitempty"`

	// ExplicitOptions lists the options that the user set, sorted and separated by spaces.
	ExplicitOptions string `yaml:"given,omitempty" json:"given,omitempty"`
	// Series is part of checkpoint names once a resumed run repeats update numbers.
	Series int `yaml:"series,omitempty" json:"series,omitempty"`
	// Replay lists the training positions at which mp verify saves the state for comparison. The
	// job stops at the last one. It is unrelated to the replays of free adversarial training.
	Replay string `yaml:"replay,omitempty" json:"replay,omitempty"`

	PrintFreq       int `yaml:"print-freq" json:"print-freq"`
	CheckpointEvery int `yaml:"checkpoint-every" json:"checkpoint-every"`
	// longest time between checkpoints, such as 90s
	CheckpointInterval string `yaml:"checkpoint-interval,omitempty" json:"checkpoint-interval,omitempty"`
	KeepCheckpoints    int    `yaml:"keep-checkpoints" json:"keep-checkpoints"`

	Pictures   bool `yaml:"pictures" json:"pictures"`     // save sample images after each validation
	Histograms int  `yaml:"histograms" json:"histograms"` // epochs between histograms of the weights

	// ArithmeticRevision is the arithmetic.Revision of the worker that logged the job or saved it in a checkpoint, and 0
	// if that recorded none. It is not an option, so job files lack it.
	ArithmeticRevision int `yaml:"-" json:"arithmetic-revision,omitempty"`
}

// DatasetOverrides holds the options that override dataset detection. It is convertible to reading.Choices, the
// form in which the detection takes them.
type DatasetOverrides struct {
	ValData     string `yaml:"val-data,omitempty" json:"val-data,omitempty"`
	Labels      string `yaml:"labels,omitempty" json:"labels,omitempty"`
	LabelColumn string `yaml:"label-column,omitempty" json:"label-column,omitempty"`
	ImageColumn string `yaml:"image-column,omitempty" json:"image-column,omitempty"`
	SplitColumn string `yaml:"split-column,omitempty" json:"split-column,omitempty"`
	GroupColumn string `yaml:"group-column,omitempty" json:"group-column,omitempty"`
	SplitValues string `yaml:"split-values,omitempty" json:"split-values,omitempty"`
	Filter      string `yaml:"filter,omitempty" json:"filter,omitempty"`
	Ignore      string `yaml:"ignore,omitempty" json:"ignore,omitempty"`
}

// SaveInterval returns the maximum time between checkpoints, or 0 for no limit. cost is the time
// that one save takes. The default is five minutes, or longer if saving would take more than 2% of
// the time.
func (s Spec) SaveInterval(cost time.Duration) time.Duration {
	if d, err := time.ParseDuration(s.CheckpointInterval); err == nil {
		return d
	}
	return max(5*time.Minute, 50*cost)
}

// RunName returns the name of the run's directory: the start time in UTC, followed by the job's
// name or else its model. Names sort chronologically.
func (s Spec) RunName(start time.Time) string {
	name := s.Name
	if name == "" {
		name = strings.TrimSuffix(s.Model, ".safetensors")
	}
	return strings.Join([]string{start.UTC().Format("20060102-150405"), name}, "-")
}
