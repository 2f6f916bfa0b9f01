package container

import (
	"fmt"
	"math"
)

// maxHarmlessRounding is the error of an 8-bit value that was stored as a float16 from 0 to 1, in 8-bit levels.
const maxHarmlessRounding = 0.07

// Floats describes arrays of floating-point images that have values between the 256 levels which Append returns.
// The zero value stands for all other images.
type Floats struct {
	Rounding float64 // the largest change of a value in Append, in 8-bit levels
	Channels int
}

// FormatWarning describes the rounding, and is empty if that is negligible. when completes "are rounded to 8 bits".
func (f Floats) FormatWarning(when string) string {
	if f.Rounding <= maxHarmlessRounding {
		return ""
	}
	return fmt.Sprintf("the floating-point images are rounded to 8 bits %s, which changes pixels by up to %.2g/255 and can undo small perturbations",
		when, f.Rounding)
}

// measureRounding returns the distance of a value from the nearest 8-bit level, in levels. factor converts it to levels.
// The distance is 0 if both are the same float32 from 0 to 1.
func measureRounding(value, factor float64) float64 {
	level := math.Floor(value*factor + 0.5)
	if scaleToUnit(value, factor) == float32(level)/255 {
		return 0
	}
	return math.Abs(value*factor - level)
}

func scaleToUnit(value, factor float64) float32 { return float32(value / (255 / factor)) }

// decodeExact converts a row of a, which has one or three channels, to RGB values [H W 3] from 0 to 1.
func (a *array) decodeExact(row []byte, g geometry, factor float64) []float32 {
	area := g.width * g.height
	rgb := make([]float32, 0, 3*area)
	for p := range area {
		for c := range 3 {
			rgb = append(rgb, scaleToUnit(a.elementAt(row, g.locate(p, c%g.channels)), factor))
		}
	}
	return rgb
}

// locate returns the position in a row of a pixel's channel.
func (g geometry) locate(pixel, channel int) int {
	if g.planar {
		return channel*g.width*g.height + pixel
	}
	return pixel*g.channels + channel
}

// Exact is a floating-point image. It has both forms, because a Plan allows one read of each image.
type Exact struct {
	RGB  []float32 // [H W 3] from 0 to 1, without rounding
	File []byte    // the result of Append
}

// ReadExact returns an image. The result is zero if Floats is, or if the images have an alpha channel.
func (d *Dataset) ReadExact(name string) (Exact, error) {
	p, i, err := d.locate(name)
	if err != nil || p.readExact == nil {
		return Exact{}, err
	}
	exact, err := p.readExact(i)
	if err != nil {
		return Exact{}, fmt.Errorf("read %s: %w", p.file, err)
	}
	return exact, nil
}
