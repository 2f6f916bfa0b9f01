package job

import "mp/data/input"

// This file has the option table's rows for the dataset, augmentation and validation.

func datasetOptions() []Option {
	return inGroup(GroupDataset, []Option{
		{
			Name: "val-data", Field: func(s *Spec) any { return &s.ValData },
			Help: "validation images: a folder, an archive or a label file; none holds them out of the training images; default: " +
				"detected",
			traits: NotInFingerprint | AffectsMetric,
		},
		{
			Name: "labels", Field: func(s *Spec) any { return &s.Labels },
			Help: "source of the labels: a CSV, text or JSON file, folders, parent (each image's own folder), a regular " +
				"expression for file names such as '^(cat|dog)', or none; default: detected",
			traits: NotInFingerprint | AffectsMetric,
		},
		{
			Name: "label-column", Field: func(s *Spec) any { return &s.LabelColumn },
			Help:   "column with the labels, by title or position from 1; separate one-hot columns with commas; default: detected",
			traits: AffectsMetric,
		},
		{
			Name: "image-column", Field: func(s *Spec) any { return &s.ImageColumn },
			Help:   "column that names the images; default: detected",
			traits: AffectsMetric,
		},
		{
			Name: "split-column", Field: func(s *Spec) any { return &s.SplitColumn },
			Help:   "column or other field that assigns train, val and test, or none; default: detected",
			traits: AffectsMetric,
		},
		{
			Name: "group-column", Field: func(s *Spec) any { return &s.GroupColumn },
			Help:   "column or other field whose images are held out for validation together, such as a patient ID; default: none",
			traits: AffectsMetric,
		},
		{
			Name: "split-values", Field: func(s *Spec) any { return &s.SplitValues }, Optional: true,
			Help:   "splits that the values of --split-column stand for, such as '0=val,*=train'; default: their own names",
			traits: AffectsMetric,
		},
		{
			Name: "filter", Field: func(s *Spec) any { return &s.Filter }, Optional: true,
			Help:   "conditions on the fields of the dataset that select images, such as 'suffix!=mask;site=a,b'; default: none",
			traits: AffectsMetric,
		},
		{
			Name: "ignore", Field: func(s *Spec) any { return &s.Ignore }, Optional: true,
			Help:   "fields or tables of the dataset that have no role, separated by commas; default: none",
			traits: AffectsMetric,
		},
	})
}

// imageOptions returns the options for normalizing, packing, sampling and augmenting images, and for
// smoothing and mixing their labels.
func imageOptions() []Option {
	return inGroup(groupImages, []Option{
		{
			Name: "revised-reading", Field: func(s *Spec) any { return &s.RevisedReading }, Hidden: true, Optional: true,
			Help:   "no effect",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "dataset-description", Field: func(s *Spec) any { return &s.DatasetDescription }, Hidden: true, Optional: true,
			Help:   "how the dataset was read, as a dataset.yaml",
			traits: NotInFingerprint | NotAChange | DescribesInput,
		},
		{
			Name: "reading-revisions", Field: func(s *Spec) any { return &s.ReadingRevisions }, Hidden: true, Optional: true,
			Help: "how images are held out and classes are numbered",
			// Workers identify packs by their hashes, so none can train on another reading.
			traits: NotInFingerprint | NotAChange | AffectsPacking,
		},
		{
			Name: "class-numbers", Field: func(s *Spec) any { return &s.ClassNumbers }, Hidden: true, Optional: true,
			Help:   "the numeric labels that stand for the dataset's classes",
			traits: NotInFingerprint | NotAChange | DescribesInput,
		},
		{
			Name: "relative-val-data", Field: func(s *Spec) any { return &s.RelativeValData }, Hidden: true, Optional: true,
			Help:   "--val-data relative to the directory in which the run was trained",
			traits: NotInFingerprint | NotAChange | DescribesInput,
		},
		{
			Name: "hold-out-versions", Field: func(s *Spec) any { return &s.HoldOutVersions }, Hidden: true, Optional: true,
			Help:   "--adv-watch-images holds out the versions of a photo together",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "held-out-ids", Field: func(s *Spec) any { return &s.HeldOutIDs }, Hidden: true, Optional: true,
			Help:   "the images of --adv-watch-images, if the dataset has groups or copies",
			traits: NotInFingerprint | NotAChange,
		},
		{
			Name: "channels", Field: func(s *Spec) any { return &s.Channels }, Hidden: true,
			Help: "number of input channels",
		},
		{
			Name: "mean", Field: func(s *Spec) any { return &s.Mean },
			Help: "normalization mean for pixel values in [0, 1], one number or one per channel; default: the model's, else " +
				"ImageNet's",
			display: displayOwnLine, traits: DefaultFromInput | AcceptsList | InInputLine,
		},
		{
			Name: "std", Field: func(s *Spec) any { return &s.Std },
			Help:    "normalization standard deviation, one number or one per channel; default: the model's, else ImageNet's",
			display: displayOwnLine, traits: DefaultFromInput | AcceptsList | InInputLine,
		},
		{
			Name: "fit", Field: func(s *Spec) any { return &s.Fit },
			Help:    "how images become square; crop keeps the center, pad adds black borders, squash changes the aspect ratio",
			Choices: input.Fits(), traits: AffectsPacking,
		},
		{
			Name: "background", Field: func(s *Spec) any { return &s.Background },
			Help:    "color behind transparent pixels; white, black, gray, '#rrggbb' or R,G,B; none ignores the alpha channel",
			display: displayOwnLine, traits: DefaultFromInput | AffectsPacking | AcceptsList,
		},
		{
			Name: "pixel-range", Field: func(s *Spec) any { return &s.PixelRange },
			Help: "values of 16-bit images that become black and white, such as 0,4095; auto uses the range of the training images, " +
				"none keeps the high byte",
			display: displayOwnLine, traits: DefaultFromInput | AffectsPacking | AcceptsList,
		},
		{
			Name: "orientation", Field: func(s *Spec) any { return &s.Orientation }, Optional: true,
			Help: "orientation of photos; exif rotates them as their Exif tag specifies, stored ignores the tag as timm does; " +
				"default: stored for ImageNet, else exif",
			Choices: input.Orientations(), display: displayOwnLine, traits: DefaultFromInput | AffectsPacking,
		},
		{
			Name: "store-size", Field: func(s *Spec) any { return &s.StoreSize },
			Help: "size in pixels at which images are stored in packs; auto uses the largest --image-size (at least 128), or the " +
				"original size if that is smaller; with --store whole, the cap of the short side",
			check: checkStoreSize, traits: AffectsPacking,
		},
		{
			Name: "store", Field: func(s *Spec) any { return &s.Store },
			Help: "image format in packs; raw squares are fastest, jpeg squares take a tenth of the space, whole keeps the files; auto uses " +
				"whole in a job that crops photos at random, else raw if it fits on disk and in memory, and for small lossless images",
			Choices: []string{StoreAuto, StoreRaw, StoreJPEG, StoreWhole}, traits: AffectsPacking,
		},
		{
			Name: "skip-bad", Field: func(s *Spec) any { return &s.SkipBad },
			Help: "maximum number or percentage of unreadable images to skip, such as 10 or 0.1%; exceeding it is an error that " +
				"lists them",
			check: checkSkipBad, traits: AffectsPacking,
		},
		{
			Name: "sampling", Field: func(s *Spec) any { return &s.Sampling },
			Help: "sampling strategy; uniform uses every image once per epoch, balanced oversamples small classes so that all are " +
				"equally frequent",
			Choices: []string{SamplingUniform, SamplingBalanced},
		},
		{
			Name: "extra-data", Field: func(s *Spec) any { return &s.ExtraData }, Optional: true,
			Help: "second source of training images with the same classes, such as generated ones; it does not lengthen an epoch; " +
				"repeat the flag to pool several; default: none",
			display: displayOwnLine, traits: NamesFile | NotInFingerprint | AcceptsList,
		},
		{
			Name: "extra-fraction", Field: func(s *Spec) any { return &s.ExtraFraction }, Optional: true,
			Help:   "fraction of each batch that comes from --extra-data, such as 0.7",
			bounds: below(0, 1),
		},
		{
			Name: "augment", Field: func(s *Spec) any { return &s.Augment },
			Help: "data augmentation; mirror flips horizontally, flip also shifts, best crops and varies color; strong adds " +
				"TrivialAugment, random erasing, mixup and CutMix to best; crop is ImageNet's random resized crop and flip",
			Choices:  []string{AugmentNone, AugmentMirror, AugmentFlip, AugmentCourse, AugmentBest, AugmentStrong, AugmentCrop},
			replaces: "pad-crop pad-mode crop-scale rand-augment color-jitter lighting erase erase-mode mixup cutmix mix-mode", traits: DefaultFromData,
		},
		{
			Name: "flip", Field: func(s *Spec) any { return &s.Flip },
			Help: "let the augmentation mirror images; it is turned off if a test finds that the classes depend on direction, " +
				"as those of digits and arrows do",
			traits: DefaultFromInput,
		},
		{
			Name: "antialias", Field: func(s *Spec) any { return &s.Antialias }, Optional: true,
			Help: "if validation shrinks the stored images, shrink training images with the same filter; without it they are " +
				"sharper, and validation accuracy drops",
			traits: DefaultFromInput,
		},
		{
			Name: "pad-crop", Field: func(s *Spec) any { return &s.PadCrop }, Optional: true,
			Help:   "pad images by this many pixels and crop them at random, in place of the shift of --augment flip; 0 disables it",
			bounds: between(0, 512), replaces: "pad-mode",
		},
		{
			Name: "pad-mode", Field: func(s *Spec) any { return &s.PadMode }, Optional: true,
			Help:    "padding of --pad-crop; default: zeros",
			Choices: []string{PadZeros, PadReflect},
		},
		{
			Name: "crop-scale", Field: func(s *Spec) any { return &s.CropScale }, Optional: true,
			Help:   "minimum area of a random resized crop, as a fraction of the image, such as 0.08; 0 uses that of --augment",
			bounds: between(0, 1),
		},
		{
			Name: "rand-augment", Field: func(s *Spec) any { return &s.RandAugment }, Optional: true,
			Help:   "magnitude of RandAugment, in levels from 0 to 10; 0 disables it",
			bounds: between(0, 10),
		},
		{
			Name: "color-jitter", Field: func(s *Spec) any { return &s.ColorJitter }, Optional: true,
			Help:   "vary brightness, contrast and saturation by up to this fraction, as torchvision's ColorJitter does; 0 uses that of --augment",
			bounds: between(0, 1), traits: AddedToRecipe,
		},
		{
			Name: "lighting", Field: func(s *Spec) any { return &s.Lighting }, Optional: true,
			Help:   "standard deviation of AlexNet's PCA lighting noise, such as 0.1; 0 disables it",
			bounds: between(0, 1), traits: AddedToRecipe,
		},
		{
			Name: "erase", Field: func(s *Spec) any { return &s.Erase }, Optional: true,
			Help:   "probability of random erasing; 0 uses that of --augment",
			bounds: between(0, 1),
		},
		{
			Name: "erase-mode", Field: func(s *Spec) any { return &s.EraseMode }, Optional: true,
			Help:    "what random erasing fills in; mean covers up to a fifth of an image with one color, noise up to a third, as in timm; default: mean",
			Choices: []string{EraseMean, EraseNoise}, traits: AddedToRecipe,
		},
		{
			Name: "noise", Field: func(s *Spec) any { return &s.Noise }, Optional: true,
			Help:   "standard deviation of Gaussian noise added to pixel values in [0, 1], for randomized smoothing; 0 disables it",
			bounds: between(0, 10), traits: AffectsMetric,
		},
		{
			Name: "label-smoothing", Field: func(s *Spec) any { return &s.LabelSmoothing },
			Help:   "label smoothing factor",
			bounds: below(0, 1),
		},
		{
			Name: "mixup", Field: func(s *Spec) any { return &s.Mixup },
			Help:   "mixup alpha; 0 disables mixup",
			bounds: between(0, 100),
		},
		{
			Name: "cutmix", Field: func(s *Spec) any { return &s.Cutmix },
			Help:   "CutMix alpha; 0 disables CutMix",
			bounds: between(0, 100),
		},
		{
			Name: "mix-mode", Field: func(s *Spec) any { return &s.MixMode }, Optional: true,
			Help:    "what mixup and CutMix draw a weight for; shard is timm's batch mode; default: image",
			Choices: []string{MixImage, MixShard}, traits: AddedToRecipe,
		},
	})
}

func validationOptions() []Option {
	return inGroup(groupValidation, []Option{
		{
			Name: "val-split", Field: func(s *Spec) any { return &s.ValSplit },
			Help: "fraction of each class to hold out for validation; used if the dataset has no validation split; unless it is given, " +
				"a labeled test split is used instead; accepts 0.2 or 20%; none validates on training images",
			check: checkValSplit, traits: AffectsMetric | AffectsPacking,
		},
		{
			Name: "validate-every", Field: func(s *Spec) any { return &s.ValidateEvery }, Optional: true,
			Help: "epochs between validations, including the attack on held-out images; the last epoch is always validated, and " +
				"only a validated epoch can be the best or stop a run; 0 means every epoch",
			bounds: between(0, 100_000),
		},
		{
			Name: "val-batch", Field: func(s *Spec) any { return &s.ValBatch },
			Help:   "images per validation batch",
			bounds: between(1, 65_536),
		},
		{
			Name: "val-size", Field: func(s *Spec) any { return &s.ValSize },
			Help:   "validation image size in pixels; auto uses the size that the model is trained for (see mp help datasets)",
			traits: DefaultFromInput | AffectsMetric | AffectsPacking,
		},
		{
			Name: "val-from", Field: func(s *Spec) any { return &s.ValFrom }, Hidden: true,
			Help:    "source from which validation images are resized",
			Choices: []string{ValFromFiles, ValFromPack}, traits: AffectsMetric,
		},
		{
			Name: "preprocessor", Field: func(s *Spec) any { return &s.Preprocessor }, Hidden: true,
			Help: "library whose resize and crop are matched",
		},
		{
			Name: "scale", Field: func(s *Spec) any { return &s.Scale },
			Help: "resize the short side of validation images to this many pixels before the center crop, or none; auto is 9/8 of " +
				"--val-size, as in the course",
			traits: DefaultFromInput | AffectsMetric | AffectsPacking,
		},
		{
			Name: "interpolation", Field: func(s *Spec) any { return &s.Interpolation },
			Help:    "interpolation for resizing validation images; random picks a method per MiniPlaces image, as in the course",
			Choices: input.Interpolations(), traits: DefaultFromInput | AffectsMetric,
		},
	})
}
