package checkpoint

import (
	"encoding/json"
	"slices"
	"strconv"

	"mp/data/input"
	"mp/internal/pickle"
)

// imagesKey is where a .safetensors file of ours has its Images, as JSON. It is in the file's own metadata and not in the manifest,
// whose checksum covers the fields of version 1 alone: so every reader of that version opens what is written now.
const imagesKey = "mp.images"

// Images says which images a network is for, and how validation showed them to it. The zero value of a field means unknown.
type Images struct {
	Classes  []string `json:"classes,omitempty"`  // names, in the order of the network's outputs
	Side     int      `json:"side,omitempty"`     // in pixels, as the network saw them
	Channels int      `json:"channels,omitempty"` // 1 or 3
	// Mean and Std normalise each channel, of values from 0 to 1.
	Mean []float64 `json:"mean,omitempty"`
	Std  []float64 `json:"std,omitempty"`
	// Scale, Interpolation and Precision are the options of that name: the short side before the centre crop in pixels or none, how it
	// is resized, and the number format in the network.
	Scale         string `json:"scale,omitempty"`
	Interpolation string `json:"interpolation,omitempty"`
	Precision     string `json:"precision,omitempty"`
	Preprocessor  string `json:"preprocessor,omitempty"`
	input.Conversion
}

// Input is the input specification as far as the file has it. A mean and standard deviation of values up to 255 are scaled to 1.
func (m Images) Input() input.Spec {
	in := input.Spec{Channels: m.Channels, Interpolation: m.Interpolation, Preprocessor: m.Preprocessor, Conversion: m.Conversion}
	if m.Side >= input.MinSize && m.Side <= input.MaxSize {
		in.Size = m.Side
	}
	if scale, err := strconv.Atoi(m.Scale); err == nil && scale > in.Size {
		in.Resize = scale
	}
	if n := len(m.Mean); (n == 1 || n == 3) && len(m.Std) == n && slices.Min(m.Std) > 0 {
		in.Mean, in.Std = slices.Clone(m.Mean), slices.Clone(m.Std)
		if slices.Max(m.Mean) > 1 || slices.Max(m.Std) > 16 {
			for i := range n {
				in.Mean[i], in.Std[i] = m.Mean[i]/255, m.Std[i]/255
			}
		}
	}
	return in
}

// WithInput is Input's inverse.
func (m Images) WithInput(in input.Spec) Images {
	m.Side, m.Channels, m.Mean, m.Std, m.Scale, m.Interpolation = in.Size, in.Channels, in.Mean, in.Std, "none", in.Interpolation
	m.Conversion, m.Preprocessor = in.Conversion, in.Preprocessor
	if in.Resize != 0 {
		m.Scale = strconv.Itoa(in.Resize)
	}
	return m
}

// describe adds what is known to the metadata of a .safetensors file.
func (m Images) describe(metadata map[string]string) (map[string]string, error) {
	text, err := json.Marshal(m)
	if err == nil && string(text) != "{}" {
		metadata[imagesKey] = string(text)
	}
	return metadata, err
}

// imagesOf reads what describe wrote.
func imagesOf(metadata map[string]string) (m Images, err error) {
	text, ok := metadata[imagesKey]
	if !ok {
		return m, nil
	}
	if err := json.Unmarshal([]byte(text), &m); err != nil {
		return m, malformed("%s in the file's metadata is corrupt: %w", imagesKey, err)
	}
	return m, nil
}

// pickle writes what is known as entries of the dictionary that torch.load returns.
func (m Images) pickle(p *pickler) {
	if len(m.Classes) > 0 {
		p.text("classes")
		p.raw("](")
		for _, name := range m.Classes {
			p.text(name)
		}
		p.raw("e")
	}
	if m.Side > 0 {
		p.text("image_size")
		p.int(int64(m.Side))
	}
	if m.Channels > 0 {
		p.text("channels")
		p.int(int64(m.Channels))
	}
	for _, v := range []struct {
		key    string
		values []float64
	}{{"mean", m.Mean}, {"std", m.Std}} {
		if len(v.values) > 0 {
			p.text(v.key)
			p.raw("](")
			for _, x := range v.values {
				p.float(x)
			}
			p.raw("e")
		}
	}
	for _, v := range [][2]string{{"scale", m.Scale}, {"interpolation", m.Interpolation}, {"precision", m.Precision},
		{"preprocessor", m.Preprocessor}, {"fit", m.Fit}, {"background", m.Background}, {"pixel_range", m.PixelRange}} {
		if v[1] != "" {
			p.text(v[0])
			p.text(v[1])
		}
	}
}

// imagesIn reads what pickle wrote, and the names of classes as other programs store them: a list, or torchvision's class_to_idx.
func imagesIn(root *pickle.Dict, reader *tensorReader) Images {
	var m Images
	for _, key := range []string{"classes", "class_names"} {
		if m.Classes == nil {
			m.Classes = valuesOf[string](root.Get(key))
		}
	}
	if numbers, ok := root.Get("class_to_idx").(*pickle.Dict); ok && m.Classes == nil {
		m.Classes = inOrderOf(numbers)
	}
	m.Side = int(finite(root.Get("image_size"), reader))
	if n := finite(root.Get("channels"), reader); m.Side > 0 && (n == 1 || n == 3) {
		m.Channels = int(n)
	}
	m.Mean, m.Std = valuesOf[float64](root.Get("mean")), valuesOf[float64](root.Get("std"))
	m.Scale, _ = root.Get("scale").(string)
	m.Interpolation, _ = root.Get("interpolation").(string)
	m.Precision, _ = root.Get("precision").(string)
	m.Preprocessor, _ = root.Get("preprocessor").(string)
	m.Fit, _ = root.Get("fit").(string)
	m.Background, _ = root.Get("background").(string)
	m.PixelRange, _ = root.Get("pixel_range").(string)
	if m.Conversion.Validate() != nil { // another program's use of these keys
		m.Conversion = input.Conversion{}
	}
	return m
}

// valuesOf returns the elements of a list or tuple that holds nothing but values of one type; else nil.
func valuesOf[T any](v any) []T {
	var items []any
	switch v := v.(type) {
	case *pickle.List:
		items = v.Items
	case *pickle.Tuple:
		items = v.Items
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

// inOrderOf returns names by their numbers, which must be 0, 1, 2 and so on; else nil.
func inOrderOf(numbers *pickle.Dict) []string {
	out := make([]string, len(numbers.Keys))
	for i, key := range numbers.Keys {
		name, ok := key.(string)
		at, whole := numbers.Values[i].(int64)
		if !ok || !whole || name == "" || at < 0 || at >= int64(len(out)) || out[at] != "" {
			return nil
		}
		out[at] = name
	}
	if slices.Contains(out, "") {
		return nil
	}
	return out
}
