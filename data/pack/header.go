package pack

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"

	"mp/data"
	"mp/data/input"
)

// A pack is one file, little-endian:
//
//	header      one page, below; its last four bytes are the CRC-32C of the others
//	classes     names of the classes, each ended by a zero byte
//	labels      int32 for each image, -1 unknown
//	name ends   uint64 for each image: where its name ends in names (it begins where the one before ends)
//	names       one after another
//	sums        uint32 for each image: CRC-32C over label, name, a zero byte, record
//	file ends   version 2, only of JPEG files: uint64 for each image: where its file ends in records
//	records     page aligned; the pixels of each image, side x side x 3 bytes, or its JPEG file
//
// The header is: magic, version, side, channels, number of classes (uint32 each but magic), number of images (uint64), split
// (16 bytes), offset and size of the six sections of version 1 (uint64 each), size of the file (uint64), CRC-32C of classes
// (uint32), hash (32 bytes); of version 2 also the encoding (uint32), and offset and size of the file ends (uint64 each); zeros.
// From byte 1024 it has the conversion as JSON, unless that is the zero value; it is not part of the hash, and older readers ignore it.
// Bytes between sections are zero.
//
// Version 1 is what every mp reads: pixels of 128x128. It stays the format of these, so that their packs keep their hash.
const (
	packMagic    = "\x89mpPACK\n"
	packVersion  = 2 // the newest
	packChannels = 3
	packPage     = 4096
	conversionAt = 1024
	maxClasses   = 1 << 20
)

// packSection is where a part of a pack lies, in bytes from the start of the file.
type packSection struct{ at, size uint64 }

// packHeader is the first page of a pack.
type packHeader struct {
	side       uint32
	encoding   Encoding
	classCount uint32
	count      uint64
	split      data.Split
	classes, labels, nameEnds,
	names, sums, fileEnds, records packSection
	fileSize   uint64
	classesSum uint32
	hash       [sha256.Size]byte
	conversion input.Conversion
}

// version is the oldest that can say what h says.
func (h *packHeader) version() uint32 {
	if h.side == data.ImageSize && h.encoding == Pixels {
		return 1
	}
	return 2
}

// pixelBytes is the size of an image's pixels.
func (h *packHeader) pixelBytes() uint64 { return uint64(h.side) * uint64(h.side) * packChannels }

// layout places the sections of a pack of h.count images one after another. recordBytes is the size of all JPEG files; that of
// pixels follows from their number.
func (h *packHeader) layout(classBytes, nameBytes, recordBytes uint64) {
	at := uint64(packPage)
	place := func(size, align uint64) packSection {
		at = (at + align - 1) / align * align
		s := packSection{at, size}
		at += size
		return s
	}
	h.classes = place(classBytes, 8)
	h.labels = place(4*h.count, 8)
	h.nameEnds = place(8*h.count, 8)
	h.names = place(nameBytes, 8)
	h.sums = place(4*h.count, 8)
	if h.encoding == Pixels {
		h.fileEnds, recordBytes = packSection{}, h.pixelBytes()*h.count
	} else {
		h.fileEnds = place(8*h.count, 8)
	}
	h.records = place(recordBytes, packPage)
	h.fileSize = at
}

// sections are those that the pack has, in the order in which they lie.
func (h *packHeader) sections() []packSection {
	s := []packSection{h.classes, h.labels, h.nameEnds, h.names, h.sums, h.fileEnds, h.records}
	if h.encoding == Pixels {
		return append(s[:5], h.records)
	}
	return s
}

// encode returns the header as the first page of the file.
func (h *packHeader) encode() []byte {
	le := binary.LittleEndian
	b := make([]byte, 0, packPage)
	b = append(b, packMagic...)
	for _, v := range []uint32{h.version(), h.side, packChannels, h.classCount} {
		b = le.AppendUint32(b, v)
	}
	b = le.AppendUint64(b, h.count)
	var split [16]byte
	copy(split[:], h.split)
	b = append(b, split[:]...)
	for _, s := range []packSection{h.classes, h.labels, h.nameEnds, h.names, h.sums, h.records} {
		b = le.AppendUint64(le.AppendUint64(b, s.at), s.size)
	}
	b = le.AppendUint64(b, h.fileSize)
	b = le.AppendUint32(b, h.classesSum)
	b = append(b, h.hash[:]...)
	if h.version() > 1 {
		b = le.AppendUint32(b, uint32(h.encoding))
		b = le.AppendUint64(le.AppendUint64(b, h.fileEnds.at), h.fileEnds.size)
	}
	if h.conversion != (input.Conversion{}) {
		text, _ := json.Marshal(h.conversion)
		b = append(b[:conversionAt], text...)
	}
	b = append(b, make([]byte, packPage-4-len(b))...)
	return le.AppendUint32(b, packSum(b))
}

// parse reads and checks the header of the pack raw.
func (h *packHeader) parse(raw []byte) error {
	le := binary.LittleEndian
	if len(raw) < packPage || string(raw[:len(packMagic)]) != packMagic {
		return fmt.Errorf("this is not a pack; create one with `mp data pack DIR`")
	}
	b := raw[len(packMagic):packPage]
	u32 := func() uint32 { v := le.Uint32(b); b = b[4:]; return v }
	u64 := func() uint64 { v := le.Uint64(b); b = b[8:]; return v }
	// The version comes before the checksum: another version may keep its checksum elsewhere.
	version := u32()
	if version < 1 || version > packVersion {
		return fmt.Errorf("it has format version %d, and this program reads versions 1 to %d; rebuild it with `mp data pack DIR`", version, packVersion)
	}
	if got, want := packSum(raw[:packPage-4]), le.Uint32(raw[packPage-4:]); got != want {
		return fmt.Errorf("its header is damaged (checksum %08x, not %08x); rebuild it with `mp data pack DIR`", got, want)
	}
	h.side = u32()
	if channels := u32(); h.side < data.MinSide || h.side > data.MaxSide || channels != packChannels {
		return fmt.Errorf("it has %dx%d images with %d channels; packs store RGB images of %d to %d pixels", h.side, h.side, channels, data.MinSide, data.MaxSide)
	}
	h.classCount = u32()
	h.count = u64()
	h.split = data.Split(bytes.TrimRight(b[:16], "\x00"))
	b = b[16:]
	for _, s := range []*packSection{&h.classes, &h.labels, &h.nameEnds, &h.names, &h.sums, &h.records} {
		s.at, s.size = u64(), u64()
	}
	h.fileSize, h.classesSum = u64(), u32()
	copy(h.hash[:], b)
	b = b[len(h.hash):]
	if version > 1 {
		h.encoding = Encoding(u32())
		h.fileEnds = packSection{u64(), u64()}
	}
	if h.encoding > JPEGFiles || h.version() != version {
		return fmt.Errorf("it has format version %d, which does not support images of %dx%d in encoding %d; rebuild it with `mp data pack DIR`", version, h.side, h.side, h.encoding)
	}
	if text := bytes.TrimRight(raw[conversionAt:packPage-4], "\x00"); len(text) > 0 && (json.Unmarshal(text, &h.conversion) != nil || h.conversion.Validate() != nil) {
		return fmt.Errorf("its conversion is unknown to this version; rebuild it with `mp data pack DIR`")
	}
	return h.check(raw)
}

// check refuses a header that no writer of its version leaves, and a file that was cut.
func (h *packHeader) check(raw []byte) error {
	const again = "; rebuild it with `mp data pack DIR`"
	size := uint64(len(raw))
	if h.count > data.MaxImages || h.classCount > maxClasses || h.classes.size > size || h.names.size > size || h.records.size > size && h.encoding != Pixels {
		return fmt.Errorf("its header declares %d images, %d classes, %d bytes of names: too many for this file%s", h.count, h.classCount, h.names.size, again)
	}
	if h.fileSize != size {
		return fmt.Errorf("it has %d bytes instead of %d: it was truncated or overwritten%s", len(raw), h.fileSize, again)
	}
	want := *h
	want.layout(h.classes.size, h.names.size, h.records.size)
	if want != *h {
		return fmt.Errorf("its section offsets are invalid for version %d%s", h.version(), again)
	}
	if got := packSum(raw[h.classes.at : h.classes.at+h.classes.size]); got != h.classesSum {
		return fmt.Errorf("its class names are damaged (checksum %08x, not %08x)%s", got, h.classesSum, again)
	}
	return nil
}

// encodeClasses and parseClasses write and read the names of the classes.
func encodeClasses(classes []string) []byte {
	var b []byte
	for _, c := range classes {
		b = append(append(b, c...), 0)
	}
	return b
}

func parseClasses(b []byte, count uint32) ([]string, error) {
	if n := bytes.Count(b, []byte{0}); n != int(count) || len(b) > 0 && b[len(b)-1] != 0 {
		return nil, fmt.Errorf("it has %d classes instead of %d", n, count)
	}
	classes := make([]string, count)
	for i := range classes {
		end := bytes.IndexByte(b, 0)
		classes[i], b = string(b[:end]), b[end+1:]
	}
	return classes, nil
}

// packSum is the CRC-32C of b.
func packSum(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

// contentHash returns the hash of a pack with header h from the digests of its records in order: SHA-256 over a line that names
// the format, the split, the class names, and the digests.
func (h *packHeader) contentHash(classes []string, digests []byte) (hash [sha256.Size]byte) {
	s := sha256.New()
	encoding := ""
	if h.encoding != Pixels {
		encoding = " " + h.encoding.String()
	}
	fmt.Fprintf(s, "mp pack %d %dx%dx%d%s %s %d\n", h.version(), h.side, h.side, packChannels, encoding, h.split, len(classes))
	s.Write(encodeClasses(classes))
	s.Write(digests)
	s.Sum(hash[:0])
	return hash
}
