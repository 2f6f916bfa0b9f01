package layouts

import (
	"bytes"
	"image"
	"image/color"
	"image/jpeg"
	"image/png"
	"math/bits"
	"math/rand/v2"
	"strings"
	"sync"

	"golang.org/x/image/bmp"
	"golang.org/x/image/tiff"

	"mp/ops/pixel"
)

// imageKind tells a sample's image from the images that are derived from it.
type imageKind int

const (
	original imageKind = iota
	mask
	thumbnail
	unrelated // to any sample, such as a plot next to a README
)

func (k imageKind) String() string {
	return [...]string{"image", "mask", "thumbnail", "unrelated image"}[k]
}

// An image encodes its sample's ID and its kind as black and white blocks along its top, which
// survive JPEG compression and any container.
const blockSize = 2

func idBits() int    { return 10 + bits.Len(uint(*scale-1)) }
func codeBits() int  { return idBits() + 2 }
func imageSize() int { return codeBits() * blockSize }

// drawImage returns noise, or for a mask a white square on black, below the code.
func drawImage(id int, kind imageKind) *image.Gray {
	m := image.NewGray(image.Rect(0, 0, imageSize(), imageSize()))
	if kind == thumbnail {
		m = image.NewGray(image.Rect(0, 0, imageSize(), imageSize()/4))
	}
	r, code := rand.New(rand.NewPCG(uint64(id), uint64(kind))), id|int(kind)<<idBits()
	for i := range m.Pix {
		switch x, y := i%imageSize(), i/imageSize(); {
		case y < blockSize:
			m.Pix[i] = byte(255 * (code >> (x / blockSize) & 1))
		case kind != mask:
			m.Pix[i] = byte(r.IntN(64 + id%192))
		case min(x, y) > 4 && max(x, y) < 8+id%10:
			m.Pix[i] = 255
		}
	}
	return m
}

// identify decodes an image file and returns its code. ok is false for any other file.
func identify(file []byte) (id int, kind imageKind, ok bool) {
	code, found := codesByFile.Load(string(file))
	if !found {
		m, err := pixel.DecodeFile(file)
		if err != nil || m.W != imageSize() {
			return 0, 0, false
		}
		decoded := 0
		for i := range codeBits() {
			decoded |= int(m.Pix[3*i*blockSize]>>7) << i
		}
		code, _ = codesByFile.LoadOrStore(string(file), decoded)
	}
	return code.(int) & (1<<idBits() - 1), imageKind(code.(int) >> idBits()), true
}

// All datasets share a few hundred images, so encoding and decoding are cached.
var filesByKey, codesByFile sync.Map

// imageFile returns an image in the format of a file extension.
func imageFile(id int, kind imageKind, ext string) []byte {
	key := [3]any{id, kind, ext}
	if file, ok := filesByKey.Load(key); ok {
		return file.([]byte)
	}
	var m image.Image = drawImage(id, kind)
	if kind != mask { // photographs are RGB
		rgb := image.NewRGBA(m.Bounds())
		for i, v := range m.(*image.Gray).Pix {
			rgb.SetRGBA(i%imageSize(), i/imageSize(), color.RGBA{v, v, v, 255})
		}
		m = rgb
	}
	var b bytes.Buffer
	switch strings.ToLower(ext) {
	case ".png":
		must(png.Encode(&b, m))
	case ".bmp":
		must(bmp.Encode(&b, m))
	case ".tif":
		must(tiff.Encode(&b, m, nil))
	default:
		must(jpeg.Encode(&b, m, &jpeg.Options{Quality: 95}))
	}
	filesByKey.Store(key, b.Bytes())
	return b.Bytes()
}

// must panics on an error from writing to memory.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
