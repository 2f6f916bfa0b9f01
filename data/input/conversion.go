package input

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Values of the fields of Conversion.
const (
	Crop   = "crop"   // keep the centre square
	Pad    = "pad"    // extend the short side with black
	Squash = "squash" // scale the sides separately

	White = "white" // a Background
	None  = "none"  // a Background or PixelRange that disables the option
	Auto  = "auto"  // a PixelRange that will be measured from the dataset

	Exif   = "exif"   // an Orientation: rotate and mirror a photo as its Exif tag specifies
	Stored = "stored" // an Orientation: ignore that tag, as torchvision, timm and RobustBench do
)

// Orientations lists the values of Orientation.
func Orientations() []string { return []string{Exif, Stored} }

// Fits lists the values of Fit.
func Fits() []string { return []string{Crop, Pad, Squash} }

// Conversion specifies how an image file is converted to a square of 8-bit RGB pixels. The zero
// value matches versions without these options, so it also describes their checkpoints and packs.
type Conversion struct {
	Fit        string `json:"fit,omitempty"`         // how to make the image square: Crop, Pad or Squash; empty: Crop
	Background string `json:"background,omitempty"`  // behind transparent pixels: a name, #rrggbb or R,G,B; empty: alpha is dropped
	PixelRange string `json:"pixel_range,omitempty"` // LOW,HIGH: the 16-bit values that become 0 and 255; empty: the high byte is kept

	Orientation string `json:"orientation,omitempty"` // Exif or Stored; empty: Exif
}

// IgnoresExif reports whether photos keep their stored orientation.
func (c Conversion) IgnoresExif() bool { return c.Orientation == Stored }

// EffectiveOrientation returns Exif or Stored.
func (c Conversion) EffectiveOrientation() string { return cmp.Or(c.Orientation, Exif) }

// WithDefaults returns c with its empty fields taken from d.
func (c Conversion) WithDefaults(d Conversion) Conversion {
	return Conversion{
		Fit:         cmp.Or(c.Fit, d.Fit),
		Background:  cmp.Or(c.Background, d.Background),
		PixelRange:  cmp.Or(c.PixelRange, d.PixelRange),
		Orientation: cmp.Or(c.Orientation, d.Orientation),
	}
}

var hexColor = regexp.MustCompile(`^#?([0-9a-f]{2})([0-9a-f]{2})([0-9a-f]{2})$`)

// Color returns the background colour. ok is false if there is none.
func (c Conversion) Color() (rgb [3]byte, ok bool) {
	text := strings.ToLower(c.Background)
	if gray, named := map[string]byte{White: 255, "black": 0, "gray": 128, "grey": 128}[text]; named {
		return [3]byte{gray, gray, gray}, true
	}
	if m := hexColor.FindStringSubmatch(text); m != nil {
		text = "0x" + strings.Join(m[1:], ",0x")
	}
	values := parseUintList(text, 8)
	if len(values) != 3 {
		return rgb, false
	}
	return [3]byte{byte(values[0]), byte(values[1]), byte(values[2])}, true
}

// Range returns the pixel range, or zeros if there is none.
func (c Conversion) Range() (low, high int) {
	if values := parseUintList(c.PixelRange, 16); len(values) == 2 && values[0] < values[1] {
		return values[0], values[1]
	}
	return 0, 0
}

// parseUintList parses comma-separated decimal or hexadecimal numbers. It returns nil if any is
// invalid.
func parseUintList(text string, bits int) (values []int) {
	for field := range strings.SplitSeq(text, ",") {
		word, hex := strings.CutPrefix(strings.TrimSpace(field), "0x")
		v, err := strconv.ParseUint(word, map[bool]int{false: 10, true: 16}[hex], bits)
		if err != nil {
			return nil
		}
		values = append(values, int(v))
	}
	return values
}

// Canonical returns the canonical form of a valid conversion, in which defaults and an unresolved
// range are empty.
func (c Conversion) Canonical() (out Conversion) {
	if c.Fit != Crop {
		out.Fit = c.Fit
	}
	if rgb, ok := c.Color(); ok {
		out.Background = cmp.Or(map[[3]byte]string{{255, 255, 255}: White, {}: "black"}[rgb], fmt.Sprintf("#%x", rgb))
	}
	if low, high := c.Range(); high > 0 {
		out.PixelRange = fmt.Sprintf("%d,%d", low, high)
	}
	if c.IgnoresExif() {
		out.Orientation = Stored
	}
	return out
}

// Validate reports the first invalid field by the name of its flag.
func (c Conversion) Validate() error {
	switch valid := c.Canonical(); {
	case c.Fit != "" && !slices.Contains(Fits(), c.Fit):
		return fmt.Errorf("%w: --fit %q: choose %s", ErrSpec, c.Fit, strings.Join(Fits(), ", "))
	case valid.Background == "" && c.Background != "" && c.Background != None:
		return fmt.Errorf("%w: --background %q: choose white, black, gray, a color such as '#ff8000' or 255,128,0, or none",
			ErrSpec, c.Background)
	case valid.PixelRange == "" && !slices.Contains([]string{"", None, Auto}, c.PixelRange):
		return fmt.Errorf("%w: --pixel-range %q: choose auto, none, or two rising values from 0 to 65535, such as 0,4095",
			ErrSpec, c.PixelRange)
	case !slices.Contains(Orientations(), c.EffectiveOrientation()):
		return fmt.Errorf("%w: --orientation %q: choose %s or %s", ErrSpec, c.Orientation, Exif, Stored)
	}
	return nil
}

// Conflict describes the first difference between a pack's conversion and c, such as "--fit crop,
// not pad", or returns "". An empty field of c matches anything. So does an empty background or
// range in the pack, which means that its images need none.
func (c Conversion) Conflict(packed Conversion) string {
	want := c.Canonical()
	rangeIsExplicit := c.PixelRange != "" && c.PixelRange != Auto
	switch {
	case c.Fit != "" && want.Fit != packed.Fit:
		return fmt.Sprintf("--fit %s, not %s", cmp.Or(packed.Fit, Crop), c.Fit)
	case c.Background != "" && packed.Background != "" && want.Background != packed.Background:
		return fmt.Sprintf("--background %s, not %s", packed.Background, c.Background)
	case rangeIsExplicit && packed.PixelRange != "" && want.PixelRange != packed.PixelRange:
		return fmt.Sprintf("--pixel-range %s, not %s", packed.PixelRange, c.PixelRange)
	case c.Orientation != "" && c.Orientation != packed.EffectiveOrientation():
		return fmt.Sprintf("--orientation %s, not %s", packed.EffectiveOrientation(), c.Orientation)
	}
	return ""
}
