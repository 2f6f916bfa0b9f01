package pack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"mp/data"
	"mp/data/imagenet"
	"mp/data/input"
	"mp/data/layout"
	"mp/internal/glob"
	"mp/internal/median"
	"mp/internal/plain"
	"mp/ops/pixel"
)

// minFullRange is the smallest range of 16-bit values that is not rescaled. Above it, rescaling
// would gain at most 0.2 bits over keeping the high byte.
const minFullRange = 65536 * 7 / 8

var conversionSuffix = regexp.MustCompile(`\.(whole|pad|squash|stored|white|black|[0-9a-f]{6}|\d+-\d+)\b`)

// errOtherConversion stops a writer of packWhileInspecting. As an ErrData, it discards the unfinished pack.
var errOtherConversion = data.Errorf("an image needs another conversion")

// ResolveConversion returns s.Conversion with the pixel range "auto" replaced by the measured range
// of the training images, or of the first split if there are none. The range becomes empty if the
// images need no rescaling. Without source images it stays "auto".
func (s Packs) ResolveConversion(ctx context.Context) (input.Conversion, error) {
	c := s.Conversion
	if c.PixelRange != input.Auto || s.Root == nil || len(s.Root.Splits()) == 0 {
		return c, nil
	}
	x := s.startInspection(s.Root.Splits()[0])
	err := x.finish(ctx)
	c.PixelRange = choosePixelRange(x.found.Content)
	return c, err
}

func choosePixelRange(found pixel.Content) string {
	if found.Has16Bit && found.High > found.Low && found.High-found.Low < minFullRange {
		return fmt.Sprintf("%d,%d", found.Low, found.High)
	}
	return ""
}

// reduceConversion returns the options of c that affect images with this content.
func reduceConversion(c input.Conversion, found pixel.Content) input.Conversion {
	if c.PixelRange == input.Auto {
		c.PixelRange = choosePixelRange(found)
	}
	if !found.Transparent {
		c.Background = ""
	}
	if !found.Has16Bit {
		c.PixelRange = ""
	}
	return c.Canonical()
}

// ChooseOrientation returns the default orientation of a split. ImageNet's is input.Stored, as in published results.
// Existing packs decide instead if there are no source images, and for ImageNet if prefersPacked is set.
func (s Packs) ChooseOrientation(split data.Split, prefersPacked bool) string {
	if s.Root == nil {
		return cmp.Or(s.findPackedOrientation(split), input.Exif)
	}
	if !imagenet.AreClasses(s.Root.Classes()) {
		return input.Exif
	}
	if prefersPacked {
		return cmp.Or(s.findPackedOrientation(split), input.Stored)
	}
	return input.Stored
}

// findPackedOrientation returns the orientation of a split's packs, or "" if there are none. It prefers input.Stored.
func (s Packs) findPackedOrientation(split data.Split) (orientation string) {
	for _, folder := range s.Folders {
		for _, path := range slices.Concat(List(folder, split), ListEvaluation(folder)) {
			p, err := Open(path)
			if err != nil {
				continue // Using the pack reports the error.
			}
			if p.Split() == split && orientation != input.Stored {
				orientation = p.Conversion().EffectiveOrientation()
			}
			p.Close()
		}
	}
	return orientation
}

// openFunc opens or builds the pack for opener.Conversion.
type openFunc func(context.Context) (*Pack, error)

// openConverted reduces o.Conversion to the options that affect the split's images, and calls open.
func (o *opener) openConverted(ctx context.Context, open openFunc) (p *Pack, err error) {
	if slices.Index(o.Root.Splits(), o.split) != 0 { // another split decides the pixel range
		if o.Conversion, err = o.ResolveConversion(ctx); err != nil {
			return nil, err
		}
	}
	x := &inspection{}
	if c := o.Conversion.Canonical(); c.Background != "" || c.PixelRange != "" || o.Conversion.PixelRange == input.Auto {
		x = o.startInspection(o.split)
	}

	if !x.isComplete() && x.images.Source(0).IsInContainer() && o.willReadAllImages() {
		o.logGeometry()
		return o.packWhileInspecting(ctx, x, open)
	}

	if err := x.finish(ctx); err != nil {
		return nil, err
	}
	o.Conversion = reduceConversion(o.Conversion, x.found.Content)
	o.logContent(x.found)
	o.logGeometry()
	return open(ctx)
}

// willReadAllImages reports whether no existing pack can be used, whatever the conversion.
func (o *opener) willReadAllImages() bool {
	hasPack := slices.ContainsFunc(o.Folders, func(folder string) bool {
		paths, _ := glob.In(folder, o.prefixIn(folder)+string(o.split)+"*.pack")
		return len(paths) > 0
	})
	return len(o.Recorded) == 0 && (o.Rebuild || !hasPack)
}

// packWhileInspecting saves the pass of an inspection. It packs with the conversion that the images so far
// need, and starts again if another image changes that.
func (o *opener) packWhileInspecting(ctx context.Context, x *inspection, open openFunc) (*Pack, error) {
	requested := o.Conversion
	o.inspect = func(i int, file []byte) error {
		if found, hasChanged := x.addFile(i, file); hasChanged && reduceConversion(requested, found) != o.Conversion {
			return errOtherConversion
		}
		return nil
	}
	if err := x.readImage(0); err != nil {
		return nil, err
	}

	for {
		if x.found.Has16Bit && requested.PixelRange == input.Auto { // any image may widen the range
			if err := x.finish(ctx); err != nil {
				return nil, err
			}
		}
		o.Conversion = reduceConversion(requested, x.found.Content)
		p, err := open(ctx)
		if errors.Is(err, errOtherConversion) {
			continue
		} else if err != nil {
			return nil, err
		}

		if err := x.finish(ctx); err != nil { // the images that another process has packed
			p.Close()
			return nil, err
		}
		if reduceConversion(requested, x.found.Content) != o.Conversion {
			p.Close()
			continue
		}

		if !o.Root.HasIndex() {
			x.writeCache()
		}
		o.logContent(x.found)
		return p, nil
	}
}

// logContent logs files with several frames, and how the conversion changes the training images.
func (o *opener) logContent(found splitContent) {
	if found.MultiFrame > 0 {
		o.logf("note: %s", layout.DescribeMultiFrame(fmt.Sprintf("%d of the %s files", found.MultiFrame, o.split), plain.Escape(found.Example)))
	}
	if o.split != data.Train {
		return
	}

	if color := o.Conversion.Background; color != "" {
		o.logf("note: transparent pixels are composited on %s; --background chooses another color", color)
	}
	if low, high := o.Conversion.Range(); high > 0 {
		o.logf("note: 16-bit values from %d to %d are scaled to 8 bits; --pixel-range chooses others", low, high)
	}
}

// logGeometry logs how the training images are oriented and cropped.
func (o *opener) logGeometry() {
	if o.split != data.Train {
		return
	}

	c := o.Conversion.Canonical()
	if c.IgnoresExif() {
		o.logf("note: photos keep their stored orientation, as in published results on ImageNet; --orientation exif rotates them")
	}
	var croppedPercent []float64
	for size := range o.Root.SplitSizes(o.split) {
		croppedPercent = append(croppedPercent, float64(100*max(size.X-size.Y, size.Y-size.X))/float64(max(size.X, size.Y, 1)))
	}
	if c.Fit == "" && len(croppedPercent) > 0 && median.Of(croppedPercent) > 100.0/3 {
		o.logf("note: cropping to a square discards %.0f%% of a typical image; --fit pad or --fit squash keeps all of it",
			median.Of(croppedPercent))
	}
}

// addConversionSuffix adds the non-default options of c to a pack's path, as in
// train-32.pad.white.0-4095.pack.
func addConversionSuffix(path string, c input.Conversion) string {
	words := strings.Fields(strings.NewReplacer("#", "", ",", "-").Replace(c.Fit + " " + c.Background + " " + c.PixelRange + " " + c.Orientation))
	return strings.TrimSuffix(path, "pack") + strings.Join(append(words, "pack"), ".")
}

// Conversion returns the conversion options that affected the pack's images.
func (p *Pack) Conversion() input.Conversion { return p.h.conversion }
