package job

// This file defines the named values of options.

// Built-in values of --model.
const (
	ModelSimpleNet = "simplenet"
	ModelSimpleViT = "simplevit"
	ModelResNet18  = "resnet18"
	ModelSmallNet  = "smallnet"
	ModelSceneNet  = "scenenet"
)

// Values of --conv, the convolution's implementation, and of --layers, the CPU kernels of the network's layers.
const (
	ConvLibrary = "library" // libtorch's convolution
	ConvOwn     = "own"     // the custom convolution of package ops

	LayersFused   = "fused"   // custom CPU kernels for linear, layer norm and attention layers
	LayersLibrary = "library" // libtorch's kernels
	LayersTuned   = "tuned"   // LayersFused, plus custom CPU kernels for convolutions and Muon
	LayersPacked  = "packed"  // LayersTuned, plus the passes over exported graphs and the path for frozen weights
)

// Values of --recipe, other than the published recipes in recipes/.
const (
	RecipeCourse   = "course"   // the settings of the MiniPlaces course
	RecipeFast     = "fast"     // the shortest time to a given accuracy, with Muon
	RecipeBest     = "best"     // tuned for accuracy
	RecipeRobust   = "robust"   // RecipeBest, with adversarial training
	RecipeRobust32 = "robust32" // RecipeFast, with adversarial training on images of about 32 pixels
	RecipeFinetune = "finetune" // for pretrained weights
)

// Values of --optimizer.
const (
	SGD   = "sgd"
	AdamW = "adamw"
	Muon  = "muon"
)

// Values of --schedule, and of --schedule-clock, which selects where an update evaluates the
// schedule.
const (
	ScheduleCosine     = "cosine"
	ScheduleLinear     = "linear"
	ScheduleOneCycle   = "one-cycle"
	ScheduleConstant   = "constant"
	ScheduleStep       = "step"
	ScheduleTriangular = "triangular"

	ClockStep         = "step"         // at this update
	ClockAhead        = "ahead"        // at the next update
	ClockEpoch        = "epoch"        // at the start of the epoch
	ClockInterpolated = "interpolated" // linearly between the values of two epochs
)

// Values of --ema-warmup (ramp, none, copy) and --ema-stats (average, copy).
const (
	EMARamp    = "ramp"    // the decay rises from 0.1
	EMANone    = "none"    // the full decay applies from the first update
	EMACopy    = "copy"    // the current weights (during the warmup) or statistics are copied
	EMAAverage = "average" // batch norm statistics are averaged like the weights
)

// Values of --augment, --pad-mode and --sampling.
const (
	AugmentNone   = "none"
	AugmentMirror = "mirror" // horizontal flip
	AugmentFlip   = "flip"   // horizontal flip and shift
	AugmentCourse = "course" // AugmentCrop, plus rotation and color gain
	AugmentBest   = "best"   // AugmentCrop, plus color jitter
	AugmentStrong = "strong" // AugmentBest, plus TrivialAugment, random erasing, mixup and CutMix
	AugmentCrop   = "crop"   // random resized crop and horizontal flip

	PadZeros   = "zeros"
	PadReflect = "reflect"

	SamplingUniform  = "uniform"  // every image once per epoch
	SamplingBalanced = "balanced" // small classes are oversampled
)

// Values of --adversarial.
const (
	AdversarialNone   = "none"
	AdversarialPGD    = "pgd"
	AdversarialAPGD   = "apgd"
	AdversarialFGSMRS = "fgsm-rs"
	AdversarialNFGSM  = "nfgsm"
	AdversarialFree   = "free"
	AdversarialTRADES = "trades"
	AdversarialMART   = "mart"
)

// Values of --adv-norm, --adv-init and --adv-keep.
const (
	AdvLinf = "linf"
	AdvL2   = "l2"

	InitNone    = "none"
	InitUniform = "uniform"
	InitNormal  = "normal"

	KeepLast = "last" // train on the attack's last iterate
	KeepBest = "best" // train on the iterate with the highest loss
)

// Values of --adv-batch-norm, the mode of batch norm during the attack.
const (
	NormEval   = "eval"   // running statistics
	NormTrain  = "train"  // batch statistics
	NormUpdate = "update" // batch statistics, which also update the running statistics
)

// Values of --adv-precision, besides BF16.
const (
	AdvSame = "same" // follows --precision
	AdvFP8  = "fp8"  // bf16, with FP8 in the convolutions that can be folded
)

// Values of --adv-watch, the action on catastrophic overfitting.
const (
	WatchWarn     = "tell"     // only warn
	WatchStop     = "stop"     // end the run
	WatchRollback = "rollback" // restore the best weights
	WatchPGD      = "pgd"      // switch to --adversarial pgd
)

// Values of --precision.
const (
	FP32 = "fp32"
	TF32 = "tf32" // GPUs round the inputs of matrix products to a 10-bit mantissa; CPUs use fp32
	BF16 = "bf16"
	FP16 = "fp16" // with dynamic loss scaling
)

// Values of --device, other than a GPU index.
const (
	DeviceAuto = "auto"
	DeviceCPU  = "cpu"
)

// Auto is the value of --image-size, --val-size and --scale that is later replaced by a number, from the model's
// input (ForModel) or from the dataset (Spec.ForData).
const Auto = "auto"

// ScaleNone is the value of --scale that disables the resize before the center crop.
const ScaleNone = "none"

// Values of val-from, the source of validation images.
const (
	ValFromFiles = "files" // the original files, which are resized once
	ValFromPack  = "pack"  // a pack at --store-size, which workers can build without the job
)

// Values of --erase-mode and --mix-mode.
const (
	EraseMean  = "mean"
	EraseNoise = "noise"
	MixImage   = "image"
	MixShard   = "shard"
)

// Values of --store, the image format in packs.
const (
	StoreAuto = "auto"
	StoreRaw  = "raw"
	StoreJPEG = "jpeg"
	// StoreWhole also selects torchvision's random crop. A job that records auto has squares.
	StoreWhole = "whole"
)

// DefaultSkipBad is the default of --skip-bad, the fraction of unreadable images that may be skipped.
const DefaultSkipBad = "0.1%"

// GPULayersChoices returns the values of --gpu-layers. fused is another name of tuned; see ops.Scope.WithTunedGPULayers.
func GPULayersChoices() []string { return []string{LayersFused, LayersLibrary, LayersTuned} }
