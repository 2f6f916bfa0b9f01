package data

import (
	"context"
	"fmt"
	"image"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"mp/data/input"
	"mp/ops/pixel"
)

// miniPlacesName matches the names in the lists of MiniPlaces.
var miniPlacesName = regexp.MustCompile(`^(train/.+|val|test)/\d{8}\.jpg$`)

var evaluationPackName = regexp.MustCompile(`^(train|val|test)-\d+-[a-z]+-\d+\.pack$`)

// Data describes images for the defaults of an input specification, by a sample of their files.
func (r *Root) Data(entries []Entry) input.Data {
	d := describeSample(r.sizes(entries))
	d.MiniPlaces = d.Uniform && d.Side == ImageSize && miniPlacesName.MatchString(entries[0].Name)
	return d
}

// DescribeFiles is Root.Data for files that belong to no data set.
func DescribeFiles(paths []string) input.Data {
	return describeSample(sampleSizes(len(paths), func(i int) string { return paths[i] }))
}

func describeSample(sizes iter.Seq[image.Point]) input.Data {
	var d input.Data
	var first image.Point
	for size := range sizes {
		if d.Side == 0 {
			first, d.Uniform = size, size.X == size.Y
		}
		d.Side, d.Uniform = max(d.Side, min(size.X, size.Y)), d.Uniform && size == first
	}
	return d
}

// Data is Root.Data where the records stand for the files.
func (p *Pack) Data() input.Data {
	return input.Data{Side: p.Side(), Uniform: true, MiniPlaces: p.Side() == ImageSize && p.Len() > 0 && miniPlacesName.MatchString(p.Name(0))}
}

// Data describes a split by its files or, without them, by its pack. Nothing is packed.
func (s Packs) Data(split Split) (input.Data, error) {
	why := s.NoRoot
	if s.Root != nil {
		entries, err := s.Root.Entries(split)
		if why = err; err == nil {
			if d := s.Root.Data(entries); d.Side > 0 {
				return d, nil
			}
		}
	}
	p, err := s.openAlone(split, why)
	if err != nil {
		if why == nil { // no sampled file is readable, which packing reports
			err = nil
		}
		return input.Data{}, err
	}
	defer p.Close()
	return p.Data(), nil
}

// OpenFor opens a pack for evaluation: the View of its records is the View of the files. It holds the original pixels of small uniform
// images, and otherwise the images resized as the view resizes them, without compression where there is room. Without files it
// opens such a pack if there is one, else that of Open.
func (s Packs) OpenFor(ctx context.Context, split Split, in input.Spec) (*Pack, error) {
	recipe, err := View{Input: in}.Recipe()
	if err != nil {
		return nil, err
	}
	o := packOpening{Packs: s, split: split, window: recipe.val.window(in.Size)}
	o.window.Side = o.window.Resize
	if s.Root != nil {
		o.entries, err = s.Root.Entries(split)
	}
	if s.Root == nil || err != nil {
		for _, folder := range s.Folders {
			for _, o.aside = range []bool{true, false} {
				if IsPack(o.path(folder)) {
					return OpenPack(o.path(folder))
				}
			}
		}
		return s.Open(ctx, split)
	}
	if d := s.Root.Data(o.entries); d.Uniform && d.Side >= MinSide && d.Side <= max(o.window.Resize, ImageSize) {
		o.window = pixel.Square(d.Side)
	}
	if o.Store == StoreJPEG {
		o.Store = StoreAuto
	}
	o.aside = slices.ContainsFunc(s.Folders, func(folder string) bool {
		p, err := OpenPack(o.path(folder))
		if err != nil {
			return false
		}
		defer p.Close()
		return p.Encoding() == JPEGFiles
	})
	return o.open(ctx)
}

// EvaluationPacksIn lists the packs of OpenFor in a folder that PacksIn leaves out, since they cannot be trained on.
func EvaluationPacksIn(folder string) (paths []string) {
	names, _ := os.ReadDir(folder)
	for _, n := range names {
		if evaluationPackName.MatchString(n.Name()) {
			paths = append(paths, filepath.Join(folder, n.Name()))
		}
	}
	return paths
}

// path is where the pack is stored in a folder: val-224.pack, or with another transform than the usual one val-256-bicubic-224.pack.
func (o *packOpening) path(folder string) string {
	w := o.window
	if w == pixel.Square(w.Side) && !o.aside {
		return PackPathOf(folder, o.split, w.Side)
	}
	how := map[pixel.Interpolation]string{pixel.Nearest: input.Nearest, pixel.Bilinear: input.Bilinear, pixel.Bicubic: input.Bicubic}[w.Interpolation]
	return filepath.Join(folder, fmt.Sprintf("%s-%d-%s-%d.pack", o.split, w.Resize, how, w.Crop))
}
