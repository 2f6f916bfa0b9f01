// Package pack stores the decoded images of a split in one memory-mapped file, and keeps it up to
// date with the dataset. It must not import ops, so that packing works on machines that cannot
// train. Start reading at Pack, then Packs; header.go documents the format.
//
// A pack is stale if its source files or options changed after it was built. It records only the
// conversion options (fit, background, pixel range) that affect its images, so opaque 8-bit images
// give the same pack for any background and pixel range.
//
// An evaluation pack holds images that are already resized for one model's input. Its name, such as
// val-256-bicubic-224.pack, has the split, the short side after resizing, the interpolation and the
// crop size. The conversion options may follow.
package pack

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/augment"
	"mp/data/layout/miniplaces"
	"mp/internal/host"
	"mp/internal/shell"
	"mp/ops/pixel"
)

// Encoding is the format of a pack's records.
type Encoding uint32

const (
	// Pixels stores uncompressed RGB, 3 bytes per pixel.
	Pixels Encoding = iota
	// JPEGFiles stores JPEGs of the pack's image size, which are decoded on every read. They take a
	// tenth of the space.
	JPEGFiles
	// WholeFiles stores image files of any shape, which are cropped on every read.
	WholeFiles
)

func (e Encoding) String() string {
	return [...]string{Pixels: StoreRaw, JPEGFiles: StoreJPEG, WholeFiles: StoreWhole}[e]
}

// Decoder decodes batches of image files into records.
type Decoder interface {
	// Decode writes the images contiguously to dst, which has exactly their size, as size x size
	// RGB pixels with the top row first. It returns nil if all succeed, and otherwise one error per
	// image (nil for the good ones). It must not retain its arguments and must be safe for
	// concurrent use.
	Decode(files [][]byte, size int, dst []byte) []error
}

// Pack is a read-only, memory-mapped file with the images of one split.
//
// Opening verifies the file size and the checksums of the header and class names, in time
// independent of the number of images. Each record has a checksum of its pixels, label and name.
// Check verifies a record once, Recheck detects later damage, and Verify covers every bit of
// the file.
//
// All methods except Close are safe for concurrent use. Returned slices point into the mapping: do
// not modify them or use them after Close.
type Pack struct {
	path string
	file *os.File
	raw  []byte // the mapped file
	// h is the parsed header. It locates the file's sections: labels, names, records, and the end
	// offsets of names (nameEnds) and of JPEG records (fileEnds).
	h                packHeader
	classes          []string
	checked          []atomic.Uint32       // bitmap of the records that passed a check
	allChecked       atomic.Bool           // CheckAll has succeeded once
	damage           atomic.Pointer[error] // the error of the first check that failed
	labels           func() []byte         // copied on first use, so that later damage cannot change them
	exceedsPageCache func() bool           // the file is larger than half of the memory
	headerHash       [sha256.Size]byte
	manifest         manifest              // zero if there is none
	restoredStamps   []fileStamp           // those of a delta, which has no manifest file
	background       *backgroundComparison // with the source files; may be nil

	folderNames func() miniplaces.FolderNames // computed on first use
}

// Open maps the pack at path, which it first restores if it is a delta. Errors about the file match ErrData and suggest a fix.
func Open(path string) (*Pack, error) {
	f, err := openForReading(path)
	if err != nil {
		return nil, err
	}
	if _, isDelta, _ := readDeltaHead(f); isDelta { // openDelta reports the error
		f.Close()
		return openDelta(path)
	}
	return OpenFile(f)
}

func openForReading(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // a pipe would block
	if errors.Is(err, fs.ErrNotExist) {
		return nil, data.Errorf("open pack %s: no such file; create it with `%s`", path, shell.Command("mp data pack {}", filepath.Dir(path)))
	}
	if err != nil {
		return nil, data.Errorf("open pack: %w", err)
	}
	return f, nil
}

// OpenFile is like Open for an open file, and takes ownership of it. The file may already be
// unlinked.
func OpenFile(f *os.File) (*Pack, error) {
	p, err := openPack(f.Name(), f)
	if err != nil {
		f.Close()
		return nil, err
	}
	return p, nil
}

// openPack maps f, parses its header and reads its manifest. It does not close f on an error.
func openPack(path string, f *os.File) (*Pack, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, data.Errorf("open pack: %w", err)
	}
	if !info.Mode().IsRegular() || info.Size() < packPage {
		return nil, data.Errorf("open pack %s: this is not a pack; create one with `mp data pack DIR`", path)
	}

	raw, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map pack %s: %w", path, err)
	}
	p, err := parsePack(path, raw)
	if err != nil {
		unix.Munmap(raw)
		return nil, data.Errorf("open pack %s: %w", path, err)
	}

	p.file = f
	p.manifest = readManifest(path, p.h.hash)
	if p.manifest.createdAt == 0 && IsReplaced(path) {
		p.manifest = readDeltaManifest(path, p.h.hash)
	}
	return p, nil
}

// IsPack reports whether a file starts with the magic number of a pack or a delta.
func IsPack(path string) bool {
	f, err := openForReading(path)
	if err != nil {
		return false
	}
	defer f.Close()
	magic := make([]byte, len(packMagic))
	_, err = io.ReadFull(f, magic)
	return err == nil && (string(magic) == packMagic || string(magic) == deltaMagic)
}

// Path returns the path of a split's pack in a folder.
func Path(dir string, split data.Split) string { return PathForSize(dir, split, data.ImageSize) }

// PathForSize is like Path for a given image size: train.pack at the default size, else train-224.pack.
func PathForSize(dir string, split data.Split, size int) string {
	if size == data.ImageSize {
		return filepath.Join(dir, string(split)+".pack")
	}
	return filepath.Join(dir, fmt.Sprintf("%s-%d.pack", split, size))
}

// parsePack decodes the header and class names of the pack in raw.
func parsePack(path string, raw []byte) (*Pack, error) {
	p := &Pack{path: path, raw: raw}
	if err := p.h.parse(raw); err != nil {
		return nil, err
	}
	var err error
	if p.classes, err = parseClasses(p.section(p.h.classes), p.h.classCount); err != nil {
		return nil, err
	}

	p.headerHash = sha256.Sum256(raw[:packPage])
	p.folderNames = sync.OnceValue(p.findFolderNames)
	p.labels = sync.OnceValue(p.readLabels)
	p.exceedsPageCache = sync.OnceValue(func() bool {
		ram, _ := host.Local.Memory()
		return p.h.fileSize > ram/2
	})
	p.checked = make([]atomic.Uint32, (p.h.count+31)/32)
	return p, nil
}

// readLabels copies the labels. It avoids the mapping, whose pages would also count as resident memory.
func (p *Pack) readLabels() []byte {
	labels := make([]byte, p.h.labels.size)
	if _, err := p.file.ReadAt(labels, int64(p.h.labels.offset)); err != nil {
		copy(labels, p.section(p.h.labels))
	}
	return labels
}

// Close unmaps the pack. It is idempotent.
func (p *Pack) Close() error {
	if p.raw == nil {
		return nil
	}
	p.background.stop()
	err := unix.Munmap(p.raw)
	p.raw = nil
	if p.file != nil {
		err = errors.Join(err, p.file.Close())
	}
	return err
}

// Path returns the path of the pack's file.
func (p *Pack) Path() string { return p.path }

// File returns the open file, so that it can be passed to another process.
func (p *Pack) File() *os.File { return p.file }

// Split returns the split that the pack holds.
func (p *Pack) Split() data.Split { return p.h.split }

// Len returns the number of images.
func (p *Pack) Len() int { return int(p.h.count) }

// Size returns the size of the file in bytes.
func (p *Pack) Size() int64 { return int64(p.h.fileSize) }

// ImageSize returns the width and height of the images in pixels. For whole images it is the size cap,
// at which Record and Read return their centre squares.
func (p *Pack) ImageSize() int { return int(p.h.imageSize) }

// Encoding returns the format of the records.
func (p *Pack) Encoding() Encoding { return p.h.encoding }

// Classes returns the name of each class. The caller must not change it.
func (p *Pack) Classes() []string { return p.classes }

// FolderNames returns the names that the folders of MiniPlaces give to the numeric classes of a training pack, or nil.
func (p *Pack) FolderNames() miniplaces.FolderNames { return p.folderNames() }

func (p *Pack) findFolderNames() miniplaces.FolderNames {
	return miniplaces.FindFolderNames(p.classes, p.Len(), func(i int) data.Entry {
		return data.Entry{Name: p.Name(i), Label: int32(p.Label(i))}
	})
}

// ClassNames returns Classes with the FolderNames.
func (p *Pack) ClassNames() []string { return p.FolderNames().ToNames(p.classes) }

// Hash identifies the pack's content: the split, the class names, and the name, label and pixels of
// every image in order. Packs with equal hashes give identical training, so workers compare it.
func (p *Pack) Hash() [32]byte { return p.h.hash }

// HeaderHash returns the SHA-256 of the header. Packs with equal headers are identical byte for byte.
func (p *Pack) HeaderHash() [sha256.Size]byte { return p.headerHash }

// Label returns the class of image i, or -1 if it is unknown.
func (p *Pack) Label(i int) int {
	p.mustBeInRange(i)
	return int(int32(binary.LittleEndian.Uint32(p.labels()[4*i:])))
}

// Name returns the name of image i in the dataset, such as val/00000001.jpg.
func (p *Pack) Name(i int) string {
	p.mustBeInRange(i)
	name, err := p.nameBytes(i)
	if err != nil {
		return fmt.Sprintf("(damaged name of record %d)", i)
	}
	return string(name)
}

func (p *Pack) nameBytes(i int) ([]byte, error) {
	from, to := byteRangeAt(p.section(p.h.nameEnds), i)
	if from > to || to > p.h.names.size {
		return nil, fmt.Errorf("its name spans bytes %d to %d of %d bytes of names", from, to, p.h.names.size)
	}
	return p.section(p.h.names)[from:to], nil
}

// Record returns the RGB pixels of image i in HWC order. It does not verify them; see Check. A
// damaged JPEG record is returned as black.
func (p *Pack) Record(i int) []byte {
	p.mustBeInRange(i)
	if p.h.encoding == Pixels {
		return p.storedBytes(i)
	}
	pixels := make([]byte, data.ImageBytes(p.ImageSize()))
	if err := p.Read([]int32{int32(i)}, pixels); err != nil {
		clear(pixels)
	}
	return pixels
}

// ResizedRecord returns the pixels of image i, resized to size x size.
func (p *Pack) ResizedRecord(i, size int) ([]byte, error) {
	m, err := pixel.Fit(pixel.Image{Pix: p.Record(i), W: p.ImageSize(), H: p.ImageSize()}, size)
	if err != nil {
		return nil, fmt.Errorf("scale image %d: %w", i, err)
	}
	return m.Pix, nil
}

// Thumbnail is ResizedRecord after Check. It returns nil for a damaged record.
func (p *Pack) Thumbnail(i, size int) []byte {
	if p.Check([]int32{int32(i)}) != nil {
		return nil
	}
	rgb, _ := p.ResizedRecord(i, size)
	return rgb
}

// Records returns the page-aligned pixels of all images in NHWC order. It returns nil unless the pack is
// raw; use Read.
func (p *Pack) Records() []byte {
	if p.h.encoding != Pixels {
		return nil
	}
	return p.section(p.h.records)
}

// Read writes the pixels of the images ids contiguously to dst. It does not verify them; see Check.
func (p *Pack) Read(ids []int32, dst []byte) error {
	size := data.ImageBytes(p.ImageSize())
	if p.h.encoding == Pixels {
		for i, id := range ids {
			copy(dst[i*size:(i+1)*size], p.storedBytes(int(id)))
		}
		return nil
	}

	files := make([][]byte, len(ids))
	for i, id := range ids {
		p.mustBeInRange(int(id))
		files[i] = p.storedBytes(int(id))
	}
	window := pixel.Square(p.ImageSize())
	window.Conversion.IgnoreExif = p.h.conversion.IgnoresExif() // A JPEG that is stored unchanged still has its tag.
	if p.HasWholeImages() {
		window = augment.WithConversion(window, p.h.conversion)
	}
	for i, err := range window.Decode(files, dst[:len(ids)*size]) {
		if err != nil {
			return data.Errorf("pack %s: record %d (%s): %w; rebuild the pack with `mp data pack`", p.path, ids[i], p.Name(int(ids[i])), err)
		}
	}
	return nil
}

// storedBytes returns record i as stored: pixels or an image file. It returns nil if the record's
// offsets are damaged.
func (p *Pack) storedBytes(i int) []byte {
	all := p.section(p.h.records)
	if p.h.encoding == Pixels {
		size := data.ImageBytes(p.ImageSize())
		return all[i*size : (i+1)*size : (i+1)*size]
	}
	from, to := byteRangeAt(p.section(p.h.fileEnds), i)
	if from > to || to > uint64(len(all)) {
		return nil
	}
	return all[from:to:to]
}

// byteRangeAt returns the byte range of item i, given a table of uint64 end offsets.
func byteRangeAt(ends []byte, i int) (from, to uint64) {
	if i > 0 {
		from = binary.LittleEndian.Uint64(ends[8*i-8:])
	}
	return from, binary.LittleEndian.Uint64(ends[8*i:])
}

// recordSum returns the CRC-32C of a record: the label as int32, the name, a zero byte and the
// stored bytes.
func recordSum(label int32, name, stored []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	var l [4]byte
	binary.LittleEndian.PutUint32(l[:], uint32(label))
	sum := crc32.Update(0, table, l[:])
	sum = crc32.Update(sum, table, name)
	sum = crc32.Update(sum, table, []byte{0})
	return crc32.Update(sum, table, stored)
}

// recordDigest returns a record's contribution to the pack's hash.
func recordDigest(label int32, name, stored []byte) (digest [sha256.Size]byte) {
	h := sha256.New()
	var l [8]byte
	binary.LittleEndian.PutUint32(l[:], uint32(label))
	binary.LittleEndian.PutUint32(l[4:], uint32(len(name)))
	h.Write(l[:])
	h.Write(name)
	h.Write(stored)
	h.Sum(digest[:0])
	return digest
}

func (p *Pack) mustBeInRange(i int) {
	if i < 0 || i >= p.Len() {
		panic(fmt.Sprintf("data: record %d of a pack of %d", i, p.Len()))
	}
}

// section returns the mapped bytes of s.
func (p *Pack) section(s packSection) []byte {
	return p.raw[s.offset : s.offset+s.size : s.offset+s.size]
}
