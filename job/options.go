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

	Or func(value string) bool // whether a value may stand beside Words; nil: none

	// Field points to the option's value in s: a *string, *int, *uint64, *float64 or *bool.
	Field func(s *Spec) any
}

// groupAdversarial is the heading of the options of adversarial training, and groupChoice the option that turns it on.
const (
	groupAdversarial = "adversarial training"
	groupChoice      = "adversarial"
)

// Options lists every option of a run, in the order of printed configurations.
func Options() []Option {
	const what, length, update, images, adversarial, val, machine, start, report = "run", "length", "update", "images", groupAdversarial, "validation", "machine", "start", "report"
	return []Option{
		{Name: "data", Group: what, Hidden: true, Help: "MiniPlaces folder or pack", Field: func(s *Spec) any { return &s.Data }},
		{Name: "name", Group: what, Help: "name at the end of the run directory's name; empty: the model's", Field: func(s *Spec) any { return &s.Name }},
		{Name: "model", Group: what, Help: "network to train, or a file of your own from PyTorch (mp help own-networks)", Field: func(s *Spec) any { return &s.Model }, Words: ModelNames(), Or: Exported},
		{Name: "graph", Group: what, Hidden: true, Help: "the network of such a file", Field: func(s *Spec) any { return &s.Graph }},
		{Name: "conv", Group: what, Help: "implementation of the convolution", Field: func(s *Spec) any { return &s.Conv },
			Words: []string{ConvLibrary, ConvOwn}},
		{Name: "recipe", Group: what, Help: "defaults for all other options; course has exactly the settings of the MiniPlaces course, robust trains against attacks", Field: func(s *Spec) any { return &s.Recipe },
			Words: []string{RecipeCourse, RecipeBest, RecipeRobust}},
		{Name: "seed", Group: what, Help: "random seed", Field: func(s *Spec) any { return &s.Seed }},

		{Name: "epochs", Group: length, Help: "passes over the training images, without those held out by --adv-watch-images", Field: func(s *Spec) any { return &s.Epochs }},
		{Name: "batch-size", Short: "b", Group: length, Help: "images per update", Field: func(s *Spec) any { return &s.BatchSize }},
		{Name: "shards", Group: length, Help: "equal parts into which each batch is split; the final weights depend on it, but not on the number of workers", Field: func(s *Spec) any { return &s.Shards }},
		{Name: "image-size", Group: length, Help: "size of the training images in pixels, 16 to 1024, for all epochs or by epoch: 64, or 64:0-7,96:8- (epochs count from 0); auto: the model's, else the images' own (mp help images)", Field: func(s *Spec) any { return &s.ImageSize }},
		{Name: "early-stop", Group: length, Help: "end the run after this many epochs in a row without a new best checkpoint; the learning rate is that of all --epochs; 0: never", Field: func(s *Spec) any { return &s.EarlyStop }},

		{Name: "optimizer", Group: update, Help: "optimisation algorithm", Field: func(s *Spec) any { return &s.Optimizer }, Words: []string{SGD, AdamW}},
		{Name: "lr", Group: update, Help: "peak learning rate", Field: func(s *Spec) any { return &s.LR }},
		{Name: "schedule", Group: update, Help: "learning rate schedule after the warm-up", Field: func(s *Spec) any { return &s.Schedule },
			Words: []string{ScheduleCosine, ScheduleOneCycle, ScheduleConstant}},
		{Name: "warmup", Group: update, Help: "epochs in which the learning rate rises to its peak", Field: func(s *Spec) any { return &s.Warmup }},
		{Name: "momentum", Group: update, Help: "momentum of sgd: share of the previous update that is kept", Field: func(s *Spec) any { return &s.Momentum }},
		{Name: "nesterov", Group: update, Help: "use Nesterov momentum with sgd", Field: func(s *Spec) any { return &s.Nesterov }},
		{Name: "weight-decay", Group: update, Help: "weight decay coefficient", Field: func(s *Spec) any { return &s.WeightDecay }},
		{Name: "decay-all", Group: update, Help: "apply weight decay to normalisation layers and biases too", Field: func(s *Spec) any { return &s.DecayAll }},
		{Name: "clip-grad", Group: update, Help: "largest norm of the gradient; a longer one is scaled down; 0: no clipping", Field: func(s *Spec) any { return &s.ClipGrad }},
		{Name: "ema", Group: update, Help: "decay per update of the running average of the weights, which is what validation then uses; 0: no average", Field: func(s *Spec) any { return &s.EMA }},
		{Name: "freeze", Group: update, Help: "layers that keep their weights and, in batch norms, their statistics, with commas between them, such as stem,layer1; backbone: all but the last one; empty: none", Field: func(s *Spec) any { return &s.Freeze }},
		{Name: "head-lr-factor", Group: update, Help: "learning rate of the last layer, as a multiple of --lr: for a new head on weights from --init", Field: func(s *Spec) any { return &s.HeadLRFactor }},
		{Name: "class-weights", Group: update, Help: "weight of each class in the loss: balanced weighs a class by the inverse of its number of images; or a file with a line for each class, such as \"beach 1.5\"; empty: all the same", Field: func(s *Spec) any { return &s.ClassWeights }},

		{Name: "channels", Group: images, Hidden: true, Help: "channels of the model's input", Field: func(s *Spec) any { return &s.Channels }},
		{Name: "mean", Group: images, Help: "mean that is subtracted from pixel values of 0 to 1: one number, or one per channel; if not given, the model's, else ImageNet's", Field: func(s *Spec) any { return &s.Mean }},
		{Name: "std", Group: images, Help: "standard deviation by which they are then divided; if not given, the model's, else ImageNet's", Field: func(s *Spec) any { return &s.Std }},
		{Name: "store-size", Group: images, Help: "side in pixels at which the images are stored for training; auto: the largest of --image-size, at least 128, or the images' own where they are smaller", Field: func(s *Spec) any { return &s.StoreSize }},
		{Name: "store", Group: images, Help: "how the images are stored; raw is fastest, jpeg takes a tenth of the space and is decoded during training; auto: raw where the disk has room and it is at most 4 times the memory", Field: func(s *Spec) any { return &s.Store },
			Words: []string{StoreAuto, StoreRaw, StoreJPEG}},
		{Name: "skip-bad", Group: images, Help: "images that may be left out since their files cannot be read: a number, or a share such as 0.1%; more are an error that lists them", Field: func(s *Spec) any { return &s.SkipBad }},
		{Name: "sampling", Group: images, Help: "what an epoch shows: uniform every image once, balanced every class equally often, so that images of small classes come several times", Field: func(s *Spec) any { return &s.Sampling },
			Words: []string{SamplingUniform, SamplingBalanced}},
		{Name: "augment", Group: images, Help: "augmentation of the training images; strong adds TrivialAugment, erasing, mixup and cutmix to best", Field: func(s *Spec) any { return &s.Augment },
			Words: []string{AugmentNone, "flip", AugmentCourse, AugmentBest, AugmentStrong}},
		{Name: "label-smoothing", Group: images, Help: "share of each label that is spread over all classes", Field: func(s *Spec) any { return &s.LabelSmoothing }},
		{Name: "mixup", Group: images, Help: "alpha of mixup, which blends two images; 0: off", Field: func(s *Spec) any { return &s.Mixup }},
		{Name: "cutmix", Group: images, Help: "alpha of CutMix, which pastes a part of one image into another; 0: off", Field: func(s *Spec) any { return &s.Cutmix }},

		{Name: groupChoice, Group: adversarial, Help: "train on attacked images; free makes --adv-steps updates with each batch, so for the N epochs of its paper give --epochs N/steps", Field: func(s *Spec) any { return &s.Adversarial },
			Words: []string{AdversarialNone, AdversarialPGD, AdversarialFGSMRS, AdversarialNFGSM, AdversarialFree, AdversarialTRADES, AdversarialMART}},
		{Name: "adv-eps", Group: adversarial, Help: "largest change of a pixel value, in the range 0 to 1; default: 8/255 in adversarial training, 3/255 in the recipe robust", Field: func(s *Spec) any { return &s.AdvEps }},
		{Name: "adv-step-size", Group: adversarial, Help: "size of an attack step; default: the value of the strategy's paper, relative to --adv-eps", Field: func(s *Spec) any { return &s.AdvStepSize }},
		{Name: "adv-steps", Group: adversarial, Help: "attack steps, with free the updates per batch; if not given, the value of the strategy's paper", Field: func(s *Spec) any { return &s.AdvSteps }},
		{Name: "adv-beta", Group: adversarial, Help: "weight of the robust term of the loss; if not given, 6 with trades and 5 with mart", Field: func(s *Spec) any { return &s.AdvBeta }},
		{Name: "adv-start", Group: adversarial, Help: "epochs of natural training before the attacks begin", Field: func(s *Spec) any { return &s.AdvStart }},
		{Name: "adv-warmup", Group: adversarial, Help: "epochs after --adv-start in which eps rises from 0", Field: func(s *Spec) any { return &s.AdvWarmup }},
		{Name: "adv-clean", Group: adversarial, Help: "share of the images that are not attacked, drawn for each image", Field: func(s *Spec) any { return &s.AdvClean }},
		{Name: "adv-awp", Group: adversarial, Help: "adversarial weight perturbation: norm of the perturbation, as a share of the norm of the weights, such as 0.005; 0: off", Field: func(s *Spec) any { return &s.AdvAWP }},
		{Name: "adv-batch-norm", Group: adversarial, Help: "batch norm mode during the attack; eval uses the running statistics, train those of the batch", Field: func(s *Spec) any { return &s.AdvBatchNorm },
			Words: []string{NormEval, NormTrain}},
		{Name: "adv-precision", Group: adversarial, Help: "number format in the network during the attack; same follows --precision; whether bf16 is faster depends on the device, and mp bench attack --training --adv-precision bf16 measures it", Field: func(s *Spec) any { return &s.AdvPrecision },
			Words: []string{AdvSame, BF16}},
		{Name: "adv-watch", Group: adversarial, Help: "what to do when the robust accuracy collapses; tell only warns, stop ends the run, rollback continues from the best weights, pgd continues with --adversarial pgd", Field: func(s *Spec) any { return &s.AdvWatch },
			Words: []string{WatchTell, WatchStop, WatchRollback, WatchPGD}},
		{Name: "adv-watch-images", Group: adversarial, Help: "training images that are held out, evenly spread over the list, and attacked with PGD-10 after each epoch to choose the best checkpoint; if not given, 500 in adversarial training, 300 in the recipe robust, or a tenth of few images; 0: none, and top-1 on the validation images chooses", Field: func(s *Spec) any { return &s.AdvWatchImages }},

		{Name: "val-split", Group: val, Help: "share of each class that is held out for validation where the data has no validation images of its own, such as 0.2 or 20%; none: nothing is held out, and validation uses images that are trained on", Field: func(s *Spec) any { return &s.ValSplit }},
		{Name: "val-batch", Group: val, Help: "images per batch in validation", Field: func(s *Spec) any { return &s.ValBatch }},
		{Name: "val-size", Group: val, Help: "size of the validation images in pixels; auto: the size that the model is trained for (mp help images)", Field: func(s *Spec) any { return &s.ValSize }},
		{Name: "val-from", Group: val, Hidden: true, Help: "what validation images are resized from", Field: func(s *Spec) any { return &s.ValFrom }, Words: []string{ValFromFiles, ValFromPack}},
		{Name: "scale", Group: val, Help: "short side in pixels to which validation images are resized before the centre crop, or none; auto: 9/8 of --val-size, as in the course", Field: func(s *Spec) any { return &s.Scale }},
		{Name: "interpolation", Group: val, Help: "how validation images are resized; random draws a method for each MiniPlaces image, as the course does", Field: func(s *Spec) any { return &s.Interpolation },
			Words: input.Interpolations()},

		{Name: "device", Group: machine, Help: "cpu, the number of a GPU, or auto: GPU 0 if there is one, else the CPU", Field: func(s *Spec) any { return &s.Device }},
		{Name: "precision", Group: machine, Help: "number format in the forward and backward pass; tf32 is fp32 with faster, coarser products on a GPU; weights stay fp32; if not given, the recipes best and robust use bf16 on devices that are faster with it", Field: func(s *Spec) any { return &s.Precision }, Words: []string{FP32, TF32, BF16}},
		{Name: "channels-last", Group: machine, Help: "store the channels of each pixel together in memory", Field: func(s *Spec) any { return &s.ChannelsLast }},
		{Name: "layers", Group: machine, Help: "how a CPU computes linear layers, layer norms and attention; fused is faster, and the default for simplevit and networks from PyTorch; the final weights depend on it", Field: func(s *Spec) any { return &s.Layers },
			Words: []string{LayersFused, LayersLibrary}},
		{Name: "threads", Group: machine, Help: "CPU threads per operation; the final weights depend on it; 0: one per core", Field: func(s *Spec) any { return &s.Threads }},

		{Name: "resume", Group: start, Help: "run directory or checkpoint to continue, also of PyTorch; mp train also takes a run's copies, s3://BUCKET/PREFIX/RUN, and auto, the newest unfinished run of the same job, or a new one; empty: a new run", Field: func(s *Spec) any { return &s.Resume }},
		{Name: "init", Group: start, Help: "file with the initial weights; empty: random weights", Field: func(s *Spec) any { return &s.Init }},
		{Name: "init-partial", Group: start, Help: "load only those weights of --init that fit; the others start at random", Field: func(s *Spec) any { return &s.InitPartial }},
		{Name: "given", Group: start, Hidden: true, Help: "options that the user set", Field: func(s *Spec) any { return &s.Given }},
		{Name: "series", Group: start, Hidden: true, Help: "how often update numbers were repeated", Field: func(s *Spec) any { return &s.Series }},
		{Name: "replay", Group: start, Hidden: true, Help: "positions that mp verify compares", Field: func(s *Spec) any { return &s.Replay }},

		{Name: "print-freq", Short: "p", Group: report, Help: "steps between reports of progress", Field: func(s *Spec) any { return &s.PrintFreq }},
		{Name: "checkpoint-every", Group: report, Help: "steps between checkpoints within an epoch; 0: only at the end of each epoch", Field: func(s *Spec) any { return &s.CheckpointEvery }},
		{Name: "keep-checkpoints", Group: report, Help: "number of latest checkpoints that are kept, beside the best", Field: func(s *Spec) any { return &s.KeepCheckpoints }},
		{Name: "pictures", Group: report, Help: "after each validation, save pictures of training images, their saliency maps and, in adversarial training, the attacked images", Field: func(s *Spec) any { return &s.Pictures }},
		{Name: "histograms", Group: report, Help: "epochs between histograms of weights and gradients, for TensorBoard; 0: none", Field: func(s *Spec) any { return &s.Histograms }},
	}
}

// allows says whether a value is one of Words, or may stand beside them.
func (o Option) allows(value string) bool {
	return o.Words == nil || slices.Contains(o.Words, value) || o.Or != nil && o.Or(value)
}

// choices are the values that the option may have, for people.
func (o Option) choices() string {
	if o.Or != nil {
		return strings.Join(o.Words, ", ") + ", or a file that mp_trainer.export wrote of any other network (mp help own-networks)"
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
			return fmt.Errorf("%s %q: choose %s", o.Name, text, o.choices())
		}
		if o.Name == "model" && text != s.Model { // a graph is of one network
			s.Graph, s.Channels = "", 3
		}
		*p = text
	case *int:
		v, err := strconv.ParseInt(text, 10, 32)
		if err != nil {
			return fmt.Errorf("%s %q: want a whole number", o.Name, text)
		}
		*p = int(v)
	case *uint64:
		base := 0                                                                // 0x10 is 16,
		if len(text) > 1 && text[0] == '0' && text[1] >= '0' && text[1] <= '9' { // and 010 is 10, as for all other options
			base = 10
		}
		v, err := strconv.ParseUint(text, base, 64)
		if err != nil {
			return fmt.Errorf("%s %q: want a whole number from 0 on", o.Name, text)
		}
		*p = v
	case *float64:
		v, err := strconv.ParseFloat(text, 64)
		if err != nil || math.IsNaN(v) || math.IsInf(v, 0) {
			return fmt.Errorf("%s %q: want a number", o.Name, text)
		}
		*p = v
	case *bool:
		v, err := strconv.ParseBool(text)
		if err != nil {
			return fmt.Errorf("%s %q: want true or false", o.Name, text)
		}
		*p = v
	default:
		panic(fmt.Sprintf("job: option %s has a field of unknown type %T", o.Name, p))
	}
	return nil
}
