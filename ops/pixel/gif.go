package pixel

import (
	"bytes"
	"encoding/binary"
	"image"
	"image/color"
	"image/gif"
	"io"
)

// decodeGIF decodes the first picture and paints it on the file's canvas.
func (t Conversion) decodeGIF(file []byte) (Image, error) {
	h, err := readGIFHead(file)
	if err != nil {
		return Image{}, err
	}
	if err := checkSize("GIF", h.canvas.X, h.canvas.Y); err != nil {
		return Image{}, err
	}
	m, err := gif.Decode(io.MultiReader(bytes.NewReader(h.head), bytes.NewReader(file[len(h.head):])))
	if err != nil {
		return Image{}, damaged("GIF", err)
	}
	first, ok := m.(*image.Paletted)
	if ok && h.transparent && int(h.behind) < len(first.Palette) {
		c := plainColour(first.Palette[h.behind])
		first.Palette[h.behind] = color.NRGBA{R: c[0], G: c[1], B: c[2]}
	}
	if !ok || first.Rect == image.Rect(0, 0, h.canvas.X, h.canvas.Y) {
		return t.toRGB(m), nil
	}
	canvas := image.NewPaletted(image.Rectangle{Max: h.canvas}, first.Palette)
	for i := range canvas.Pix {
		canvas.Pix[i] = h.behind
	}
	for y := first.Rect.Min.Y; y < first.Rect.Max.Y; y++ {
		copy(canvas.Pix[canvas.PixOffset(first.Rect.Min.X, y):], first.Pix[first.PixOffset(first.Rect.Min.X, y):][:first.Rect.Dx()])
	}
	return t.toRGB(canvas), nil
}

// gifHead is what stands before the first picture's pixels.
type gifHead struct {
	// head is a copy with two changes: no colour is transparent, since Go's decoder would forget its red, green and blue; and the canvas is
	// at least as large as the picture, as other programs take it.
	head   []byte
	canvas image.Point
	behind byte // the colour of the canvas around the picture

	transparent bool // behind is
}

func readGIFHead(file []byte) (gifHead, error) {
	const screen, extension, control, controls, picture = 13, 0x21, 0xF9, 4, 0x2C
	short := damaged("GIF", io.ErrUnexpectedEOF)
	if len(file) < screen {
		return gifHead{}, short
	}
	var h gifHead
	transparent := -1
	at := screen + gifTable(file[10])
	for at < len(file) && file[at] == extension {
		if at+8 <= len(file) && file[at+1] == control && file[at+2] == controls && file[at+3]&1 != 0 {
			transparent, h.behind, h.transparent = at+3, file[at+6], true
		}
		for at += 2; at < len(file) && file[at] != 0; at += 1 + int(file[at]) { // blocks, each with its length before it
		}
		at++
	}
	if at+10 > len(file) {
		return gifHead{}, short
	}
	h.head = bytes.Clone(file[:at])
	colours := gifTable(file[at+9])
	if file[at] != picture || colours == 0 {
		colours = gifTable(file[10])
	}
	if transparent >= 0 && 3*int(h.behind) < colours { // one beyond the table is only read as what it is said to be: transparent
		h.head[transparent] &^= 1
	}
	h.canvas = image.Pt(int(binary.LittleEndian.Uint16(file[6:])), int(binary.LittleEndian.Uint16(file[8:])))
	if file[at] == picture {
		corner := func(i int) int {
			return int(binary.LittleEndian.Uint16(file[at+1+i:])) + int(binary.LittleEndian.Uint16(file[at+5+i:]))
		}
		h.canvas.X, h.canvas.Y = min(max(h.canvas.X, corner(0)), 65535), min(max(h.canvas.Y, corner(2)), 65535)
		binary.LittleEndian.PutUint16(h.head[6:], uint16(h.canvas.X))
		binary.LittleEndian.PutUint16(h.head[8:], uint16(h.canvas.Y))
	}
	return h, nil
}

// gifTable is the length of the table of colours that these flags announce.
func gifTable(flags byte) int {
	if flags&0x80 == 0 {
		return 0
	}
	return 3 << (flags&7 + 1)
}
