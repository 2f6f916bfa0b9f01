package job

import "mp/internal/sharding"

// This file has the option table's rows for the run itself: its model, length, devices, start and logging.

func runOptions() []Option {
	return inGroup(groupRun, []Option{
		{
			Name: "data", Field: func(s *Spec) any { return &s.Data }, Hidden: true,
			Help:    "dataset directory, archive or pack",
			display: displayOwnLine, traits: NamesFile | NotInFingerprint | NotAChange | InSummary,
		},
		{
			Name: "name", Field: func(s *Spec) any { return &s.Name },
			Help:  "run name, appended to the run directory's timestamp; default: the name of a published recipe, else of the model",
			check: checkRunName, display: displayOwnLine, traits: NotAChange | InSummary,
		},
		{
			Name: "model", Field: func(s *Spec) any { return &s.Model },
			Help: "a pretrained Hugging Face model, such as timm/resnet18.a1_in1k, or a built-in architecture; also accepts " +
				"a wide ResNet as wrn-DEPTH-WIDTH, a Hugging Face model as OWNER/NAME@REVISION or a folder (see mp help models), " +
				"or a .safetensors file exported from PyTorch (see mp help own-networks)",
			Choices: ModelChoices(), alsoAllows: func(name string) bool { return FindModel(name).Name != "" },
			display: displayUnmarked, traits: InSummary,
		},
		{
			Name: "graph", Field: func(s *Spec) any { return &s.Graph }, Hidden: true,
			Help:   "graph of an exported model",
			traits: NotAChange,
		},
		{
			Name: "bn-momentum", Field: func(s *Spec) any { return &s.BNMomentum }, Optional: true,
			Help:   "momentum of batch norm's running statistics, as in PyTorch; 0 uses the model's, usually 0.1",
			bounds: between(0, 1),
		},
		{
			Name: "drop-path", Field: func(s *Spec) any { return &s.DropPath }, Optional: true,
			Help:   "probability of stochastic depth of a Hugging Face or exported model, as timm's drop_path_rate; 0 uses the model's own",
			bounds: below(0, 1), applies: requires("a Hugging Face or exported model, such as --model timm/resnet50.a1_in1k", Spec.hasGraphModel),
		},
		{
			Name: "conv", Field: func(s *Spec) any { return &s.Conv },
			Help:    "convolution implementation",
			Choices: []string{ConvLibrary, ConvOwn}, display: displayUnmarked,
		},
		{
			Name: "recipe", Field: func(s *Spec) any { return &s.Recipe },
			Help: "preset for all other options; fast uses Muon, and is the default for scenenet and smallnet without --job, --init " +
				"or an option of the optimizer; best uses SGD; course uses the exact settings of the MiniPlaces course; robust " +
				"adds adversarial training; robust32 adds it to fast, for images of about 32 pixels; finetune is for pretrained " +
				"weights, and the default with Hugging Face models and --init of a fine-tuned run; the others are published recipes (see mp recipes)",
			Choices: RecipeNames(), display: displayUnmarked, traits: InSummary,
		},
		{
			Name: "seed", Field: func(s *Spec) any { return &s.Seed },
			Help:    "random seed",
			display: displayUnmarked,
		},
	})
}

func lengthOptions() []Option {
	return inGroup(groupLength, []Option{
		{
			Name: "epochs", Field: func(s *Spec) any { return &s.Epochs },
			Help:   "number of epochs; images held out by --adv-watch-images are not part of an epoch",
			bounds: between(1, 100_000), traits: InSummary,
		},
		{
			Name: "batch-size", Short: "b", Field: func(s *Spec) any { return &s.BatchSize },
			Help:   "images per batch, in total over all workers",
			bounds: between(1, 65_536), traits: DefaultFromData | AffectsBatches | InSummary,
		},
		{
			Name: "scale-batch", Field: func(s *Spec) any { return &s.ScaleBatch }, Optional: true,
			Help: "multiply the recipe's batch size by this factor, and adapt its learning rate, warmup, weight decay and EMA; options " +
				"that you set are not scaled; default: 1",
			check: checkBatchScale,
		},
		{
			Name: "shards", Field: func(s *Spec) any { return &s.Shards },
			Help: "number of parts into which each batch is split; their sizes differ by at most one image; the final weights depend on it, " +
				"but not on the number of workers",
			bounds: between(1, sharding.Max), traits: DefaultFromMachine | InDeviceSummary,
		},
		{
			Name: "drop-last", Field: func(s *Spec) any { return &s.DropLast }, Optional: true,
			Help:   "skip the last batch of each epoch if it is incomplete",
			traits: AffectsBatches | AddedToRecipe,
		},
		{
			Name: "image-size", Field: func(s *Spec) any { return &s.ImageSize },
			Help: "training image size in pixels; 16 to 1024, or a schedule such as 64:0-7,96:8- (epochs count from 0); auto uses " +
				"the model's input size, else the dataset's (see mp help datasets)",
			traits: DefaultFromInput | AffectsPacking | InSummary,
		},
		{
			Name: "early-stop", Field: func(s *Spec) any { return &s.EarlyStop },
			Help: "stop after this many epochs without improvement of --best-metric; the learning rate schedule still spans " +
				"--epochs; 0 disables early stopping",
			bounds: between(0, 100_000),
		},
		{
			Name: "best-metric", Field: func(s *Spec) any { return &s.BestMetric }, Optional: true,
			Help: "validation metric that selects the best checkpoint and stops a run early; of equal epochs, that with the lower loss is the best; " +
				"default: top1, robust top-1 in adversarial training, or the loss for --recipe finetune with fewer than 1,000 validation images",
			Choices: []string{MetricTop1, MetricBalancedAccuracy, MetricMacroF1}, traits: AffectsMetric,
			applies: requires("--adv-watch-images 0, since robust accuracy on those images selects the best checkpoint", Spec.hasNoRobustSelection),
		},
		{
			Name: "stop-on-plateau", Field: func(s *Spec) any { return &s.StopOnPlateau }, Hidden: true, Optional: true,
			Help:   "early stopping counts from the lowest validation loss",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "ties-by-loss", Field: func(s *Spec) any { return &s.TiesByLoss }, Hidden: true, Optional: true,
			Help:   "the lower validation loss selects among epochs of equal accuracy",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "val-role", Field: func(s *Spec) any { return &s.ValRole }, Hidden: true, Optional: true,
			Help:   "whether the validation images are held out, a test split or training images",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "objective", Field: func(s *Spec) any { return &s.Objective }, Hidden: true, Optional: true,
			Help:   "what the training method optimizes",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "method-start", Field: func(s *Spec) any { return &s.MethodStart }, Hidden: true, Optional: true,
			Help:   "first epoch that can be the best, after a change of the training method",
			bounds: between(0, 1e9), traits: NotInFingerprint | NotAChange,
		},
	})
}

// SkipGPUCheckHelp is the usage text of --skip-gpu-check, which attacks have too.
const SkipGPUCheckHelp = "do not first compare the network on the GPU with the CPU; a wrong kernel then goes unnoticed"

func machineOptions() []Option {
	return inGroup(groupMachine, []Option{
		{
			Name: "device", Field: func(s *Spec) any { return &s.Device },
			Help:  "cpu, a GPU index, or auto; auto uses GPU 0 if available, else the CPU",
			check: checkDevice, traits: NotAChange | DefaultFromMachine | InDeviceSummary,
		},
		{
			Name: "precision", Field: func(s *Spec) any { return &s.Precision },
			Help: "compute precision; tf32 uses faster, less precise matrix products on GPUs; weights stay fp32; recipes other than " +
				"course default to bf16 on devices where it is faster, and to fp16 with loss scaling on GPUs without bf16, such " +
				"as the T4",
			Choices: []string{FP32, TF32, BF16, FP16}, traits: DefaultFromMachine | InDeviceSummary,
		},
		{
			Name: "channels-last", Field: func(s *Spec) any { return &s.ChannelsLast },
			Help:   "use the channels-last (NHWC) memory format",
			traits: FormerlyFromMachine,
		},
		{
			Name: "layers", Field: func(s *Spec) any { return &s.Layers },
			Help: "CPU kernels; fused has faster linear, layer norm and attention layers, and is the default for simplevit; " +
				"tuned adds faster convolutions and Muon, and is the default of --recipe fast; packed adds graph optimisations and " +
				"faster frozen weights, and is the default for exported models; the final weights depend on it",
			Choices: []string{LayersFused, LayersLibrary, LayersPacked, LayersTuned}, traits: DefaultFromMachine,
		},
		{
			Name: "gpu-layers", Field: func(s *Spec) any { return &s.GPULayers }, Optional: true,
			Help: "GPU kernels; tuned joins batch norm, residual addition and ReLU or SiLU, and has its own max pooling, layer scale and " +
				"fp32 attention; fused is another name of it; the final weights depend on it; default: tuned for a new run on GPUs",
			Choices: GPULayersChoices(), display: displayUnmarked, traits: DefaultFromMachine,
		},
		{
			Name: "skip-gpu-check", Field: func(s *Spec) any { return &s.SkipGPUCheck }, Optional: true,
			Help:   SkipGPUCheckHelp,
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "sum-bits", Field: func(s *Spec) any { return &s.SumBits }, Optional: true,
			Help: "precision of the gradient sum; 16, 8 and 6 send less between machines (see mp help scaling); the final " +
				"weights depend on it, but not on the number of workers; default: 32",
			check: checkSumBits,
		},
		{
			Name: "threads", Field: func(s *Spec) any { return &s.Threads },
			Help:   "CPU threads per operation; the final weights depend on it; 0 uses one per core",
			bounds: between(0, 4096), traits: DefaultFromMachine | InDeviceSummary,
		},
	})
}

func startOptions() []Option {
	return inGroup(groupStart, []Option{
		{
			Name: "resume", Field: func(s *Spec) any { return &s.Resume },
			Help: "run directory or checkpoint to resume, or auto; auto resumes the newest unfinished run of the same job, or " +
				"starts one; PyTorch checkpoints work too; auto and remote copies (s3://BUCKET/PREFIX/RUN) require mp train; " +
				"default: start a new run",
			display: displayOwnLine, traits: NotInFingerprint | NotAChange | InSummary,
		},
		{
			Name: "init", Field: func(s *Spec) any { return &s.Init },
			Help: "checkpoint with pretrained weights to start from; without --model, it also selects the architecture; default: " +
				"random initialization",
			display: displayOwnLine, traits: NamesFile | NotInFingerprint | NotAChange | InSummary,
		},
		{
			Name: "init-partial", Field: func(s *Spec) any { return &s.InitPartial },
			Help:   "load only the --init weights whose names and shapes match, and initialize the rest randomly",
			traits: NotAChange,
		},
		{
			Name: "init-by-seed", Field: func(s *Spec) any { return &s.InitBySeed }, Hidden: true, Optional: true,
			Help:   "the seed selects one of the initializations of an exported network",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "class-aliases", Field: func(s *Spec) any { return &s.ClassAliases }, Hidden: true, Optional: true,
			Help:   "the classes of --init are also matched by their ImageNet aliases",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "class-indices", Field: func(s *Spec) any { return &s.ClassIndices }, Hidden: true, Optional: true,
			Help:   "numeric labels are indices of the classes of --init, and one logit stands for two classes",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "pretrained", Field: func(s *Spec) any { return &s.Pretrained },
			Help: "start resnet18 from ImageNet weights; --pretrained=OWNER/NAME selects other Hugging Face weights than " +
				"timm/resnet18.a1_in1k; default: random initialization",
			traits: NotAChange | InSummary,
		},
		{
			Name: "given", Field: func(s *Spec) any { return &s.ExplicitOptions }, Hidden: true,
			Help:   "options that the user set",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "series", Field: func(s *Spec) any { return &s.Series }, Hidden: true,
			Help:   "number of times that step numbers were reused",
			traits: NotAChange,
		},
		{
			// The positions at which mp verify's rerun saves its state; unrelated to free adversarial training.
			Name: "replay", Field: func(s *Spec) any { return &s.Replay }, Hidden: true,
			Help:   "positions that mp verify compares",
			traits: NotAChange,
		},
	})
}

func reportOptions() []Option {
	return inGroup(groupReport, []Option{
		{
			Name: "print-freq", Short: "p", Field: func(s *Spec) any { return &s.PrintFreq },
			Help:   "steps between progress lines",
			bounds: between(1, 1e9),
		},
		{
			Name: "checkpoint-every", Field: func(s *Spec) any { return &s.CheckpointEvery },
			Help: "steps between checkpoints within an epoch, in addition to one after every epoch; 0 saves by " +
				"--checkpoint-interval, and after as many epochs as the cost of saving allows (see mp help training)",
			bounds: between(0, 1e9),
		},
		{
			Name: "checkpoint-interval", Field: func(s *Spec) any { return &s.CheckpointInterval },
			Help: "longest time between checkpoints, such as 90s or 1h; 0 means no limit; default: 5m, or longer if saving is " +
				"expensive",
			check: checkInterval,
		},
		{
			Name: "keep-checkpoints", Field: func(s *Spec) any { return &s.KeepCheckpoints },
			Help:   "number of recent checkpoints to keep, in addition to the best",
			bounds: between(1, 1e6),
		},
		{
			Name: "pictures", Field: func(s *Spec) any { return &s.Pictures },
			Help: "after validations, save sample training images with their saliency maps and adversarial examples; a long run " +
				"does so at evenly spaced epochs",
		},
		{
			Name: "histograms", Field: func(s *Spec) any { return &s.Histograms },
			Help:   "epochs between TensorBoard histograms of weights and gradients; 0 disables them",
			bounds: between(0, 1e6),
		},
	})
}
