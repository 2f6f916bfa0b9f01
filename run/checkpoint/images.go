package checkpoint

import (
	"encoding/json"
	"slices"
	"strconv"

	"mp/data/input"
	"mp/internal/pickle"
)

// imagesKey is the .safetensors metadata key that holds Images as JSON. It is not in the
// checkpoint's manifest.json, because a new field there would break the checksum for version 1
// readers.
const imagesKey = "mp.images"

// Values of Images.Output.
const (
	OutputSigmoid    = "sigmoid"    // independent logits: a binary or multi-label classifier
	OutputFeatures   = "features"   // a placeholder head with one output follows the features
	OutputRegression = "regression" // values that are not logits
)

// Images describes a network's classes and the preprocessing of its validation images. A zero field
// means unknown.
type Images struct {
	Classes  []string `json:"classes,omitempty"`  // names, in the order of the network's outputs
	Output   string   `json:"output,omitempty"`   // what the outputs mean; empty: logits of a softmax, or unknown
	Size     int      `json:"side,omitempty"`     // height and width of the network's input, in pixels
	Channels int      `json:"channels,omitempty"` // 1 or 3
	// Mean and Std normalize each channel. They apply to pixel values in [0, 1].
	Mean []float64 `json:"mean,omitempty"`
	Std  []float64 `json:"std,omitempty"`
	// Scale, Interpolation and Precision are the job options of the same names: the length of the
	// shorter edge before the center crop (in pixels, or "none"), the resize filter, and the
	// floating-point format of the network.
	Scale         string `json:"scale,omitempty"`
	Interpolation string `json:"interpolation,omitempty"`
	Precision     string `json:"precision,omitempty"`
	Preprocessor  string `json:"preprocessor,omitempty"` // library whose preprocessing is matched; empty: torchvision
	// Conversion specifies how an image file becomes a square of 8-bit RGB pixels.
	input.Conversion
}

// Input returns the known parts of the input specification. A mean and standard deviation for pixel
// values in [0, 255] are rescaled to [0, 1].
func (m Images) Input() input.Spec {
	in := input.Spec{Channels: m.Channels, Interpolation: m.Interpolation, Preprocessor: m.Preprocessor, Conversion: m.Conversion}
	if m.Size >= input.MinSize && m.Size <= input.MaxSize {
		in.Size = m.Size
	}
	if scale, err := strconv.Atoi(m.Scale); err == nil && scale > in.Size {
		in.Resize = scale
	}

	n := len(m.Mean)
	validChannels := (n == 1 || n == 3) && len(m.Std) == n
	if validChannels && slices.Min(m.Std) > 0 {
		in.Mean = slices.Clone(m.Mean)
		in.Std = slices.Clone(m.Std)
		if slices.Max(m.Mean) > 1 || slices.Max(m.Std) > 16 {
			for i := range n {
				in.Mean[i] = m.Mean[i] / 255
				in.Std[i] = m.Std[i] / 255
			}
		}
	}
	return in
}

// WithInput returns a copy of m with the preprocessing of in. It is the inverse of Input.
func (m Images) WithInput(in input.Spec) Images {
	m.Size = in.Size
	m.Channels = in.Channels
	m.Mean = in.Mean
	m.Std = in.Std
	m.Scale = "none"
	m.Interpolation = in.Interpolation
	m.Conversion = in.Conversion
	m.Preprocessor = in.Preprocessor
	if in.Resize != 0 {
		m.Scale = strconv.Itoa(in.Resize)
	}
	return m
}

// describeModel returns the metadata of a model's .safetensors file.
func (m Meta) describeModel() (map[string]string, error) {
	metadata := map[string]string{"format": "pt"}
	text, err := json.Marshal(m.Images)
	if string(text) != "{}" {
		metadata[imagesKey] = string(text)
	}
	if m.Network != "" {
		metadata[networkKey] = m.Network
	}
	return metadata, err
}

// imagesFromMetadata reads what describeModel stores.
func imagesFromMetadata(metadata map[string]string) (m Images, err error) {
	text, ok := metadata[imagesKey]
	if !ok {
		return m, nil
	}
	if err := json.Unmarshal([]byte(text), &m); err != nil {
		return m, malformed("%s in the file's metadata is corrupt: %w", imagesKey, err)
	}
	return m, nil
}

// writePickle writes the known fields as entries of a PyTorch checkpoint's dictionary.
func (m Images) writePickle(p *pickler) {
	if len(m.Classes) > 0 {
		p.writeString("classes")
		p.writeRaw("](")
		for _, name := range m.Classes {
			p.writeString(name)
		}
		p.writeRaw("e")
	}

	if m.Size > 0 {
		p.writeString("image_size")
		p.writeInt(int64(m.Size))
	}
	if m.Channels > 0 {
		p.writeString("channels")
		p.writeInt(int64(m.Channels))
	}

	for _, v := range []struct {
		key    string
		values []float64
	}{{"mean", m.Mean}, {"std", m.Std}} {
		if len(v.values) > 0 {
			p.writeString(v.key)
			p.writeRaw("](")
			for _, x := range v.values {
				p.writeFloat(x)
			}
			p.writeRaw("e")
		}
	}

	for _, v := range [][2]string{{"scale", m.Scale}, {"interpolation", m.Interpolation}, {"precision", m.Precision},
		{"preprocessor", m.Preprocessor}, {"mp_output", m.Output},
		{"fit", m.Fit}, {"background", m.Background}, {"pixel_range", m.PixelRange}, {"mp_orientation", m.Orientation}} {
		if v[1] != "" {
			p.writeString(v[0])
			p.writeString(v[1])
		}
	}
}

// imagesFromDict is the inverse of writePickle. It also accepts class names as other programs store
// them: as class_names or as torchvision's class_to_idx. reader loads numbers that are stored as
// one-element tensors.
func imagesFromDict(root *pickle.Dict, reader *tensorReader) Images {
	var m Images
	for _, key := range []string{"classes", "class_names"} {
		if m.Classes == nil {
			m.Classes = sequenceOf[string](root.Get(key))
		}
	}
	if indices, ok := root.Get("class_to_idx").(*pickle.Dict); ok && m.Classes == nil {
		m.Classes = classNamesByIndex(indices)
	}

	m.Size = int(finiteOrZero(root.Get("image_size"), reader))
	if n := finiteOrZero(root.Get("channels"), reader); m.Size > 0 && (n == 1 || n == 3) {
		m.Channels = int(n)
	}
	m.Mean = sequenceOf[float64](root.Get("mean"))
	m.Std = sequenceOf[float64](root.Get("std"))

	m.Scale, _ = root.Get("scale").(string)
	m.Interpolation, _ = root.Get("interpolation").(string)
	m.Precision, _ = root.Get("precision").(string)
	m.Preprocessor, _ = root.Get("preprocessor").(string)
	m.Output, _ = root.Get("mp_output").(string)
	m.Fit, _ = root.Get("fit").(string)
	m.Background, _ = root.Get("background").(string)
	m.PixelRange, _ = root.Get("pixel_range").(string)
	m.Orientation, _ = root.Get("mp_orientation").(string)
	if m.Conversion.Validate() != nil { // another program uses these keys differently
		m.Conversion = input.Conversion{}
	}
	return m
}

// sequenceOf returns the elements of a list or tuple, or nil unless they all have type T.
func sequenceOf[T any](v any) []T {
	keys, items := itemsOf(v)
	if keys != nil {
		return nil
	}
	var out []T
	for _, item := range items {
		x, ok := item.(T)
		if !ok {
			return nil
		}
		out = append(out, x)
	}
	return out
}

// classNamesByIndex converts a map from class name to index into a list. It returns nil unless the
// indices are exactly 0, 1, 2 and so on.
func classNamesByIndex(indices *pickle.Dict) []string {
	out := make([]string, len(indices.Keys))
	for i, key := range indices.Keys {
		name, _ := key.(string)
		index, isInt := indices.Values[i].(int64)
		inRange := isInt && index >= 0 && index < int64(len(out))
		if name == "" || !inRange || out[index] != "" {
			return nil
		}
		out[index] = name
	}
	if slices.Contains(out, "") {
		return nil
	}
	return out
}
