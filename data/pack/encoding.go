package pack

import (
	"bytes"
	"fmt"
	"image"
	"image/jpeg"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/internal/memory"
)

// storedQuality is that of JPEG files which packs keep of other pictures: their errors are below those of the augmentation.
const storedQuality = 95

// encoding is how a new pack in a folder keeps its images: as o.Store says, or as pixels where there is room for them on the disk and in
// memory. Of pixels that do not fit into memory, most are read from the disk in every epoch, each at another place. JPEG files take a tenth
// of the space, and are decoded ahead of the step.
func (o *packOpening) encoding(folder string) (Encoding, error) {
	switch o.Store {
	case StoreRaw:
		return Pixels, nil
	case StoreJPEG:
		return JPEGFiles, nil
	}
	if o.smallAndLossless() {
		return Pixels, nil
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(folder, &disk); err != nil {
		return 0, fmt.Errorf("query the free space of %s: %w", folder, err)
	}
	ram := o.Memory
	if ram == 0 {
		ram, _ = memory.Of("/")
	}
	free, need := disk.Bavail*uint64(disk.Bsize), uint64(len(o.entries))*uint64(data.ImageBytes(o.window.Side))
	what := fmt.Sprintf("%d images of %dx%d pixels take %.1f GB", len(o.entries), o.window.Side, o.window.Side, float64(need)/1e9)
	switch {
	case need > free:
		o.tell("%s, and %s has %.1f GB free: storing them as JPEG.", what, folder, float64(free)/1e9)
	case need > ram && ram > 0:
		o.tell("%s, and this machine has %.1f GB of memory: storing them as JPEG. --store raw stores uncompressed pixels.", what, float64(ram)/1e9)
	default:
		return Pixels, nil
	}
	return JPEGFiles, nil
}

// smallAndLossless reports whether JPEG would be the first loss of images in which every pixel counts.
func (o *packOpening) smallAndLossless() bool {
	if len(o.entries) == 0 || o.imageSide(o.entries, data.MaxSide) > data.ImageSize {
		return false
	}
	file, err := o.Root.Source(o.entries[0].Name).Append(nil)
	return err == nil && !bytes.HasPrefix(file, []byte("\xff\xd8"))
}

// encodeRecord returns side x side RGB pixels as a JPEG file. The encoder computes with integers: it gives the same bytes on every
// machine, and workers' packs the same hash.
func encodeRecord(pixels []byte, side int) ([]byte, error) {
	m := image.NewRGBA(image.Rect(0, 0, side, side))
	for i, j := 0, 0; i < len(pixels); i, j = i+3, j+4 {
		m.Pix[j], m.Pix[j+1], m.Pix[j+2], m.Pix[j+3] = pixels[i], pixels[i+1], pixels[i+2], 255
	}
	var b bytes.Buffer
	b.Grow(len(pixels) / 6)
	if err := jpeg.Encode(&b, m, &jpeg.Options{Quality: storedQuality}); err != nil {
		return nil, fmt.Errorf("encode image: %w", err)
	}
	return b.Bytes(), nil
}

// isJPEG says whether a file is a JPEG of side x side pixels that a pack may keep as it is: it decodes to the very pixels that
// were packed, and takes less than half their space.
func isJPEG(file []byte, side int) bool {
	if len(file) < 2 || file[0] != 0xff || file[1] != 0xd8 || len(file) > data.ImageBytes(side)/2 {
		return false
	}
	c, err := jpeg.DecodeConfig(bytes.NewReader(file))
	return err == nil && c.Width == side && c.Height == side
}

// imageSide returns the side of the records for images that are used at a side of wanted pixels: that, or where all images that it looks
// at are smaller, the longest of their short sides. More pixels than the images have would only take space.
func (s Packs) imageSide(entries []data.Entry, wanted int) int {
	largest := 0
	for size := range s.Root.Sizes(entries) {
		if s.Conversion.Canonical().Fit != "" { // the long side is kept
			largest = max(largest, size.X, size.Y)
		}
		if largest = max(largest, min(size.X, size.Y)); largest >= wanted {
			return min(wanted, data.MaxSide)
		}
	}
	if largest == 0 { // none can be read, which packing will say
		return min(wanted, data.MaxSide)
	}
	return max(largest, data.MinSide)
}
