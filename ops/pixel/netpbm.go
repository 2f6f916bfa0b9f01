package pixel

import (
	"bytes"
	"errors"
	"image"
	"io"
	"strconv"
)

func isNetpbm(file []byte) bool {
	return len(file) > 2 && file[0] == 'P' && bytes.IndexByte([]byte("23567"), file[1]) >= 0 && file[2] <= ' '
}

// netpbm is the header of a PGM, PPM or PAM file.
type netpbm struct {
	width, height, depth, maxValue int
	rest                           []byte
}

// word returns the next word of a header or of a plain file's values.
func (h *netpbm) word() []byte {
	for len(h.rest) > 0 && (h.rest[0] <= ' ' || h.rest[0] == '#') {
		if h.rest[0] == '#' {
			_, h.rest, _ = bytes.Cut(h.rest, []byte("\n"))
		} else {
			h.rest = h.rest[1:]
		}
	}
	n := 0
	for n < len(h.rest) && h.rest[n] > ' ' && h.rest[n] != '#' {
		n++
	}
	word := h.rest[:n]
	h.rest = h.rest[n:]
	return word
}

// number returns the next word as a number, or -1.
func (h *netpbm) number() int {
	n, err := strconv.Atoi(string(h.word()))
	if err != nil {
		return -1
	}
	return n
}

func readNetpbm(file []byte) (netpbm, error) {
	h := netpbm{rest: file[2:], depth: 1}
	if file[1] == '3' || file[1] == '6' {
		h.depth = 3
	}
	if file[1] != '7' {
		h.width, h.height, h.maxValue = h.number(), h.number(), h.number()
	}
	for more := file[1] == '7'; more; {
		switch string(h.word()) {
		case "WIDTH":
			h.width = h.number()
		case "HEIGHT":
			h.height = h.number()
		case "DEPTH":
			h.depth = h.number()
		case "MAXVAL":
			h.maxValue = h.number()
		case "ENDHDR", "":
			more = false
		}
	}
	if h.depth < 1 || h.depth > 4 || h.maxValue < 1 || h.maxValue > 65535 || len(h.rest) == 0 {
		return h, damaged("PPM", errors.New("invalid header"))
	}
	h.rest = h.rest[1:]
	return h, checkSize("PPM", h.width, h.height)
}

// decodeNetpbm scales values up to 255 by the file's maximum, as Pillow does. Larger ones are 16-bit values. The result may share
// the memory of file.
func (t Conversion) decodeNetpbm(file []byte) (Image, error) {
	h, err := readNetpbm(file)
	if err != nil {
		return Image{}, err
	}
	n, text, deep := h.width*h.height, file[1] < '5', h.maxValue > 255
	if size := n * h.depth; len(h.rest) < size || deep && !text && len(h.rest) < 2*size {
		return Image{}, damaged("PPM", io.ErrUnexpectedEOF)
	}
	if !text && h.maxValue == 255 && h.depth == 3 {
		return Image{Pix: h.rest[: 3*n : 3*n], W: h.width, H: h.height}, nil
	} else if !text && h.maxValue == 255 && h.depth == 1 {
		return fromGrey(h.rest, h.width, image.Pt(h.width, h.height), 1), nil
	}
	m := image.NewNRGBA64(image.Rect(0, 0, h.width, h.height))
	for i := range n {
		values := [4]int{3: h.maxValue}
		for c := range h.depth {
			switch at := i*h.depth + c; {
			case text:
				values[c] = h.number()
			case deep:
				values[c] = int(h.rest[2*at])<<8 | int(h.rest[2*at+1])
			default:
				values[c] = int(h.rest[at])
			}
			if values[c] < 0 || values[c] > h.maxValue {
				return Image{}, damaged("PPM", errors.New("a value is missing or out of range"))
			}
		}
		if h.depth == 2 {
			values[3] = values[1]
		}
		if h.depth < 3 {
			values[1], values[2] = values[0], values[0]
		}
		for c, v := range values {
			if !deep || c == 3 {
				v = (255*v + h.maxValue/2) / h.maxValue << 8
			}
			m.Pix[8*i+2*c], m.Pix[8*i+2*c+1] = byte(v>>8), byte(v)
		}
	}
	if deep {
		if t.High == 0 && h.maxValue < 65535 {
			t.High = h.maxValue
		}
		t.narrow(m.Pix, 8)
	}
	return t.closeUp(m.Pix, m.Stride, m.Rect.Size(), 8, 2), nil
}
