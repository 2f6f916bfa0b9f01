package eval

import (
	"cmp"
	"context"
	"fmt"
	"image"
	"slices"
	"strings"

	"mp/data"
	"mp/data/augment"
	"mp/data/input"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/fastpath"
	"mp/model/network"
	"mp/run"
	"mp/run/job"
	"mp/run/metrics"
)

// Options select the images and override the networks' preprocessing. A zero field keeps the
// default.
type Options struct {
	Data    []string        // a dataset, a pack or one image; with Unlabeled also several images and folders
	Split   data.Split      // default: val if the dataset has that split or a network was trained on the dataset, else all
	Choices reading.Choices // overrides how the labels and splits of Data are found; default: as in the first network's run
	Labels  LabelPolicy
	Arch    string // for files that do not name their architecture
	Weights string // see checkpoint.WeightsHelp

	Classifier string // see network.File

	ImageList string // a file that lists the images of the split to use; default: all
	Logits    string // for a dataset with only some of the networks' classes; default: AllLogits

	saved *AdversarialSet // replaces Data if that is empty

	IndexedLabels bool // label i stands for the first network's output i, whatever the classes are called
	AllowHeadless bool // accept feature extractors and regression models
	keepsSigmoid  bool // the caller scores one-logit and multi-label networks itself
	skipsDigest   bool // the caller does not read Network.SHA256, which takes as long as classifying several images

	Size          int    // of the networks' input in pixels; the crop ratio is kept
	Scale         string // short side before the centre crop in pixels, or job.ScaleNone
	Interpolation string // one of input.Interpolations
	// Images that all have a network's input size are its input, so it neither resizes nor crops them.
	SkipsResizeAtInputSize bool
	// normalisation; with several networks, for those whose files have none, or else for those that
	// mp did not train
	Mean, Std []float64
	// how images become 8-bit RGB squares
	input.Conversion
	Seed *uint64 // of random interpolation; default: as in the validation of the checkpoint's epoch
}

// LabelPolicy specifies whether a command needs labelled images.
type LabelPolicy int

// Label policies.
const (
	PreferLabels  LabelPolicy = iota // a folder that is not a dataset is read as unlabelled images
	RequireLabels                    // such a folder is an error
	Unlabeled                        // every image below a folder is used, whatever the layout
)

// Network is a network with its complete input specification: image size, normalisation and other
// preprocessing.
type Network struct {
	network.Network
	Transform augment.EvalTransform // its preprocessing, with a complete Input
	SHA256    string                // of the weights as stored in the file
}

// Job is network.Network.Job with paths of the dataset and the validation images that are valid in the working directory.
func (n Network) Job() (spec job.Spec, ok bool) {
	spec, ok = n.Network.Job()
	if dir := n.findRun(); ok && dir != "" {
		spec.Data = run.LocateDataset(dir, spec.Data)
		spec.ValData = run.LocateValData(dir, spec)
	}
	return spec, ok
}

// Session holds networks and the images that they are evaluated on. It is not safe for concurrent
// use.
type Session struct {
	Host     // the command's callbacks: device, datasets, progress and messages
	Networks []Network
	Images   []Image
	Split    string   // the images' data.Split
	Total    int      // images in that split
	Classes  []string // names of the outputs; nil if neither the networks nor the images have any
	Warnings []string

	Unreadable []error // one for each image that Batches dropped
	SHA256     string  // of the images' names, labels and pixels; set by Hash

	// OriginalSize, if not 0, is the size of all images, which Read then leaves unresized for the first network.
	OriginalSize int

	splitLabels  string        // hashLabels before any images are selected
	imageSizes   []image.Point // before preprocessing; set by Hash
	isExact      []bool        // by network; set by UseExactPixels
	wanted       wantedFacts
	dataset      *sourceDataset
	fastPaths    *fastpath.Journal // of the device that LoadModels opened, or nil
	keepsSigmoid bool              // as in Options
	logits       string            // as in Options
	imageList    string            // as in Options
	precision    string            // of the first network; set by LoadEnsemble
	classSubset  *ClassSubset      // set by Subset; nil if the dataset has all classes
	messages     *messageBuffer    // shared with subsets
}

// Open reads the networks, lists the images and completes each network's input specification. It
// decodes no images. Call Subset before running the networks, and Close at the end.
func Open(ctx context.Context, host Host, o Options, files []network.File) (*Session, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}

	s := &Session{
		Host:         host,
		dataset:      &sourceDataset{packs: packSet{folders: host.PackFolders}, records: map[string][]*pack.SplitRecord{}},
		keepsSigmoid: o.keepsSigmoid,
		logits:       o.Logits,
		messages:     &messageBuffer{},
	}
	s.Note = s.messages.delay(host.Note)
	s.Warn = s.messages.delay(host.Warn)
	s.Progress = func(title string, total int64) *metrics.Progress {
		s.messages.flush() // they would continue the bar's line
		return host.Progress(title, total)
	}

	err := s.readNetworks(o, files)
	if err == nil {
		err = s.openImages(ctx, o)
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// readNetworks adds the networks in files to the session, and reports their warnings.
func (s *Session) readNetworks(o Options, files []network.File) error {
	for _, f := range files {
		n, err := network.Read(f)
		if err != nil {
			return err
		}
		if !n.HasClasses() && !o.AllowHeadless {
			return Invalid("%s: fine-tune it with mp train, or write its features with mp predict --embeddings", n.DescribeMissingClasses())
		}
		for _, text := range n.Warnings {
			s.warn("%s", text)
		}
		read := Network{Network: n}
		if !o.skipsDigest {
			read.SHA256 = n.Digest()
		}
		s.Networks = append(s.Networks, read)
	}
	return s.applyNormalization(o.Mean, o.Std)
}

// ReadNetwork reads a network without images. Its input specification is that of an evaluation with
// the same options, except that random interpolation becomes
// bilinear. warn receives warnings, and a note for each default that replaces a setting missing
// from the file, such as the normalisation.
func ReadNetwork(path string, o Options, warn func(string)) (Network, error) {
	o.AllowHeadless = true
	if err := o.Validate(); err != nil {
		return Network{}, err
	}

	s := &Session{Host: Host{Note: warn, Warn: warn}, dataset: &sourceDataset{}}
	if err := s.readNetworks(o, o.Files([]string{path})); err != nil {
		return Network{}, err
	}

	n := s.Networks[0]
	hasSize := n.Input.Size != 0 || o.Size != 0 || n.FixedSize() != 0 || n.defaultsToImageNetInput(o)
	// The course's checkpoints and early runs of mp record no size, and default to that of
	// MiniPlaces.
	hasLegacyDefault := n.IsCourseCheckpoint() || n.Meta.Job != nil
	if !hasSize && !hasLegacyDefault {
		return Network{}, Invalid("%s records no input size: specify --val-size", n.Path)
	}

	if o.Interpolation == input.Random {
		return Network{}, Invalid("--interpolation random cannot be exported: choose nearest, bilinear or bicubic")
	}
	if n.Input.Interpolation == input.Random && o.Interpolation == "" {
		o.Interpolation = input.Bilinear
		warn("the run validated with random interpolation: the exported model specifies bilinear")
	}
	err := s.completeInputs(o, input.DatasetInfo{MiniPlaces: true, ImageSize: input.MiniPlacesSize, Uniform: true})
	return s.Networks[0], err
}

// Files returns the network files for the --checkpoint arguments.
func (o Options) Files(checkpoints []string) (files []network.File) {
	for _, path := range checkpoints {
		files = append(files, network.File{Path: path, Arch: o.Arch, Weights: o.Weights, Classifier: o.Classifier})
	}
	return files
}

// Validate returns an error for invalid options.
func (o Options) Validate() error {
	switch {
	case !slices.Contains([]data.Split{"", data.Train, data.Val, data.Test, data.All}, o.Split):
		return Invalid("--split %q: must be train, val, test or all", o.Split)
	case !slices.Contains([]string{"", AllLogits, DatasetLogits}, o.Logits):
		return Invalid("--logits %q: must be %s or %s", o.Logits, AllLogits, DatasetLogits)
	case o.Size != 0 && (o.Size < input.MinSize || o.Size > input.MaxSize):
		return Invalid("--val-size %d: must be %d to %d pixels", o.Size, input.MinSize, input.MaxSize)
	case (len(o.Mean) == 0) != (len(o.Std) == 0):
		return Invalid("--mean and --std must be used together, each with one or three numbers from 0 to 1")
	}
	return nil
}

// Close releases the packs that the images are read from.
func (s *Session) Close() { s.dataset.packs.close() }

// Subset returns a session with only the networks at the given indices, and all the images. It
// permutes the networks' outputs into a common order: first the dataset's classes, then any others.
// It fails if their classes do not match. The result shares the images with s and must not be
// closed separately.
func (s *Session) Subset(indices ...int) (*Session, error) {
	g := *s
	g.Networks = nil
	g.Warnings = slices.Clone(s.Warnings)
	classes := s.dataset.classes
	g.Classes = classes
	for _, i := range indices {
		n := s.Networks[i]
		var err error
		if !g.keepsSigmoid {
			if n.Network, err = n.ForSoftmax(s.dataset.classes); err != nil {
				return nil, err
			}
		}

		if len(classes) > 0 {
			n.Classes = s.dataset.nameNumberedClasses(n.Classes)
			n.Network, classes = n.MatchClasses(classes)
		} else {
			n.Network = n.RespellClasses(g.Classes)
		}
		for _, text := range n.Warnings {
			g.AddWarning(text)
		}
		if n.Network, err = n.Reorder(classes, g.Classes); err != nil {
			return nil, err
		}
		if n.Network, err = g.selectLogits(n.Network); err != nil {
			return nil, err
		}

		k := n.Outputs()
		countMismatch := len(classes) > 0 && k > 0 && k != len(classes)
		if n.Classes == nil && countMismatch {
			return nil, Invalid("class count mismatch: %s has %d unnamed classes, but the dataset has %d", n.Path, k, len(classes))
		}
		for _, other := range g.Networks {
			bothNamed := n.Classes != nil && other.Classes != nil
			namesDiffer := bothNamed && !slices.Equal(n.Classes, other.Classes)
			if n.Outputs() != other.Outputs() || namesDiffer {
				return nil, Invalid("%s and %s have different classes: use models that were trained on the same classes",
					other.Path, n.Path)
			}
		}

		g.Networks = append(g.Networks, n)
		if n.Classes != nil {
			g.Classes = n.Classes
		}
	}

	g.checkClassOrder()
	return &g, nil
}

// openEnsemble opens a session of all checkpoints, with a common class order. The caller must close
// it.
func openEnsemble(ctx context.Context, host Host, o Options, checkpoints []string) (*Session, error) {
	s, err := Open(ctx, host, o, o.Files(checkpoints))
	if err != nil {
		return nil, err
	}
	all := make([]int, len(checkpoints))
	for i := range all {
		all[i] = i
	}
	g, err := s.Subset(all...)
	if err != nil {
		s.Close()
	}
	return g, err
}

// Outputs returns the number of classes that the networks distinguish.
func (s *Session) Outputs() int { return s.Networks[0].Outputs() }

// warn adds a warning to s.Warnings and reports it to the host, unless it is there already.
func (s *Session) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(s.Warnings, text) {
		s.Warnings = append(s.Warnings, text)
		s.Warn(text)
	}
}

// AddWarning is warn for the packages that work on a session.
func (s *Session) AddWarning(text string) { s.warn("%s", text) }

// NetworkInfo records which weights were evaluated, and with which input specification.
type NetworkInfo struct {
	Weights  string `json:"weights"`         // best, last or raw of a run, or file
	Entry    string `json:"entry,omitempty"` // their key, if the file has several sets of weights
	Averaged bool   `json:"averaged"`        // whether they are a run's EMA
	Epoch    int    `json:"epoch,omitempty"` // epochs that they were trained for

	Classifier string `json:"classifier_sha256,omitempty"` // see network.Network.ClassifierSHA256
	input.Spec
}

// weightsOfFile is NetworkInfo.Weights for a checkpoint file, as opposed to a run.
const weightsOfFile = "file"

// Info describes the network for results.
func (n Network) Info() NetworkInfo {
	info := NetworkInfo{Weights: n.Selected.Weights, Entry: n.Entry, Averaged: n.Selected.UsesEMA, Epoch: n.Meta.Epoch, Spec: n.Transform.Input}
	info.Weights = cmp.Or(info.Weights, weightsOfFile)
	info.Classifier = n.ClassifierSHA256
	return info
}

// WeightsText describes the weights, as in "best weights (epoch 3), not averaged".
func (n NetworkInfo) WeightsText() string {
	var b strings.Builder
	if n.Weights == weightsOfFile {
		b.WriteString("the file's weights")
	} else {
		b.WriteString(n.Weights + " weights")
	}

	if n.Entry != "" {
		fmt.Fprintf(&b, " in entry %q", n.Entry)
	}
	if n.Epoch > 0 {
		fmt.Fprintf(&b, " (epoch %d)", n.Epoch)
	}

	if n.Averaged {
		b.WriteString(", averaged (EMA)")
	} else if n.Weights != weightsOfFile {
		b.WriteString(", not averaged")
	}
	if n.Classifier != "" {
		fmt.Fprintf(&b, ", in classifier %.12s", n.Classifier)
	}
	return b.String()
}

// Measurement records the data and network of a result. NetworkInfo describes the first network.
type Measurement struct {
	Split    string   `json:"split"`        // train, val, test or all
	Total    int      `json:"split_images"` // images in the split, of which the result may cover a sample
	SHA256   string   `json:"images_sha256,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
	NetworkInfo
	Precision string `json:"precision,omitempty"`

	LeftOut     int          `json:"left_out,omitempty"`   // the dataset's images that are in no split, and the unreadable ones
	ImageList   string       `json:"image_list,omitempty"` // the file that selected the images
	ClassSubset *ClassSubset `json:"class_subset,omitempty"`
}

// Measurement describes the session for its result.
func (s *Session) Measurement() Measurement {
	s.warnOfFallbacks()
	leftOut := len(s.Unreadable)
	if s.dataset != nil && s.dataset.root != nil {
		leftOut += s.dataset.root.CountSkipped()
	}
	return Measurement{
		LeftOut:     leftOut,
		Split:       s.Split,
		Total:       s.Total,
		SHA256:      s.SHA256,
		Warnings:    s.Warnings,
		NetworkInfo: s.Networks[0].Info(),
		Precision:   s.precision,
		ImageList:   s.imageList,
		ClassSubset: s.classSubset,
	}
}

// WeightsText describes the weights, and the precision unless it is fp32.
func (m Measurement) WeightsText() string {
	if m.Precision == "" || m.Precision == job.FP32 {
		return m.NetworkInfo.WeightsText()
	}
	return m.NetworkInfo.WeightsText() + ", computed in " + m.Precision
}

// SplitText describes n measured images, as in "split val, 500 of 1000 images".
func (m Measurement) SplitText(n int) string {
	count := fmt.Sprintf("%d images", n)
	if n == 1 {
		count = "1 image"
	}
	if n < m.Total {
		count = fmt.Sprintf("%d of %d images", n, m.Total)
	}
	if m.ImageList != "" {
		count += " from " + m.ImageList
	}
	if m.ClassSubset != nil {
		count += ", " + m.ClassSubset.String()
	}
	return fmt.Sprintf("split %s, %s", m.Split, count)
}

// Text describes the measurement of n images in one line.
func (m Measurement) Text(n int) string {
	return fmt.Sprintf("%s; %s; %s", m.SplitText(n), m.Spec, m.WeightsText())
}
