package pack

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"mp/data"
	"mp/data/augment"
	"mp/data/input"
	"mp/data/layout"
	"mp/ops/pixel"
)

var evaluationPackName = regexp.MustCompile(`^(train|val|test)-\d+-[a-z]+-\d+(\.[-\w]+)*\.pack$`)

// Data is Root.Data where the records stand for the files.
func (p *Pack) Data() input.Data {
	return input.Data{Side: p.Side(), Uniform: true, MiniPlaces: p.Side() == data.ImageSize && p.Len() > 0 && layout.IsMiniPlacesName(p.Name(0))}
}

// Data describes a split by its files or, without them, by its pack. Nothing is packed.
func (s Packs) Data(split data.Split) (input.Data, error) {
	why := s.NoRoot
	if s.Root != nil {
		entries, err := s.Root.Entries(split)
		if why = err; err == nil {
			if d := s.Root.Data(entries); d.Side > 0 {
				if s.Conversion.Canonical().Fit != "" {
					d.Side = s.imageSide(entries, data.MaxSide)
				}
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
func (s Packs) OpenFor(ctx context.Context, split data.Split, in input.Spec) (*Pack, error) {
	window, err := augment.View{Input: in}.Window()
	if err != nil {
		return nil, err
	}
	s.Conversion = in.Conversion
	o := packOpening{Packs: s, split: split, window: window}
	o.window.Side = o.window.Resize
	if s.Root != nil {
		o.entries, err = s.Root.Entries(split)
	}
	if s.Root == nil || err != nil {
		for _, folder := range s.Folders {
			for _, o.aside = range []bool{true, false} {
				c := in.Canonical() // the images may have needed only a part of it
				for _, o.Conversion = range []input.Conversion{c, {Fit: c.Fit, Background: c.Background}, {Fit: c.Fit, PixelRange: c.PixelRange}, {Fit: c.Fit}} {
					if IsPack(o.path(folder)) {
						return Open(o.path(folder))
					}
				}
			}
		}
		return s.Open(ctx, split)
	}
	if d := s.Root.Data(o.entries); d.Uniform && d.Side >= data.MinSide && d.Side <= max(o.window.Resize, data.ImageSize) {
		o.window = pixel.Square(d.Side)
	}
	if err := o.convert(ctx); err != nil {
		return nil, err
	}
	if o.Store == StoreJPEG {
		o.Store = StoreAuto
	}
	o.aside = slices.ContainsFunc(s.Folders, func(folder string) bool {
		p, err := Open(o.path(folder))
		if err != nil {
			return false
		}
		defer p.Close()
		return p.Encoding() == JPEGFiles
	})
	return o.open(ctx)
}

// ListEvaluation lists the packs of OpenFor in a folder that List leaves out, since they cannot be trained on.
func ListEvaluation(folder string) (paths []string) {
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
		return converted(PathOf(folder, o.split, w.Side), o.Conversion)
	}
	how := map[pixel.Interpolation]string{pixel.Nearest: input.Nearest, pixel.Bilinear: input.Bilinear, pixel.Bicubic: input.Bicubic}[w.Interpolation]
	if w.Aspect == pixel.CropFloor {
		how += "floor"
	}
	return converted(filepath.Join(folder, fmt.Sprintf("%s-%d-%s-%d.pack", o.split, w.Resize, how, w.Crop)), o.Conversion)
}
