package pixel

import (
	"bytes"
	"slices"
)

// Conversion maps transparent and 16-bit pixels to 8-bit RGB. The zero value drops alpha and keeps the high byte.
type Conversion struct {
	Composite  bool // blend with Background by alpha
	Background [3]byte
	Low, High  int // the 16-bit values that become 0 and 255; High 0: keep the high byte

	seen *Content // of Survey
}

// Content is what a Conversion acts on in one or more images.
type Content struct {
	Transparent bool `json:"transparent"` // some pixel is not opaque
	Deep        bool `json:"deep"`        // there are 16-bit values,
	Low         int  `json:"low"`         // from this one
	High        int  `json:"high"`        // to this one
}

// Merge returns the content of the images of both.
func (c Content) Merge(o Content) Content {
	c.Transparent = c.Transparent || o.Transparent
	if c.Deep && o.Deep {
		c.Low, c.High = min(c.Low, o.Low), max(c.High, o.High)
	} else if o.Deep {
		c.Deep, c.Low, c.High = true, o.Low, o.High
	}
	return c
}

// Survey returns the content of an image file; nothing if it is corrupt. It decodes only files whose header allows alpha or 16 bits.
func Survey(file []byte) (c Content) {
	const pngDepth, pngColour, pngAlpha, tiffBits = 24, 25, 4, 258
	switch {
	case isJPEG(file):
	case isPNG(file) && len(file) > pngColour && file[pngDepth] <= 8 && file[pngColour]&pngAlpha == 0 && !bytes.Contains(file, []byte("tRNS")):
	case isWebP(file) && bytes.HasPrefix(file[12:], []byte("VP8 ")):
	case slices.Equal(openTIFF(file).numbers(tiffBits), []int{8, 8, 8}):
	default:
		if _, err := (Conversion{seen: &c}).Decode(file); err != nil {
			return Content{}
		}
	}
	return c
}

// narrow scales big-endian 16-bit colours into their high bytes. A pixel has each bytes, of which the seventh and eighth are alpha.
func (t Conversion) narrow(pix []byte, each int) {
	if t.High == 0 && t.seen == nil {
		return
	}
	low, high, span := 65535, 0, max(t.High-t.Low, 1)
	for ; len(pix) >= each; pix = pix[each:] {
		for c := 0; c < min(each, 6); c += 2 {
			v := int(pix[c])<<8 | int(pix[c+1])
			low, high = min(low, v), max(high, v)
			pix[c] = byte((255*min(max(v-t.Low, 0), span) + span/2) / span)
		}
	}
	if t.seen != nil {
		t.seen.Deep, t.seen.Low, t.seen.High = true, low, high
	}
}

// blend composites a pixel in place.
func (t Conversion) blend(rgb []byte, alpha byte) {
	if t.seen != nil {
		t.seen.Transparent = t.seen.Transparent || alpha < 255
	}
	for c := 0; c < 3 && t.Composite; c++ {
		rgb[c] = byte((int(rgb[c])*int(alpha) + int(t.Background[c])*int(255-alpha) + 127) / 255)
	}
}
