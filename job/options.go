package job

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"mp/data/input"
)

// Option is one option of a run, the same in a flag, a job file and the printed configuration.
type Option struct {
	Name   string   // the flag without its dashes; the key of a job file
	Short  string   // one letter, or none
	Group  string   // heading in the help
	Help   string   // meaning and unit, in one line
	Words  []string // the values it may have; nil: whatever its type may hold
	Hidden bool     // an argument of the command, not a flag

	// Optional options are left out of job files and printed configurations while they have the zero value, which is always allowed.
	Optional bool

	Or func(value string) bool // whether a value may stand beside Words; nil: none

	// Field points to the option's value in s: a *string, *int, *uint64, *float64 or *bool.
	Field func(s *Spec) any
}

// groupAdversarial is the heading of the options of adversarial training, and groupChoice the option that turns it on.
const (
	groupAdversarial = "adversarial training"
	groupChoice      = "adversarial"
)

// GroupDataset is the heading of the options in Reading.
const GroupDataset = "dataset"

// Options lists every option of a run, in the order of printed configurations.
func Options() []Option {
	const what, length, update, images, adversarial, val, machine, start, report = "run", "length", "update", "images", groupAdversarial, "validation", "machine", "start", "report"
	return []Option{
		{Name: "data", Group: what, Hidden: true, Help: "dataset directory, archive or pack", Field: func(s *Spec) any { return &s.Data }},
		{Name: "name", Group: what, Help: "run name, appended to the run directory's timestamp; default: the name of a published recipe, else of the model", Field: func(s *Spec) any { return &s.Name }},
		{Name: "model", Group: what, Help: "model architecture; also accepts a wide ResNet as wrn-DEPTH-WIDTH, a pretrained Hugging Face model as OWNER/NAME[@REVISION] or a folder (see mp help fine-tuning), or a .safetensors file exported from PyTorch (see mp help own-networks)", Field: func(s *Spec) any { return &s.Model }, Words: ModelChoices(), Or: func(name string) bool { return FindModel(name).Name != "" }},
		{Name: "graph", Group: what, Hidden: true, Help: "graph of an exported model", Field: func(s *Spec) any { return &s.Graph }},
		{Name: "bn-momentum", Group: what, Optional: true, Help: "momentum of batch norm's running statistics, as in PyTorch; 0 uses the model's, usually 0.1", Field: func(s *Spec) any { return &s.BNMomentum }},
		{Name: "conv", Group: what, Help: "convolution implementation", Field: func(s *Spec) any { return &s.Conv },
			Words: []string{ConvLibrary, ConvOwn}},
		{Name: "recipe", Group: what, Help: "preset for all other options; fast uses Muon, and is the default for scenenet and smallnet without --job, --init or an option of the optimizer; best uses SGD; course uses the exact settings of the MiniPlaces course; robust adds adversarial training; finetune is for pretrained weights, and the default with Hugging Face models; the others are published recipes (see mp recipes)", Field: func(s *Spec) any { return &s.Recipe },
			Words: RecipeNames()},
		{Name: "seed", Group: what, Help: "random seed", Field: func(s *Spec) any { return &s.Seed }},

		{Name: "val-data", Group: GroupDataset, Help: "validation images: a folder, an archive or a label file; none holds them out of the training images; default: detected", Field: func(s *Spec) any { return &s.ValData }},
		{Name: "labels", Group: GroupDataset, Help: "source of the labels: a CSV, text or JSON file, folders, parent (each image's own folder), or a regular expression for file names such as '^(cat|dog)'; default: detected", Field: func(s *Spec) any { return &s.Labels }},
		{Name: "label-column", Group: GroupDataset, Help: "column with the labels, by title or position from 1; separate one-hot columns with commas; default: detected", Field: func(s *Spec) any { return &s.LabelColumn }},
		{Name: "image-column", Group: GroupDataset, Help: "column that names the images; default: detected", Field: func(s *Spec) any { return &s.ImageColumn }},
		{Name: "split-column", Group: GroupDataset, Help: "column that assigns train, val and test, or none; default: detected", Field: func(s *Spec) any { return &s.SplitColumn }},
		{Name: "group-column", Group: GroupDataset, Help: "column whose images are held out for validation together, such as a patient ID; default: none", Field: func(s *Spec) any { return &s.GroupColumn }},

		{Name: "epochs", Group: length, Help: "number of epochs; images held out by --adv-watch-images are not part of an epoch", Field: func(s *Spec) any { return &s.Epochs }},
		{Name: "batch-size", Short: "b", Group: length, Help: "images per batch, in total over all workers", Field: func(s *Spec) any { return &s.BatchSize }},
		{Name: "shards", Group: length, Help: "number of equal parts into which each batch is split; the final weights depend on it, but not on the number of workers", Field: func(s *Spec) any { return &s.Shards }},
		{Name: "image-size", Group: length, Help: "training image size in pixels; 16 to 1024, or a schedule such as 64:0-7,96:8- (epochs count from 0); auto uses the model's input size, else the dataset's (see mp help images)", Field: func(s *Spec) any { return &s.ImageSize }},
		{Name: "early-stop", Group: length, Help: "stop after this many epochs without a new best checkpoint; the learning rate schedule still spans --epochs; 0 disables early stopping", Field: func(s *Spec) any { return &s.EarlyStop }},

		{Name: "optimizer", Group: update, Help: "optimizer; muon orthogonalizes the updates of convolution and linear weights, and uses SGD for the rest", Field: func(s *Spec) any { return &s.Optimizer }, Words: []string{SGD, AdamW, Muon}},
		{Name: "lr", Group: update, Help: "peak learning rate", Field: func(s *Spec) any { return &s.LR }},
		{Name: "schedule", Group: update, Help: "learning rate schedule after warmup; triangular and one-cycle are PyTorch's CyclicLR and OneCycleLR, with the peak at the end of --warmup", Field: func(s *Spec) any { return &s.Schedule },
			Words: []string{ScheduleCosine, ScheduleLinear, ScheduleOneCycle, ScheduleConstant, ScheduleStep, ScheduleTriangular}},
		{Name: "milestones", Group: update, Optional: true, Help: "epochs after which --schedule step lowers the learning rate, such as 100,150; default: after 50% and 75% of --epochs", Field: func(s *Spec) any { return &s.Milestones }},
		{Name: "step-factor", Group: update, Optional: true, Help: "learning rate multiplier at each of --milestones; 0 uses 0.1", Field: func(s *Spec) any { return &s.StepFactor }},
		{Name: "schedule-clock", Group: update, Optional: true, Help: "when the schedule is evaluated; ahead uses the next step's value, epoch keeps one value per epoch, interpolated is linear between the epochs' values; default: step", Field: func(s *Spec) any { return &s.ScheduleClock }, Words: []string{ClockStep, ClockAhead, ClockEpoch, ClockInterpolated}},
		{Name: "min-lr", Group: update, Optional: true, Help: "learning rate at the end of --schedule cosine; 0 uses 1e-8", Field: func(s *Spec) any { return &s.MinLR }},
		{Name: "warmup", Group: update, Help: "learning rate warmup, in epochs", Field: func(s *Spec) any { return &s.Warmup }},
		{Name: "warmup-lr", Group: update, Optional: true, Help: "learning rate at the start of the warmup, as in timm", Field: func(s *Spec) any { return &s.WarmupLR }},
		{Name: "momentum", Group: update, Help: "momentum factor of SGD and Muon", Field: func(s *Spec) any { return &s.Momentum }},
		{Name: "min-momentum", Group: update, Optional: true, Help: "momentum at the peak learning rate of --schedule triangular or one-cycle; it cycles from --momentum to this and back; 0 keeps it constant", Field: func(s *Spec) any { return &s.MinMomentum }},
		{Name: "betas", Group: update, Optional: true, Help: "decay rates of AdamW's two moments; default: 0.9,0.999", Field: func(s *Spec) any { return &s.Betas }},
		{Name: "nesterov", Group: update, Help: "use Nesterov momentum with SGD or Muon", Field: func(s *Spec) any { return &s.Nesterov }},
		{Name: "ns-steps", Group: update, Help: "Newton-Schulz iterations per Muon update; recipes other than fast use 5", Field: func(s *Spec) any { return &s.NSSteps }},
		{Name: "aux-lr-factor", Group: update, Help: "learning rate multiplier for the parameters that Muon leaves to SGD, which are biases, norms, embeddings and the last layer; other recipes and models use 2", Field: func(s *Spec) any { return &s.AuxLRFactor }},
		{Name: "weight-decay", Group: update, Help: "weight decay coefficient; decoupled from the gradient with AdamW and Muon", Field: func(s *Spec) any { return &s.WeightDecay }},
		{Name: "decay-all", Group: update, Help: "also apply weight decay to normalization layers and biases", Field: func(s *Spec) any { return &s.DecayAll }},
		{Name: "clip-grad", Group: update, Help: "maximum gradient norm; 0 disables gradient clipping", Field: func(s *Spec) any { return &s.ClipGrad }},
		{Name: "ema", Group: update, Help: "decay rate per step of the exponential moving average (EMA) of the weights, which validation uses; 0 disables EMA", Field: func(s *Spec) any { return &s.EMA }},
		{Name: "ema-warmup", Group: update, Optional: true, Help: "how the EMA starts; ramp raises its decay from 0.1, none uses --ema from the first step, copy follows the weights until --warmup ends; default: ramp, or none with --linear-probe", Field: func(s *Spec) any { return &s.EMAWarmup }, Words: []string{EMARamp, EMANone, EMACopy}},
		{Name: "ema-stats", Group: update, Optional: true, Help: "batch norm statistics of the EMA; copy uses those of the current weights; default: average", Field: func(s *Spec) any { return &s.EMAStats }, Words: []string{EMAAverage, EMACopy}},
		{Name: "freeze", Group: update, Help: "comma-separated layers to freeze, including their batch norm statistics, such as stem,layer1; backbone freezes all but the last layer; default: none", Field: func(s *Spec) any { return &s.Freeze }},
		{Name: "head-lr-factor", Group: update, Help: "learning rate multiplier for the last layer; useful for a new head on pretrained --init weights", Field: func(s *Spec) any { return &s.HeadLRFactor }},
		{Name: "layer-decay", Group: update, Help: "layer-wise learning rate decay; the layers before the head form 12 groups, each with this factor times the learning rate of the next; 0 disables it", Field: func(s *Spec) any { return &s.LayerDecay }},
		{Name: "linear-probe", Group: update, Help: "use the first epoch to fit the head to cached features of the initial weights", Field: func(s *Spec) any { return &s.LinearProbe }},
		{Name: "freeze-stats", Group: update, Help: "keep batch norm in evaluation mode, with the initial running statistics; its weights are still trained", Field: func(s *Spec) any { return &s.FreezeStats }},
		{Name: "class-weights", Group: update, Help: "per-class loss weights; balanced (inverse class frequency), or a file with one line per class, such as \"beach 1.5\"; default: equal weights", Field: func(s *Spec) any { return &s.ClassWeights }},

		{Name: "channels", Group: images, Hidden: true, Help: "number of input channels", Field: func(s *Spec) any { return &s.Channels }},
		{Name: "mean", Group: images, Help: "normalization mean for pixel values in [0, 1], one number or one per channel; default: the model's, else ImageNet's", Field: func(s *Spec) any { return &s.Mean }},
		{Name: "std", Group: images, Help: "normalization standard deviation, one number or one per channel; default: the model's, else ImageNet's", Field: func(s *Spec) any { return &s.Std }},
		{Name: "fit", Group: images, Help: "how images become square; crop keeps the center, pad adds black borders, squash changes the aspect ratio", Field: func(s *Spec) any { return &s.Fit }, Words: input.Fits()},
		{Name: "background", Group: images, Help: "color behind transparent pixels; white, black, gray, '#rrggbb' or R,G,B; none ignores the alpha channel", Field: func(s *Spec) any { return &s.Background }},
		{Name: "pixel-range", Group: images, Help: "values of 16-bit images that become black and white, such as 0,4095; auto uses the range of the training images, none keeps the high byte", Field: func(s *Spec) any { return &s.PixelRange }},
		{Name: "store-size", Group: images, Help: "size in pixels at which images are stored in packs; auto uses the largest --image-size (at least 128), or the original size if that is smaller", Field: func(s *Spec) any { return &s.StoreSize }},
		{Name: "store", Group: images, Help: "image format in packs; raw is fastest, jpeg takes a tenth of the space and is decoded during training; auto uses raw if it fits on disk and in memory, and for small lossless images", Field: func(s *Spec) any { return &s.Store },
			Words: []string{StoreAuto, StoreRaw, StoreJPEG}},
		{Name: "skip-bad", Group: images, Help: "maximum number or percentage of unreadable images to skip, such as 10 or 0.1%; exceeding it is an error that lists them", Field: func(s *Spec) any { return &s.SkipBad }},
		{Name: "sampling", Group: images, Help: "sampling strategy; uniform uses every image once per epoch, balanced oversamples small classes so that all are equally frequent", Field: func(s *Spec) any { return &s.Sampling },
			Words: []string{SamplingUniform, SamplingBalanced}},
		{Name: "extra-data", Group: images, Optional: true, Help: "second source of training images with the same classes, such as generated ones; it does not lengthen an epoch; default: none", Field: func(s *Spec) any { return &s.ExtraData }},
		{Name: "extra-fraction", Group: images, Optional: true, Help: "fraction of each batch that comes from --extra-data, such as 0.7", Field: func(s *Spec) any { return &s.ExtraFraction }},
		{Name: "augment", Group: images, Help: "data augmentation; mirror flips horizontally, flip also shifts, best crops and varies color; strong adds TrivialAugment, random erasing, mixup and CutMix to best; crop is ImageNet's random resized crop and flip", Field: func(s *Spec) any { return &s.Augment },
			Words: []string{AugmentNone, AugmentMirror, AugmentFlip, AugmentCourse, AugmentBest, AugmentStrong, AugmentCrop}},
		{Name: "flip", Group: images, Help: "let the augmentation mirror images; use --flip=false for text, digits, arrows or other images whose class depends on direction", Field: func(s *Spec) any { return &s.Flip }},
		{Name: "antialias", Group: images, Optional: true, Help: "if validation shrinks the stored images, shrink training images with the same filter; without it they are sharper, and validation accuracy drops", Field: func(s *Spec) any { return &s.Antialias }},
		{Name: "pad-crop", Group: images, Optional: true, Help: "pad images by this many pixels and crop them at random, in place of the shift of --augment flip; 0 disables it", Field: func(s *Spec) any { return &s.PadCrop }},
		{Name: "pad-mode", Group: images, Optional: true, Help: "padding of --pad-crop; default: zeros", Field: func(s *Spec) any { return &s.PadMode }, Words: []string{PadZeros, PadReflect}},
		{Name: "crop-scale", Group: images, Optional: true, Help: "minimum area of a random resized crop, as a fraction of the image, such as 0.08; 0 uses that of --augment", Field: func(s *Spec) any { return &s.CropScale }},
		{Name: "rand-augment", Group: images, Optional: true, Help: "magnitude of RandAugment, in levels from 0 to 10; 0 disables it", Field: func(s *Spec) any { return &s.RandAugment }},
		{Name: "erase", Group: images, Optional: true, Help: "probability of random erasing; 0 uses that of --augment", Field: func(s *Spec) any { return &s.Erase }},
		{Name: "noise", Group: images, Optional: true, Help: "standard deviation of Gaussian noise added to pixel values in [0, 1], for randomized smoothing; 0 disables it", Field: func(s *Spec) any { return &s.Noise }},
		{Name: "label-smoothing", Group: images, Help: "label smoothing factor", Field: func(s *Spec) any { return &s.LabelSmoothing }},
		{Name: "mixup", Group: images, Help: "mixup alpha; 0 disables mixup", Field: func(s *Spec) any { return &s.Mixup }},
		{Name: "cutmix", Group: images, Help: "CutMix alpha; 0 disables CutMix", Field: func(s *Spec) any { return &s.Cutmix }},

		{Name: groupChoice, Group: adversarial, Help: "adversarial training method; free replays each batch --adv-steps times, so divide the paper's epochs by that number", Field: func(s *Spec) any { return &s.Adversarial },
			Words: []string{AdversarialNone, AdversarialPGD, AdversarialAPGD, AdversarialFGSMRS, AdversarialNFGSM, AdversarialFree, AdversarialTRADES, AdversarialMART}},
		{Name: "adv-eps", Group: adversarial, Help: "maximum perturbation, for pixel values in [0, 1]; default: 8/255, 128/255 with --adv-norm l2, or 3/255 with --recipe robust", Field: func(s *Spec) any { return &s.AdvEps }},
		{Name: "adv-norm", Group: adversarial, Optional: true, Help: "norm in which --adv-eps and --adv-step-size are measured; default: linf", Field: func(s *Spec) any { return &s.AdvNorm }, Words: []string{AdvLinf, AdvL2}},
		{Name: "adv-step-size", Group: adversarial, Help: "attack step size; default: as in the method's paper, scaled by --adv-eps", Field: func(s *Spec) any { return &s.AdvStepSize }},
		{Name: "adv-steps", Group: adversarial, Help: "attack steps, or replays per batch with free; default: as in the method's paper", Field: func(s *Spec) any { return &s.AdvSteps }},
		{Name: "adv-init", Group: adversarial, Optional: true, Help: "random start of the attack; default: as in the method's paper", Field: func(s *Spec) any { return &s.AdvInit }, Words: []string{InitNone, InitUniform, InitNormal}},
		{Name: "adv-keep", Group: adversarial, Optional: true, Help: "attack step to train on; best has the highest loss; default: last, or best with apgd", Field: func(s *Spec) any { return &s.AdvKeep }, Words: []string{KeepLast, KeepBest}},
		{Name: "adv-beta", Group: adversarial, Help: "weight of the robust loss term; default: 6 for trades, 5 for mart", Field: func(s *Spec) any { return &s.AdvBeta }},
		{Name: "adv-start", Group: adversarial, Help: "epochs of standard training before adversarial training starts", Field: func(s *Spec) any { return &s.AdvStart }},
		{Name: "adv-warmup", Group: adversarial, Help: "epochs after --adv-start over which eps ramps up from 0", Field: func(s *Spec) any { return &s.AdvWarmup }},
		{Name: "adv-clean", Group: adversarial, Help: "fraction of images that are not attacked, chosen at random", Field: func(s *Spec) any { return &s.AdvClean }},
		{Name: "adv-awp", Group: adversarial, Help: "size of the adversarial weight perturbation (AWP), relative to the weight norm, such as 0.005; 0 disables AWP", Field: func(s *Spec) any { return &s.AdvAWP }},
		{Name: "adv-awp-start", Group: adversarial, Optional: true, Help: "epochs before AWP starts; 0 starts it with the attacks", Field: func(s *Spec) any { return &s.AdvAWPStart }},
		{Name: "adv-batch-norm", Group: adversarial, Help: "batch norm mode during the attack; eval uses running statistics, train uses batch statistics, update also updates the running statistics with them", Field: func(s *Spec) any { return &s.AdvBatchNorm },
			Words: []string{NormEval, NormTrain, NormUpdate}},
		{Name: "adv-precision", Group: adversarial, Help: "precision of the attack; same follows --precision; mp bench attack --training --adv-precision bf16 measures whether bf16 is faster on this device", Field: func(s *Spec) any { return &s.AdvPrecision },
			Words: []string{AdvSame, BF16}},
		{Name: "adv-watch", Group: adversarial, Help: "action on catastrophic overfitting; tell only warns, stop ends the run, rollback restores the best weights, pgd switches to --adversarial pgd", Field: func(s *Spec) any { return &s.AdvWatch },
			Words: []string{WatchTell, WatchStop, WatchRollback, WatchPGD}},
		{Name: "adv-watch-images", Group: adversarial, Help: "training images to hold out and attack with PGD-10 after each epoch, to select the best checkpoint; 0 selects by validation top-1; default: 500 in adversarial training, 300 with --recipe robust, or 10% of a small dataset", Field: func(s *Spec) any { return &s.AdvWatchImages }},

		{Name: "val-split", Group: val, Help: "fraction of each class to hold out for validation; used if the dataset has no validation split; accepts 0.2 or 20%; none validates on training images", Field: func(s *Spec) any { return &s.ValSplit }},
		{Name: "val-batch", Group: val, Help: "images per validation batch", Field: func(s *Spec) any { return &s.ValBatch }},
		{Name: "val-size", Group: val, Help: "validation image size in pixels; auto uses the size that the model is trained for (see mp help images)", Field: func(s *Spec) any { return &s.ValSize }},
		{Name: "val-from", Group: val, Hidden: true, Help: "source from which validation images are resized", Field: func(s *Spec) any { return &s.ValFrom }, Words: []string{ValFromFiles, ValFromPack}},
		{Name: "preprocessor", Group: val, Hidden: true, Help: "library whose resize and crop are matched", Field: func(s *Spec) any { return &s.Preprocessor }},
		{Name: "scale", Group: val, Help: "resize the short side of validation images to this many pixels before the center crop, or none; auto is 9/8 of --val-size, as in the course", Field: func(s *Spec) any { return &s.Scale }},
		{Name: "interpolation", Group: val, Help: "interpolation for resizing validation images; random picks a method per MiniPlaces image, as in the course", Field: func(s *Spec) any { return &s.Interpolation },
			Words: input.Interpolations()},

		{Name: "device", Group: machine, Help: "cpu, a GPU index, or auto; auto uses GPU 0 if available, else the CPU", Field: func(s *Spec) any { return &s.Device }},
		{Name: "precision", Group: machine, Help: "compute precision; tf32 uses faster, less precise matrix products on GPUs; weights stay fp32; recipes other than course default to bf16 on devices where it is faster, and to fp16 with loss scaling on GPUs without bf16, such as the T4", Field: func(s *Spec) any { return &s.Precision }, Words: []string{FP32, TF32, BF16, FP16}},
		{Name: "channels-last", Group: machine, Help: "use the channels-last (NHWC) memory format", Field: func(s *Spec) any { return &s.ChannelsLast }},
		{Name: "layers", Group: machine, Help: "CPU kernels; fused has faster linear, layer norm and attention layers, and is the default for simplevit and exported models; tuned adds faster convolutions and Muon, and is the default of --recipe fast; the final weights depend on it", Field: func(s *Spec) any { return &s.Layers },
			Words: []string{LayersFused, LayersLibrary, LayersTuned}},
		{Name: "threads", Group: machine, Help: "CPU threads per operation; the final weights depend on it; 0 uses one per core", Field: func(s *Spec) any { return &s.Threads }},

		{Name: "resume", Group: start, Help: "run directory or checkpoint to resume, or auto; auto resumes the newest unfinished run of the same job, or starts one; PyTorch checkpoints work too; auto and remote copies (s3://BUCKET/PREFIX/RUN) require mp train; default: start a new run", Field: func(s *Spec) any { return &s.Resume }},
		{Name: "init", Group: start, Help: "checkpoint with pretrained weights to start from; without --model, it also selects the architecture; default: random initialization", Field: func(s *Spec) any { return &s.Init }},
		{Name: "init-partial", Group: start, Help: "load only the --init weights whose names and shapes match, and initialize the rest randomly", Field: func(s *Spec) any { return &s.InitPartial }},
		{Name: "pretrained", Group: start, Help: "start resnet18 from ImageNet weights; --pretrained=OWNER/NAME selects other Hugging Face weights than timm/resnet18.a1_in1k; default: random initialization", Field: func(s *Spec) any { return &s.Pretrained }},
		{Name: "given", Group: start, Hidden: true, Help: "options that the user set", Field: func(s *Spec) any { return &s.Given }},
		{Name: "series", Group: start, Hidden: true, Help: "number of times that step numbers were reused", Field: func(s *Spec) any { return &s.Series }},
		{Name: "replay", Group: start, Hidden: true, Help: "positions that mp verify compares", Field: func(s *Spec) any { return &s.Replay }},

		{Name: "print-freq", Short: "p", Group: report, Help: "steps between progress lines", Field: func(s *Spec) any { return &s.PrintFreq }},
		{Name: "checkpoint-every", Group: report, Help: "steps between checkpoints within an epoch; 0 saves only after each epoch and by --checkpoint-interval", Field: func(s *Spec) any { return &s.CheckpointEvery }},
		{Name: "checkpoint-interval", Group: report, Help: "longest time between checkpoints, such as 90s or 1h; 0 means no limit; default: 5m, or longer if saving would take more than 2% of the time", Field: func(s *Spec) any { return &s.CheckpointInterval }},
		{Name: "keep-checkpoints", Group: report, Help: "number of recent checkpoints to keep, in addition to the best", Field: func(s *Spec) any { return &s.KeepCheckpoints }},
		{Name: "pictures", Group: report, Help: "after each validation, save sample training images with their saliency maps and adversarial examples", Field: func(s *Spec) any { return &s.Pictures }},
		{Name: "histograms", Group: report, Help: "epochs between TensorBoard histograms of weights and gradients; 0 disables them", Field: func(s *Spec) any { return &s.Histograms }},
	}
}

// allows says whether a value is one of Words, or may stand beside them.
func (o Option) allows(value string) bool {
	return o.Words == nil || o.Optional && value == "" || slices.Contains(o.Words, value) || o.Or != nil && o.Or(value)
}

// choices are the values that the option may have, for people.
func (o Option) choices() string {
	if o.Or != nil {
		return strings.Join(o.Words, ", ") + ", a wide ResNet such as wrn-28-10, a Hugging Face model such as timm/resnet50.a1_in1k, or a .safetensors file written by mp_trainer.export (see `mp help own-networks`)"
	}
	return strings.Join(o.Words, ", ")
}

// copy sets the option in to to its value in from.
func (o Option) copy(to *Spec, from Spec) {
	reflect.ValueOf(o.Field(to)).Elem().Set(reflect.ValueOf(o.Field(&from)).Elem())
}

// Value is the option's value in s as a person would type it.
func (o Option) Value(s Spec) string {
	switch p := o.Field(&s).(type) {
	case *string:
		return *p
	case *int:
		return strconv.Itoa(*p)
	case *uint64:
		return strconv.FormatUint(*p, 10)
	case *float64:
		return strconv.FormatFloat(*p, 'g', -1, 64)
	case *bool:
		return strconv.FormatBool(*p)
	default:
		panic(fmt.Sprintf("job: option %s has a field of unknown type %T", o.Name, p))
	}
}

// Set writes a value as a person types it into the option's field of s. It returns an error for words that are not among the
// option's, and for numbers that its field cannot hold. Contradictions between options are found by Validate.
func (o Option) Set(s *Spec, text string) error {
	text = strings.TrimSpace(text)
	switch p := o.Field(s).(type) {
	case *string:
		if !o.allows(text) {
			return fmt.Errorf("%s %q: must be one of %s", o.Name, text, o.choices())
		}
		if o.Name == "model" && text != s.Model { // a graph is of one network
			s.Graph, s.Channels = "", 3
		}
		*p = text
	case *int:
		v, err := strconv.ParseInt(text, 10, 32)
		if err != nil {
			return fmt.Errorf("%s %q: expected an integer", o.Name, text)
		}
		*p = int(v)
	case *uint64:
		base := 0                                                                // 0x10 is 16,
		if len(text) > 1 && text[0] == '0' && text[1] >= '0' && text[1] <= '9' { // and 010 is 10, as for all other options
			base = 10
		}
		v, err := strconv.ParseUint(text, base, 64)
		if err != nil {
			return fmt.Errorf("%s %q: expected a non-negative integer", o.Name, text)
		}
		*p = v
	case *float64:
		v, err := strconv.ParseFloat(text, 64)
		if err != nil || math.IsNaN(v) || math.IsInf(v, 0) {
			return fmt.Errorf("%s %q: expected a finite number", o.Name, text)
		}
		*p = v
	case *bool:
		v, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%s %q: expected true or false", o.Name, text)
		}
		*p = v
	default:
		panic(fmt.Sprintf("job: option %s has a field of unknown type %T", o.Name, p))
	}
	return nil
}
