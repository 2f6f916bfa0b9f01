// Package pack stores the decoded images of a split in one memory-mapped file, and keeps it up to date with the dataset. It must never
// import ops: packing works on machines that cannot train. Start reading at Pack, then Packs; header.go documents the format.
package pack

import (
	"bytes"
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
	"mp/internal/shell"
	"mp/ops/pixel"
)

// Encoding is how a pack keeps its images.
type Encoding uint32

const (
	// Pixels are read as they are, but take 3 bytes each.
	Pixels Encoding = iota
	// JPEGFiles are images of the pack's side, decoded whenever they are read. They take a tenth of the space.
	JPEGFiles
)

func (e Encoding) String() string {
	if e == JPEGFiles {
		return "jpeg"
	}
	return "raw"
}

// Decoder turns files of images into records, many images per call.
type Decoder interface {
	// Decode writes image i as side x side RGB, rows from the top, one after another to dst, which has room for exactly these. It
	// returns nil when all are good, else an error for each image (nil for the good ones), and keeps nothing of its arguments. It
	// may be called from several goroutines at once.
	Decode(files [][]byte, side int, dst []byte) []error
}

// Pack is an opened pack: the images of one split, memory-mapped and read-only. Opening verifies the header and the
// class names by their checksums, and the size of the file: a cost that does not depend on the number of images. Each
// record's checksum covers its pixels, label and name; Check verifies a record the first time it is asked for and remembers,
// Recheck finds damage after that, and Verify goes over everything, to the last bit of the file. All methods but Close
// may be called from any number of goroutines. The slices that methods return are windows into the mapping: never write to
// them, nor use them after Close.
type Pack struct {
	path     string
	file     *os.File
	raw      []byte // the whole file
	h        packHeader
	classes  []string
	checked  []atomic.Uint32       // a bit a record that was found good
	complete atomic.Bool           // see Checked
	damage   atomic.Pointer[error] // see Damage
	labels   func() []byte         // a copy from their first use, which later damage to the file cannot change
	headSum  [sha256.Size]byte
	made     made   // of which files, as far as that is known
	beside   func() // ends what goes on beside the use of the pack, and waits for it; nil: nothing does
}

// Open maps the pack at path. Errors are ErrData and say what to do.
func Open(path string) (*Pack, error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, data.Errorf("open pack %s: no such file; create it with `mp data pack %s`", path, shell.Path(filepath.Dir(path)))
	}
	if err != nil {
		return nil, data.Errorf("open pack: %w", err)
	}
	return OpenFile(f)
}

// OpenFile is Open of a file that is open, which it takes over. It need not have its name any more.
func OpenFile(f *os.File) (*Pack, error) {
	p, err := openPack(f.Name(), f)
	if err != nil {
		f.Close()
		return nil, err
	}
	return p, nil
}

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
	p.made = readMade(path, p.h.hash)
	return p, nil
}

// IsPack says whether a file begins as packs do.
func IsPack(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	begin := make([]byte, len(packMagic))
	_, err = io.ReadFull(f, begin)
	return err == nil && string(begin) == packMagic
}

// Path returns the path of a split's pack in a folder.
func Path(dir string, split data.Split) string { return PathOf(dir, split, data.ImageSize) }

// PathOf is the same for images of side x side pixels: train.pack, or beside it train-224.pack.
func PathOf(dir string, split data.Split, side int) string {
	if side == data.ImageSize {
		return filepath.Join(dir, string(split)+".pack")
	}
	return filepath.Join(dir, fmt.Sprintf("%s-%d.pack", split, side))
}

// parsePack reads header and class names of a pack held in raw.
func parsePack(path string, raw []byte) (*Pack, error) {
	p := &Pack{path: path, raw: raw}
	if err := p.h.parse(raw); err != nil {
		return nil, err
	}
	var err error
	if p.classes, err = parseClasses(p.section(p.h.classes), p.h.classCount); err != nil {
		return nil, err
	}
	p.headSum = sha256.Sum256(raw[:packPage])
	p.labels = sync.OnceValue(func() []byte { return bytes.Clone(p.section(p.h.labels)) })
	p.checked = make([]atomic.Uint32, (p.h.count+31)/32)
	return p, nil
}

// Close unmaps the pack. A second call does nothing.
func (p *Pack) Close() error {
	if p.raw == nil {
		return nil
	}
	if p.beside != nil {
		p.beside()
	}
	err := unix.Munmap(p.raw)
	p.raw = nil
	if p.file != nil {
		err = errors.Join(err, p.file.Close())
	}
	return err
}

// Path is the file.
func (p *Pack) Path() string { return p.path }

// File is the open file, for a process that is to open the very same one.
func (p *Pack) File() *os.File { return p.file }

// Split is the part of the data set that the pack holds.
func (p *Pack) Split() data.Split { return p.h.split }

// Len is the number of images.
func (p *Pack) Len() int { return int(p.h.count) }

// Size is the size of the file in bytes.
func (p *Pack) Size() int64 { return int64(p.h.fileSize) }

// Side is the width and height of the images in pixels.
func (p *Pack) Side() int { return int(p.h.side) }

// Encoding is how the pack keeps its images.
func (p *Pack) Encoding() Encoding { return p.h.encoding }

// Classes returns the name of each class. The caller must not change it.
func (p *Pack) Classes() []string { return p.classes }

// Hash identifies what the pack holds: split, class names, and the name, label and pixels of every image in order. Packs
// of equal hash train equally; compare it between workers.
func (p *Pack) Hash() [32]byte { return p.h.hash }

// HeadSum identifies the pack's file: those with the same have the same bytes.
func (p *Pack) HeadSum() [sha256.Size]byte { return p.headSum }

// Label returns the class of image i, -1 where it is unknown.
func (p *Pack) Label(i int) int {
	p.mustHold(i)
	return int(int32(binary.LittleEndian.Uint32(p.labels()[4*i:])))
}

// Name returns the name of image i in its list, such as val/00000001.jpg.
func (p *Pack) Name(i int) string {
	p.mustHold(i)
	name, err := p.name(i)
	if err != nil {
		return fmt.Sprintf("(damaged name of record %d)", i)
	}
	return string(name)
}

func (p *Pack) name(i int) ([]byte, error) {
	from, to := between(p.section(p.h.nameEnds), i)
	if from > to || to > p.h.names.size {
		return nil, fmt.Errorf("its name spans bytes %d to %d of %d bytes of names", from, to, p.h.names.size)
	}
	return p.section(p.h.names)[from:to], nil
}

// Record returns the pixels of image i: Side rows of Side RGB pixels. It does not verify them; see Check. Of a damaged JPEG file
// they are black.
func (p *Pack) Record(i int) []byte {
	p.mustHold(i)
	if p.h.encoding == Pixels {
		return p.stored(i)
	}
	pixels := make([]byte, data.ImageBytes(p.Side()))
	if err := p.Read([]int32{int32(i)}, pixels); err != nil {
		clear(pixels)
	}
	return pixels
}

// RecordAt is Record scaled to side x side pixels.
func (p *Pack) RecordAt(i, side int) ([]byte, error) {
	m, err := pixel.Fit(pixel.Image{Pix: p.Record(i), W: p.Side(), H: p.Side()}, side)
	if err != nil {
		return nil, fmt.Errorf("scale image %d: %w", i, err)
	}
	return m.Pix, nil
}

// Records returns the pixels of all images, N, H, W, C, page aligned; nil where the pack keeps JPEG files, which Read decodes.
func (p *Pack) Records() []byte {
	if p.h.encoding != Pixels {
		return nil
	}
	return p.section(p.h.records)
}

// Read writes the pixels of images ids to to, one after another. It does not verify them; see Check.
func (p *Pack) Read(ids []int32, to []byte) error {
	size := data.ImageBytes(p.Side())
	if p.h.encoding == Pixels {
		for i, id := range ids {
			copy(to[i*size:(i+1)*size], p.stored(int(id)))
		}
		return nil
	}
	files := make([][]byte, len(ids))
	for i, id := range ids {
		p.mustHold(int(id))
		files[i] = p.stored(int(id))
	}
	for i, err := range pixel.DecodeRecords(files, p.Side(), to[:len(ids)*size]) {
		if err != nil {
			return data.Errorf("pack %s: record %d (%s): %w; rebuild the pack with `mp data pack`", p.path, ids[i], p.Name(int(ids[i])), err)
		}
	}
	return nil
}

// stored returns what the pack keeps of image i: pixels, or a JPEG file, nil where its place is damaged.
func (p *Pack) stored(i int) []byte {
	all := p.section(p.h.records)
	if p.h.encoding == Pixels {
		size := data.ImageBytes(p.Side())
		return all[i*size : (i+1)*size : (i+1)*size]
	}
	from, to := between(p.section(p.h.fileEnds), i)
	if from > to || to > uint64(len(all)) {
		return nil
	}
	return all[from:to:to]
}

// between reads from ends, where everything ends that lies one after another, where i begins and ends.
func between(ends []byte, i int) (from, to uint64) {
	if i > 0 {
		from = binary.LittleEndian.Uint64(ends[8*i-8:])
	}
	return from, binary.LittleEndian.Uint64(ends[8*i:])
}

// recordSum is the CRC-32C of a record: label as int32, name, a zero byte, and what the pack keeps of the image.
func recordSum(label int32, name, stored []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli)
	var l [4]byte
	binary.LittleEndian.PutUint32(l[:], uint32(label))
	sum := crc32.Update(0, table, l[:])
	sum = crc32.Update(sum, table, name)
	sum = crc32.Update(sum, table, []byte{0})
	return crc32.Update(sum, table, stored)
}

// recordDigest is the part of a record in the hash of its pack.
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

func (p *Pack) mustHold(i int) {
	if i < 0 || i >= p.Len() {
		panic(fmt.Sprintf("data: record %d of a pack of %d", i, p.Len()))
	}
}

// section returns a window of the file.
func (p *Pack) section(s packSection) []byte { return p.raw[s.at : s.at+s.size : s.at+s.size] }
