package layout

import (
	"image"
	"os"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/filetree"
	"mp/data/layout/inventory"
)

// Source locates an image, either in its own file or in a container. It is unrelated to source,
// which specifies a split.
type Source struct {
	Path string // the file, or the container's path followed by the image's name

	// nil for an image file
	in    *container.Dataset
	name  string
	store func(b []byte) ([]byte, error) // replaces the file, if it is set
	exact []float32                      // set by Load
}

// Source returns the source of an image that Entries names.
func (r *Root) Source(name string) Source {
	if other, ok := strings.CutPrefix(name, inventory.ValDataPrefix); ok && r.validation != nil {
		return r.validation.Source(other)
	}
	return Source{Path: r.Path(name), in: r.containers, name: name}
}

// Sources returns the sources of a split's images, or nil if the split cannot be listed.
func (r *Root) Sources(split data.Split) []Source {
	entries, _ := r.Entries(split)
	var sources []Source
	for _, e := range entries {
		sources = append(sources, r.Source(e.Name))
	}
	return sources
}

// File returns the path of the file that contains the image.
func (s Source) File() string {
	if s.in != nil {
		return s.in.File(s.name)
	}
	return s.Path
}

// OriginalName returns the file name that a container records for an image that it names by its
// row, or "".
func (s Source) OriginalName() string {
	if s.in == nil {
		return ""
	}
	return s.in.OriginalName(s.name)
}

// Append appends the encoded image to b. On an error it appends nothing. The error matches ErrData
// if it affects only this image.
func (s Source) Append(b []byte) ([]byte, error) {
	if s.store != nil {
		return s.store(b)
	}
	if s.in != nil {
		return s.in.Append(b, s.name)
	}
	return filetree.AppendImage(b, s.Path)
}

// Read returns the encoded image. If its file is missing, the error is that of os.Stat.
func (s Source) Read() ([]byte, error) {
	if _, err := os.Stat(s.File()); err != nil {
		return nil, err
	}
	return s.Append(nil)
}

// Load returns s with its content in memory, for several reads. After an error it returns s, which reports that when it is read.
func (s Source) Load() Source {
	exact, err := s.readExact()
	content := exact.File
	if err == nil && content == nil {
		content, err = s.Read()
	}
	if err == nil {
		s.store = func(b []byte) ([]byte, error) { return append(b, content...), nil }
		s.exact = exact.RGB
	}
	return s
}

// StreamPosition returns where the image is stored, if that is in a row group or a compressed file.
// Reading such an image decompresses its neighbours too.
func (s Source) StreamPosition() (partition string, index int, isStreamed bool) {
	if s.in == nil {
		return "", 0, false
	}
	return s.in.StreamPosition(s.name)
}

// IsStreamed reports whether the image has a StreamPosition.
func (s Source) IsStreamed() bool {
	_, _, isStreamed := s.StreamPosition()
	return isStreamed
}

// IsInContainer reports whether the image is inside a larger file, such as Parquet.
func (s Source) IsInContainer() bool { return s.in != nil }

// Floats describes the floating-point arrays that the image is from, and returns their image size. For other images,
// the description is zero.
func (s Source) Floats() (container.Floats, image.Point) {
	if s.in == nil {
		return container.Floats{}, image.Point{}
	}
	return s.in.Floats, s.in.Size
}

// ReadExact returns the image without rounding to 8 bits, or nil; see container.Exact.
func (s Source) ReadExact() ([]float32, error) {
	if s.store != nil {
		return s.exact, nil
	}
	exact, err := s.readExact()
	return exact.RGB, err
}

func (s Source) readExact() (container.Exact, error) {
	if floats, _ := s.Floats(); floats.Rounding == 0 {
		return container.Exact{}, nil
	}
	return s.in.ReadExact(s.name)
}

// FormatRoundingWarning returns a warning if packing rounds floating-point images, and otherwise "".
func (r *Root) FormatRoundingWarning() (warning string) {
	if r.containers != nil {
		warning = r.containers.Floats.FormatWarning("for training")
	}
	if warning == "" && r.validation != nil {
		return r.validation.FormatRoundingWarning()
	}
	return warning
}

func (s Source) isInArray() bool { return s.in != nil && s.in.Size != image.Point{} }

// PlanReads announces that sources will be read in this order; see container.Dataset.Plan.
func PlanReads(sources []Source, passes container.Passes) {
	for d, names := range groupByDataset(sources) {
		d.Plan(names, passes)
	}
}

// KeepImages announces that sources will be needed again; see container.Dataset.Keep.
func KeepImages(sources []Source) {
	for d, names := range groupByDataset(sources) {
		d.Keep(names)
	}
}

// groupByDataset returns the names of the images that are in containers.
func groupByDataset(sources []Source) map[*container.Dataset][]string {
	names := map[*container.Dataset][]string{}
	for _, s := range sources {
		if s.in != nil {
			names[s.in] = append(names[s.in], s.name)
		}
	}
	return names
}

// IsOpaque8Bit reports whether the images are known to be opaque, with 8 bits per channel.
func (r *Root) IsOpaque8Bit() bool {
	if l, ok := r.layout.(*computedLayout); ok {
		return l.opaque8Bit
	}
	if r.containers == nil || !r.containers.Opaque8Bit {
		return false
	}
	return r.validation == nil || r.validation.IsOpaque8Bit()
}
