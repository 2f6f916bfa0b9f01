package pixel

import (
	"bytes"
	"encoding/binary"
	"errors"
	"image"
	"io"
	"slices"

	"golang.org/x/image/tiff"
)

// Tags of TIFF 6.0, and values of two of them.
const (
	tiffWidth         = 256
	tiffHeight        = 257
	tiffCompression   = 259
	tiffPhotometric   = 262
	tiffStrips        = 273
	tiffRowsPerStrip  = 278
	tiffStripBytes    = 279
	tiffPlanar        = 284
	tiffTileWidth     = 322
	tiffTileHeight    = 323
	tiffTiles         = 324
	tiffTileBytes     = 325
	tiffExtraSamples  = 338
	tiffJPEGTables    = 347
	tiffFax3          = 3
	tiffFax4          = 4
	tiffJPEG          = 7
	tiffBlackIsZero   = 1
	tiffRGB           = 2
	tiffInks          = 5
	tiffYCbCr         = 6
	tiffShort         = 3
	tiffLong          = 4
	tiffUndefined     = 7
	tiffUnassociated  = 2 // transparency that the colours do not know of
	tiffBytesPerEntry = 12
)

// decodeTIFF decodes the first page.
func (conversion Conversion) decodeTIFF(file []byte) (Image, error) {
	t := openTIFF(file)
	switch {
	case t.number(tiffCompression) == tiffJPEG:
		return t.decodeJPEGs()
	case t.number(tiffPhotometric) == tiffInks:
		return t.decodeInks()
	}
	m, err := conversion.decodeGo("TIFF", file, tiff.DecodeConfig, tiff.Decode)
	// Faxes are runs of zeros and ones. The package takes them for white and black also where the file says that zero is black.
	if c := t.number(tiffCompression); err == nil && (c == tiffFax3 || c == tiffFax4) && t.number(tiffPhotometric) == tiffBlackIsZero {
		for i, v := range m.Pix {
			m.Pix[i] = 255 - v
		}
	}
	return m, err
}

// decodeInks decodes a picture of cyan, magenta, yellow and black. The package knows no inks, but red, green, blue and transparency, and leaves
// these as they are where the file says that they do not belong together.
func (t tiffFile) decodeInks() (Image, error) {
	file := t.with(tiffPhotometric, tiffRGB).with(tiffExtraSamples, tiffUnassociated).file
	c, err := tiff.DecodeConfig(bytes.NewReader(file))
	if err != nil {
		return Image{}, damaged("TIFF", err)
	}
	if err := checkSize("TIFF", c.Width, c.Height); err != nil {
		return Image{}, err
	}
	m, err := tiff.Decode(bytes.NewReader(file))
	if err != nil {
		return Image{}, damaged("TIFF", err)
	}
	to := Image{W: c.Width, H: c.Height}
	switch m := m.(type) {
	case *image.NRGBA:
		to.Pix = fromInks(m.Pix, 1)
	case *image.NRGBA64:
		to.Pix = fromInks(m.Pix, 2)
	default:
		return Image{}, damaged("TIFF", errors.New("unsupported feature: CMYK with extra channels"))
	}
	return to, nil
}

// fromInks makes red, green and blue of four inks, each the first of so many bytes, by Pillow's formula, which is the JPEG decoder's too.
func fromInks(inks []byte, bytes int) []byte {
	to := make([]byte, 0, len(inks)/4*3/bytes)
	for ; len(inks) >= 4*bytes; inks = inks[4*bytes:] {
		white := 255 - int(inks[3*bytes])
		for c := range 3 {
			covered := int(inks[c*bytes])*white + 128
			to = append(to, byte(white-(covered+covered>>8)>>8))
		}
	}
	return to
}

// decodeJPEGs decodes a picture whose tiles or strips are JPEG files without their tables, as scanners and microscopes write them.
func (t tiffFile) decodeJPEGs() (Image, error) {
	w, h := t.number(tiffWidth), t.number(tiffHeight)
	if err := checkSize("TIFF", w, h); err != nil {
		return Image{}, err
	}
	tileW, tileH, places, sizes := w, t.number(tiffRowsPerStrip), t.numbers(tiffStrips), t.numbers(tiffStripBytes)
	if tileH < 1 || tileH > h {
		tileH = h
	}
	if tiles := t.numbers(tiffTiles); tiles != nil {
		tileW, tileH, places, sizes = t.number(tiffTileWidth), t.number(tiffTileHeight), tiles, t.numbers(tiffTileBytes)
	}
	if err := checkSize("TIFF", tileW, tileH); err != nil {
		return Image{}, err
	}
	across := (w + tileW - 1) / tileW
	kind := t.number(tiffPhotometric)
	if kind == tiffInks || t.number(tiffPlanar) > 1 {
		return Image{}, damaged("TIFF", errors.New("unsupported feature: CMYK or planar JPEG compression"))
	}
	if len(places) != across*((h+tileH-1)/tileH) || len(sizes) != len(places) {
		return Image{}, damaged("TIFF", errors.New("its strips or tiles do not cover the image"))
	}
	to := Image{Pix: make([]byte, 3*w*h), W: w, H: h}
	for i, at := range places {
		left, top := i%across*tileW, i/across*tileH
		if at > len(t.file) || sizes[i] > len(t.file)-at {
			return Image{}, damaged("TIFF", io.ErrUnexpectedEOF)
		}
		part := t.wholeJPEG(t.file[at:at+sizes[i]], kind)
		rows := min(tileH, h-top) // a last strip has no more
		if pw, ph, err := jpegSize(part); err != nil {
			return Image{}, err
		} else if pw != tileW || ph < rows || ph > tileH {
			return Image{}, damaged("TIFF", errors.New("a strip or tile has the wrong size"))
		}
		m, err := DecodeAny(part)
		if err != nil {
			return Image{}, err
		}
		columns := min(tileW, w-left)
		for y := range rows {
			copy(to.Pix[((top+y)*w+left)*3:][:columns*3], m.Pix[y*m.W*3:])
		}
	}
	return to, nil
}

// wholeJPEG puts a part's tables, which all have in common, where a JPEG file has them, behind a segment that says whether the colours are red,
// green and blue.
func (t tiffFile) wholeJPEG(part []byte, photometric int) []byte {
	transformed := byte(1)
	if photometric == tiffRGB {
		transformed = 0
	}
	b := append([]byte("\xff\xd8\xff\xee\x00\x0eAdobe\x00\x64\x00\x00\x00\x00"), transformed)
	if tables := t.bytes(tiffJPEGTables); len(tables) > 4 {
		b = append(b, tables[2:len(tables)-2]...)
	}
	return append(b, part[min(2, len(part)):]...)
}

// tiffFile is a TIFF file, or Exif data, with the entries of its first directory. Without a directory all its tags are missing.
type tiffFile struct {
	file    []byte
	order   binary.ByteOrder
	entries []byte
}

func openTIFF(file []byte) tiffFile {
	t := tiffFile{file: file, order: binary.LittleEndian}
	if len(file) < 8 {
		return t
	}
	switch string(file[:4]) {
	case "II*\x00":
	case "MM\x00*":
		t.order = binary.BigEndian
	default:
		return t
	}
	at := int64(t.order.Uint32(file[4:]))
	if at+2 > int64(len(file)) {
		return t
	}
	t.entries = file[at+2:]
	t.entries = t.entries[:min(int(t.order.Uint16(file[at:]))*tiffBytesPerEntry, len(t.entries)/tiffBytesPerEntry*tiffBytesPerEntry)]
	return t
}

// field returns an entry's type, number of values and, if they fit there, the values; else where they are.
func (t tiffFile) field(tag uint16) (kind uint16, count uint32, value []byte) {
	for e := range slices.Chunk(t.entries, tiffBytesPerEntry) {
		if t.order.Uint16(e) == tag {
			return t.order.Uint16(e[2:]), t.order.Uint32(e[4:]), e[8:]
		}
	}
	return 0, 0, nil
}

// numbers returns the whole numbers of a tag; nil where there are none.
func (t tiffFile) numbers(tag uint16) []int {
	kind, count, value := t.field(tag)
	size := map[uint16]int{tiffShort: 2, tiffLong: 4}[kind]
	if size == 0 {
		return nil
	}
	n := max(int(count), 1)
	if n*size > 4 {
		at := int64(t.order.Uint32(value))
		if at+int64(n)*int64(size) > int64(len(t.file)) {
			return nil
		}
		value = t.file[at:]
	}
	all := make([]int, n)
	for i := range all {
		if size == 2 {
			all[i] = int(t.order.Uint16(value[2*i:]))
		} else {
			all[i] = int(t.order.Uint32(value[4*i:]))
		}
	}
	return all
}

// number returns the first whole number of a tag, 0 where there is none.
func (t tiffFile) number(tag uint16) int {
	if all := t.numbers(tag); all != nil {
		return all[0]
	}
	return 0
}

// bytes returns what a tag holds that is no number.
func (t tiffFile) bytes(tag uint16) []byte {
	kind, count, value := t.field(tag)
	if kind != tiffUndefined || count <= 4 {
		return nil
	}
	at := int64(t.order.Uint32(value))
	if at+int64(count) > int64(len(t.file)) {
		return nil
	}
	return t.file[at : at+int64(count)]
}

// with returns a copy of the file with another number for a tag.
func (t tiffFile) with(tag, number uint16) tiffFile {
	entry := make([]byte, tiffBytesPerEntry)
	t.order.PutUint16(entry, tag)
	t.order.PutUint16(entry[2:], tiffShort)
	t.order.PutUint32(entry[4:], 1)
	t.order.PutUint16(entry[8:], number)
	file := slices.Clone(t.file)
	if len(file)%2 != 0 {
		file = append(file, 0)
	}
	at := len(file)
	t.order.PutUint32(file[4:], uint32(at))
	file = append(file, 0, 0)
	for e := range slices.Chunk(t.entries, tiffBytesPerEntry) {
		if is := t.order.Uint16(e); entry != nil && is >= tag { // entries are in the order of their tags
			file, entry = append(file, entry...), nil
			if is == tag {
				continue
			}
		}
		file = append(file, e...)
	}
	file = append(file, entry...)
	t.order.PutUint16(file[at:], uint16((len(file)-at-2)/tiffBytesPerEntry))
	return openTIFF(append(file, 0, 0, 0, 0)) // there is no other directory
}
