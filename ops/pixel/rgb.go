package pixel

import (
	"image"
	"image/color"
	"slices"
)

// toRGB applies the conversion. Where m has a pixel's bytes together, they are closed up in its own memory,
// which m must not use any more: a photograph need not be there twice.
func (t Conversion) toRGB(m image.Image) Image {
	size := m.Bounds().Size()
	switch m := m.(type) {
	case *image.NRGBA:
		return t.closeUp(m.Pix, m.Stride, size, 4, 1)
	case *image.NRGBA64:
		t.narrow(m.Pix, 8)
		return t.closeUp(m.Pix, m.Stride, size, 8, 2)
	case *image.RGBA:
		undoAlpha8(m.Pix)
		return t.closeUp(m.Pix, m.Stride, size, 4, 1)
	case *image.RGBA64:
		undoAlpha16(m.Pix)
		t.narrow(m.Pix, 8)
		return t.closeUp(m.Pix, m.Stride, size, 8, 2)
	case *image.Gray:
		return fromGrey(m.Pix, m.Stride, size, 1)
	case *image.Gray16:
		t.narrow(m.Pix, 2)
		return fromGrey(m.Pix, m.Stride, size, 2)
	case *image.Paletted:
		return t.fromPalette(m, size)
	}
	to := Image{Pix: make([]byte, 0, size.X*size.Y*3), W: size.X, H: size.Y}
	at := m.Bounds().Min
	for y := range size.Y {
		for x := range size.X {
			c := plainColour(m.At(at.X+x, at.Y+y))
			to.Pix = append(to.Pix, c[:3]...)
		}
	}
	return to
}

// plainColour is a colour that is not multiplied by its alpha, followed by that.
func plainColour(c color.Color) [4]byte {
	n := color.NRGBAModel.Convert(c).(color.NRGBA)
	return [4]byte{n.R, n.G, n.B, n.A}
}

// closeUp moves red, green and blue, each the first of so many bytes, to the front of pix. A pixel has each bytes.
func (t Conversion) closeUp(pix []byte, stride int, size image.Point, each, channel int) Image {
	to := 0
	for y := range size.Y {
		row := pix[y*stride : y*stride+size.X*each]
		for ; len(row) > 0; row = row[each:] {
			alpha := row[3*channel]
			pix[to], pix[to+1], pix[to+2] = row[0], row[channel], row[2*channel]
			if alpha < 255 {
				t.blend(pix[to:], alpha)
			}
			to += 3
		}
	}
	return Image{Pix: pix[:to:to], W: size.X, H: size.Y}
}

func fromGrey(pix []byte, stride int, size image.Point, each int) Image {
	to := Image{Pix: make([]byte, size.X*size.Y*3), W: size.X, H: size.Y}
	at := 0
	for y := range size.Y {
		for x := range size.X {
			v := pix[y*stride+x*each]
			to.Pix[at], to.Pix[at+1], to.Pix[at+2] = v, v, v
			at += 3
		}
	}
	return to
}

func (t Conversion) fromPalette(m *image.Paletted, size image.Point) Image {
	colours := slices.Repeat([][4]byte{{3: 255}}, 256) // black where the palette ends
	for i, c := range m.Palette[:min(len(m.Palette), len(colours))] {
		colours[i] = plainColour(c)
	}
	to := Image{Pix: make([]byte, size.X*size.Y*3), W: size.X, H: size.Y}
	at := 0
	for y := range size.Y {
		for _, i := range m.Pix[y*m.Stride : y*m.Stride+size.X] {
			copy(to.Pix[at:at+3], colours[i][:])
			if alpha := colours[i][3]; alpha < 255 {
				t.blend(to.Pix[at:], alpha)
			}
			at += 3
		}
	}
	return to
}

// undoAlpha8 divides colours by their transparency, with which image.RGBA has them multiplied.
func undoAlpha8(pix []byte) {
	for ; len(pix) >= 4; pix = pix[4:] {
		if a := int(pix[3]); a != 255 && a != 0 {
			for c := range 3 {
				pix[c] = byte(min(255, int(pix[c])*255/a))
			}
		}
	}
}

// undoAlpha16 is undoAlpha8 for two bytes a channel, the higher first.
func undoAlpha16(pix []byte) {
	for ; len(pix) >= 8; pix = pix[8:] {
		if a := int(pix[6])<<8 | int(pix[7]); a != 65535 && a != 0 {
			for c := 0; c < 6; c += 2 {
				v := min(65535, (int(pix[c])<<8|int(pix[c+1]))*65535/a)
				pix[c], pix[c+1] = byte(v>>8), byte(v)
			}
		}
	}
}
