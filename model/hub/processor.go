package hub

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"mp/data/input"
)

// combinedProcessorFile holds the image processor of a model that also has a tokenizer, under "image_processor".
const combinedProcessorFile = "processor_config.json"

// The keys of an image processor that every class accepts.
const (
	processorKeys = `image_processor_type feature_extractor_type do_resize size default_to_square resample do_center_crop crop_size
		do_rescale rescale_factor do_normalize image_mean image_std do_pad pad_size`
	// These concern the form of the result and segmentation labels. do_convert_rgb matters only for transparent images,
	// which mp warns about when it sees one.
	irrelevantProcessorKeys = `processor_class _processor_class _valid_processor_keys data_format input_data_format device return_tensors
		disable_grouping image_seq_length do_convert_rgb do_reduce_labels reduce_labels`
)

// processor is the configuration of a transformers image processor.
type processor struct {
	Type            string  `json:"image_processor_type"`
	DoConvertRGB    bool    `json:"do_convert_rgb"`
	DoResize        bool    `json:"do_resize"`
	Size            extent  `json:"size"`
	DefaultToSquare bool    `json:"default_to_square,omitempty"` // a Size that is a number is both sides, not the short one
	Resample        int     `json:"resample"`                    // index in resamplings
	DoCenterCrop    bool    `json:"do_center_crop"`
	CropSize        extent  `json:"crop_size"`
	DoRescale       bool    `json:"do_rescale"`
	RescaleFactor   float64 `json:"rescale_factor"`
	DoNormalize     bool    `json:"do_normalize"`
	Mean            numbers `json:"image_mean"`
	Std             numbers `json:"image_std"`
	DoPad           bool    `json:"do_pad,omitempty"`
	PadSize         extent  `json:"pad_size,omitzero"`

	// Only some classes have these.
	CropPct       float64 `json:"crop_pct,omitempty"`
	RescaleOffset bool    `json:"rescale_offset,omitempty"` // subtract 1 after rescaling
	IncludeTop    bool    `json:"include_top,omitempty"`    // divide by Std a second time
	UseSquareSize bool    `json:"use_square_size,omitempty"`
}

// extent is a size in pixels. In JSON it is an object, a pair, or a number whose meaning depends on
// the processor.
type extent struct {
	Height   int `json:"height,omitempty"`
	Width    int `json:"width,omitempty"`
	Shortest int `json:"shortest_edge,omitempty"`
	number   int
}

func square(size int) extent { return extent{Height: size, Width: size} }

func (e *extent) UnmarshalJSON(text []byte) error {
	*e = extent{}
	if json.Unmarshal(text, &e.number) == nil {
		return nil
	}

	var pair []int
	if json.Unmarshal(text, &pair) == nil && len(pair) == 2 {
		e.Height = pair[0]
		e.Width = pair[1]
		return nil
	}

	var keys map[string]int
	err := json.Unmarshal(text, &keys)
	e.Height = keys["height"]
	e.Width = keys["width"]
	e.Shortest = keys["shortest_edge"]
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if keys[key] != 0 && !slices.Contains([]string{"height", "width", "shortest_edge"}, key) {
			return fmt.Errorf("a size with %q is not supported", key)
		}
	}
	return err
}

// resamplings returns the names of Pillow's filters, indexed by their numbers.
func resamplings() []string {
	return []string{input.Nearest, "lanczos", input.Bilinear, input.Bicubic, "box", "hamming"}
}

// processorClass returns the name of a processor's class in lower case and without suffixes.
func processorClass(name string) string {
	return strings.ToLower(strings.NewReplacer("ImageProcessor", "", "FeatureExtractor", "", "Fast", "", "Pil", "", "_", "").Replace(name))
}

// defaultProcessorName returns the processor that transformers uses for a model type if the files name none.
func defaultProcessorName(modelType string) string {
	for class, types := range map[string]string{
		"ConvNext": "resnet regnet convnextv2 cvt", "Bit": "dinov2 dinov2_with_registers focalnet hiera", "Beit": "data2vec-vision",
		"ViT": "swin swinv2 dinat ijepa swiftformer vit_msn vit_mae", "Pvt": "pvt_v2", "CLIP": "metaclip_2 clip_vision_model aimv2_vision_model",
		"Siglip": "siglip_vision_model", "DINOv3ViT": "dinov3_convnext",
	} {
		if slices.Contains(strings.Fields(types), modelType) {
			return class
		}
	}
	return modelType
}

// defaultProcessor returns the defaults of a class and its additional keys. Classes with other steps, such as
// reordering channels, are not supported.
func defaultProcessor(class string) (p processor, keys string, supported bool) {
	const bilinear, bicubic = 2, 3
	p = processor{
		DoResize: true, Size: square(224), DefaultToSquare: true, Resample: bicubic, CropSize: square(224),
		DoRescale: true, RescaleFactor: 1. / 255, DoNormalize: true, Mean: numbers{0.5}, Std: numbers{0.5},
	}
	if slices.Contains([]string{"poolformer", "levit", "pvt", "segformer", "dinov3vit"}, class) {
		p.Mean = input.Default(0).Mean
		p.Std = input.Default(0).Std
	}

	resizeShortSide := func(size int, crop bool) {
		p.Size = extent{Shortest: size}
		p.DefaultToSquare = false
		p.DoCenterCrop = crop
	}
	switch class {
	case "beit", "pvt":
	case "vit", "swin", "dinov3vit":
		p.Resample = bilinear
	case "segformer":
		p.Size = square(512)
		p.Resample = bilinear
	case "siglip":
		p.DefaultToSquare = false
	case "deit":
		p.Size = square(256)
		p.DoCenterCrop = true
	case "efficientnet":
		p.Size = square(346)
		p.CropSize = square(289)
		p.IncludeTop = true
		keys = "include_top rescale_offset"
	case "convnext":
		resizeShortSide(384, false)
		p.CropPct = 0.875
		keys = "crop_pct"
	case "poolformer":
		resizeShortSide(224, true)
		p.CropPct = 0.9
		keys = "crop_pct"
	case "levit":
		resizeShortSide(224, true)
	case "mobilenetv1", "mobilenetv2":
		resizeShortSide(256, true)
		p.Resample = bilinear
	case "clip":
		keys = "use_square_size"
		fallthrough
	case "bit":
		resizeShortSide(224, true)
		p.Mean = numbers{0.48145466, 0.4578275, 0.40821073}
		p.Std = numbers{0.26862954, 0.26130258, 0.27577711}
	default:
		return p, "", false
	}
	return p, keys, true
}

// findProcessor returns the configuration of a model's image processor.
func findProcessor(find findFunc) (values map[string]any, err error) {
	path, err := find(combinedProcessorFile, processorFile)
	if err == nil && filepath.Base(path) == combinedProcessorFile {
		var combined struct {
			Values map[string]any `json:"image_processor"`
		}
		if err := readJSON(path, &combined); err != nil || combined.Values != nil {
			return combined.Values, err
		}
	}
	if path, err = find(processorFile); err != nil {
		return nil, fmt.Errorf("%w (mp loads image models only)", err)
	}
	err = readJSON(path, &values)
	return values, err
}

// readProcessor reads the image processor of a transformers model, and converts it to an input specification.
func (s *source) readProcessor(find findFunc) (in input.Spec, err error) {
	values, err := findProcessor(find)
	if err != nil {
		return in, err
	}
	text := func(v any) string { s, _ := v.(string); return s }
	name := cmp.Or(text(values["image_processor_type"]), text(values["feature_extractor_type"]),
		text(s.config["image_processor_type"]), defaultProcessorName(text(s.config["model_type"])))
	class := processorClass(name)
	p, classKeys, supported := defaultProcessor(class)
	if !supported || values["auto_map"] != nil {
		return in, fmt.Errorf("%w: the preprocessing of %s is not supported: export the model with mp_trainer.export, "+
			"with size, mean and std as arguments and any other step in its forward", ErrModel, name)
	}
	s.warnOfUnknownKeys(processorFile, values, processorKeys, irrelevantProcessorKeys, classKeys)
	if err := decodeValue(processorFile, selectKeys(values, processorKeys+" "+classKeys), &p); err != nil {
		return in, err
	}
	if in, err = s.convertGeometry(p, class); err != nil {
		return in, err
	}
	channels, _ := s.config["num_channels"].(float64)
	visionChannels, _ := withoutNulls(s.config["vision_config"])["num_channels"].(float64)
	in.Channels = cmp.Or(int(visionChannels), int(channels), 3)
	in.Mean, in.Std = p.normalization(in.Channels)
	return in, nil
}

// convertGeometry returns the resizing and cropping of p. It warns if mp's differ for some images.
func (s *source) convertGeometry(p processor, class string) (in input.Spec, err error) {
	if p.Size.number != 0 && p.DefaultToSquare {
		p.Size = square(p.Size.number)
	} else if p.UseSquareSize {
		p.Size = square(224) // transformers takes the class's default size
	}

	squash := p.Size.Height != 0
	in.Resize = cmp.Or(p.Size.Shortest, p.Size.Height, p.Size.number)
	in.Size = in.Resize
	cropped := p.DoCenterCrop && class != "segformer"
	crop := cmp.Or(p.CropSize.Height, p.CropSize.number)
	cropsToRectangle := cropped && p.CropSize.Height != p.CropSize.Width
	switch {
	case p.Size.Height != p.Size.Width || cropsToRectangle:
		return in, fmt.Errorf("%w: %s needs images that are not square", ErrModel, processorFile)
	case p.Resample < 0 || p.Resample >= len(resamplings()):
		return in, fmt.Errorf("%w: %s has the unknown filter resample=%d", ErrModel, processorFile, p.Resample)
	case !p.DoResize:
		squash = false
		if cropped {
			in.Resize = crop
		}
		s.warn("%s has do_resize=false, but mp resizes the short side to %d px: results differ for other images", processorFile, in.Resize)
	case class == "convnext" && in.Size < 384:
		in.Resize = int(float64(in.Size) / p.CropPct)
	case class == "convnext":
		squash = true
	case class == "poolformer":
		in.Resize = int(float64(in.Size) / p.CropPct)
		squash = false
	case class == "levit" && !squash:
		in.Resize = int(256. / 224 * float64(in.Size))
	}

	cropsItself := class == "convnext" && p.DoResize
	canMergeCrops := crop <= in.Size && (in.Size-crop)%2 == 0
	switch {
	case cropped && cropsItself && !canMergeCrops:
		return in, fmt.Errorf("%w: %s crops twice, to %d and %d px, which is not supported", ErrModel, processorFile, in.Size, crop)
	case cropped:
		in.Size = crop
	case !cropsItself:
		in.Size = in.Resize
		if !squash && p.DoResize {
			s.warn("%s keeps the aspect ratio without a crop, but mp crops the centre square: results differ for other images", processorFile)
		}
	}

	padded := cmp.Or(p.PadSize.Height, p.PadSize.number, in.Size)
	padChangesSize := padded != in.Size || p.PadSize.Height != p.PadSize.Width
	if p.DoPad && padChangesSize {
		return in, fmt.Errorf("%w: %s has do_pad with a pad_size other than the image's, which is not supported", ErrModel, processorFile)
	}

	in.Interpolation = resamplings()[p.Resample]
	if squash {
		in.Fit = input.Squash
	}
	s.warnings = append(s.warnings, cropWarnings(in)...)
	return in, nil
}

// cropWarnings reports a centre crop of a squashed image whose offset mp rounds up to an even number, and
// transformers down.
func cropWarnings(in input.Spec) []string {
	if in.Fit != input.Squash || (in.ShortSide()-in.Size)%4 != 3 {
		return nil
	}
	return []string{fmt.Sprintf("transformers crops %d of %d px one pixel further up and left than mp: results differ slightly", in.Size, in.Resize)}
}

// normalization combines p's rescaling and normalisation into a mean and standard deviation for pixel values in [0, 1].
func (p processor) normalization(channels int) (mean, std []float64) {
	scale := 255.0
	offset := 0.0
	if p.DoRescale {
		scale *= p.RescaleFactor
		if float32(scale) == 1 {
			scale = 1
		}
		if p.RescaleOffset {
			offset = 1
		}
	}

	mean = slices.Clone(forChannels(p.Mean, channels))
	std = slices.Clone(forChannels(p.Std, channels))
	for i, m := range mean {
		if !p.DoNormalize {
			m = 0
		}
		mean[i] = (m + offset) / scale
	}
	for i, d := range std {
		if !p.DoNormalize {
			std[i] = 1
		}
		if p.IncludeTop {
			std[i] *= d
		}
		std[i] /= scale
	}
	return mean, std
}

// newProcessor returns a processor that implements in.
func newProcessor(in input.Spec) processor {
	size := extent{Shortest: in.ShortSide()}
	if in.Fit == input.Squash {
		size = square(in.ShortSide())
	}
	return processor{
		Type: "BitImageProcessor", DoConvertRGB: in.Channels == 3,
		DoResize: true, Size: size, Resample: slices.Index(resamplings(), in.Interpolation), DoCenterCrop: true, CropSize: square(in.Size),
		DoRescale: true, RescaleFactor: 1. / 255, DoNormalize: true, Mean: in.Mean, Std: in.Std,
	}
}
