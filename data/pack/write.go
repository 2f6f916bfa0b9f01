package pack

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/input"
	"mp/data/layout"
	"mp/internal/atomicfile"
	"mp/internal/fraction"
	"mp/internal/fspath"
	"mp/ops/pixel"
)

// Config configures Write.
type Config struct {
	Root      *layout.Root
	Split     data.Split
	Path      string // output file; its folder must exist
	ImageSize int    // stored image size in pixels; 0: 128
	Encoding  Encoding
	SkipBad   fraction.Allowance // number of unusable images that may be skipped
	Decoder   Decoder            // nil: the default decoder
	Workers   int                // goroutines that read and decode; 0 means one per CPU
	// Progress is called by one goroutine at a time as images are done; it may be nil.
	Progress func(done, total int)

	conversion input.Conversion                 // the fit, background and pixel range that Decoder applies
	old        *Pack                            // earlier pack whose unchanged records are reused; may be nil
	log        func(format string, args ...any) // may be nil
}

// Write decodes every image of a split into a pack. The write is atomic and durable. After an
// interruption, the next Write keeps the finished segments.
//
// Unusable files are skipped up to the limit c.SkipBad. Beyond it, Write still tries all files,
// then returns an ErrData that counts the bad ones and names the first 20. Space for raw pixels is
// preallocated, so a full disk is detected before decoding; that error is not ErrData.
func Write(ctx context.Context, c Config) error {
	entries, err := c.Root.Entries(c.Split)
	if err != nil {
		return err
	}
	f, err := atomicfile.OpenPart(c.Path)
	if errors.Is(err, atomicfile.ErrUnwritable) {
		return data.Errorf("%w", err)
	}
	if err != nil {
		return err
	}
	return writePack(ctx, c, entries, f)
}

// writePack writes a pack to the temporary file f, which comes from atomicfile.OpenPart, renames it
// to c.Path and writes its manifest. If writing the pack fails, it removes f, unless that can be resumed.
func writePack(ctx context.Context, c Config, entries []data.Entry, f *os.File) error {
	w := packWriter{c: c, classes: c.Root.Classes(), entries: entries, f: f, journal: journal{path: c.Path + journalSuffix}}
	if err := w.write(ctx); err != nil {
		isDiskFull := errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)
		if fspath.Exists(w.journal.path) && !isDiskFull && !errors.Is(err, data.ErrData) {
			atomicfile.CloseLocked(f)
		} else {
			discardPart(f, c.Path)
		}
		if errors.Is(err, data.ErrData) || ctx.Err() != nil {
			return err
		}
		return fmt.Errorf("write pack %s: %w", c.Path, err)
	}
	if err := atomicfile.CommitPart(f, c.Path); err != nil {
		return err
	}
	os.Remove(w.journal.path)
	return writeManifest(c.Path, w.manifest())
}

// discardPart removes f, the temporary file of the pack at path, and its journal.
func discardPart(f *os.File, path string) {
	os.Remove(path + journalSuffix)
	atomicfile.DiscardPart(f)
}

// packWriter writes a pack's file. Images are decoded in parallel but written in order, so that
// skipped images leave no gaps.
type packWriter struct {
	c       Config
	classes []string
	entries []data.Entry
	f       *os.File
	journal journal

	h          packHeader
	startTime  time.Time
	sums       []byte        // per entry: CRC-32C of the record
	digests    []byte        // per entry: see recordDigest
	ends       []uint64      // per entry: end offset in the records; a skipped entry has length 0
	files      []fileStamp   // per entry: stamp of the source file
	old        *previousPack // may be nil
	bad        badFiles
	maxSkipped int

	mu             sync.Mutex
	advanced       chan struct{} // closed and replaced when next changes
	next           int           // first entry of the next batch to write
	written        uint64        // bytes of records
	skipped        []Skipped     // the first maxSkipped bad files, in order
	skippedIndices []int         // their indices in entries
}

// start lays out the file for all entries.
func (w *packWriter) start() error {
	n, classes := len(w.entries), encodeClasses(w.classes)
	imageSize := w.c.ImageSize
	if imageSize == 0 {
		imageSize = data.ImageSize
	}
	if imageSize < data.MinImageSize || imageSize > data.MaxImageSize {
		return data.Errorf("invalid stored image size %d: choose %d to %d", imageSize, data.MinImageSize, data.MaxImageSize)
	}
	w.startTime = time.Now()
	w.h = packHeader{
		imageSize: uint32(imageSize), encoding: w.c.Encoding, count: uint64(n), split: w.c.Split,
		classCount: uint32(len(w.classes)), classesSum: crc32c(classes), conversion: w.c.conversion,
	}
	w.h.layOutSections(uint64(len(classes)), uint64(totalNameBytes(w.entries)), 0)
	w.sums, w.digests, w.ends, w.files = make([]byte, 4*n), make([]byte, sha256.Size*n), make([]uint64, n), make([]fileStamp, n)
	w.advanced = make(chan struct{})
	w.maxSkipped = w.c.SkipBad.Limit(n)
	if w.c.old != nil {
		w.old = newPreviousPack(w.c.old, &w.h)
	}
	return nil
}

// write decodes all entries and writes the complete pack to w.f.
func (w *packWriter) write(ctx context.Context) error {
	if err := w.start(); err != nil {
		return err
	}
	d := decodeTask{
		root: w.c.Root, entries: w.entries, decoder: w.c.Decoder, imageSize: int(w.h.imageSize), workers: w.c.Workers, progress: w.reportProgress,
		canReuse: w.canReuse, keepJPEGs: w.c.Encoding == JPEGFiles,
	}
	if w.c.Encoding == WholeFiles {
		d.makeRecord = w.h.makeWholeRecord
	}
	if d.decoder == nil {
		d.decoder = defaultDecoder{}
	}
	if err := w.resume(ctx, &d); err != nil {
		return err
	}
	if err := preallocate(w.f, int64(w.h.fileSize)); err != nil {
		return err
	}
	d.first = w.next
	if err := d.run(ctx, w.writeBatch); err != nil {
		return err
	}
	if w.bad.count > w.maxSkipped {
		return w.bad.limitError(w.c.Root, w.c.Split, len(w.entries))
	}
	return w.finish()
}

// reportProgress reports to the callback and to processes that are waiting for this pack.
func (w *packWriter) reportProgress(done, total int) {
	_ = writerProgress{uint64(done), uint64(total)}.write(w.f) // best effort
	if w.c.Progress != nil {
		w.c.Progress(done, total)
	}
}

// canReuse reports whether the earlier pack's record of entry i is still valid. It is called with a
// nil file before the file is read and, if that returns false, again with the content. It stores
// the file's stamp in w.files.
func (w *packWriter) canReuse(i int, file []byte) bool {
	if file == nil {
		w.files[i] = statFile(w.c.Root.Source(w.entries[i].Name).File())
	} else {
		w.files[i].sum = contentChecksum(file)
	}
	return w.old.canReuse(w.entries[i].Name, &w.files[i])
}

// writeBatch encodes and hashes a batch, waits until all earlier batches are written, and appends
// it.
func (w *packWriter) writeBatch(ctx context.Context, b *decodedBatch) error {
	size := data.ImageBytes(int(w.h.imageSize))
	stored := make([][]byte, len(b.errs))
	for i := range b.errs {
		index := b.first + i
		switch {
		case b.errs[i] != nil:
			continue
		case w.h.encoding == Pixels:
			stored[i] = b.pixels[i*size : (i+1)*size]
			if b.reused[i] {
				copy(stored[i], w.old.record(w.entries[index].Name))
			}
		case b.reused[i]:
			stored[i] = w.old.record(w.entries[index].Name)
		case b.encoded[i] != nil:
			stored[i] = b.encoded[i]
		default:
			var err error
			if stored[i], err = encodeJPEG(pixel.Image{Pix: b.pixels[i*size : (i+1)*size], W: int(w.h.imageSize), H: int(w.h.imageSize)}); err != nil {
				return err
			}
		}
		w.hashRecord(index, stored[i])
	}
	if err := w.waitForTurn(ctx, b.first); err != nil {
		return err
	}
	contiguous := w.h.encoding == Pixels && !slices.ContainsFunc(b.errs, func(err error) bool { return err != nil })
	if contiguous {
		if _, err := w.f.WriteAt(b.pixels, int64(w.h.records.offset+w.written)); err != nil {
			return err
		}
	}
	for i, s := range stored {
		if b.errs[i] != nil {
			w.skipEntry(b.first+i, b.errs[i])
		}
		if !contiguous {
			if _, err := w.f.WriteAt(s, int64(w.h.records.offset+w.written)); err != nil {
				return err
			}
		}
		w.written += uint64(len(s))
		w.ends[b.first+i] = w.written
	}
	if err := w.finishSegment(b.first + len(b.errs)); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.next += len(b.errs)
	close(w.advanced)
	w.advanced = make(chan struct{})
	return nil
}

// hashRecord sets the checksum and the digest of an entry.
func (w *packWriter) hashRecord(index int, record []byte) {
	e := w.entries[index]
	binary.LittleEndian.PutUint32(w.sums[4*index:], recordSum(e.Label, []byte(e.Name), record))
	digest := recordDigest(e.Label, []byte(e.Name), record)
	copy(w.digests[sha256.Size*index:], digest[:])
}

// skipEntry records that an entry's file is unusable. Calls must be in the order of the entries.
func (w *packWriter) skipEntry(index int, reason error) {
	w.bad.add(index, reason)
	if e := w.entries[index]; len(w.skipped) < w.maxSkipped {
		w.skipped = append(w.skipped, Skipped{Name: e.Name, Label: e.Label, Reason: reason.Error(), file: w.files[index]})
		w.skippedIndices = append(w.skippedIndices, index)
	}
}

// waitForTurn blocks until all entries before first are written.
func (w *packWriter) waitForTurn(ctx context.Context, first int) error {
	for {
		w.mu.Lock()
		next, advanced := w.next, w.advanced
		w.mu.Unlock()
		if next == first {
			return nil
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// finish writes the header and the index sections. If skipped images made these shorter, it moves
// the records towards the start.
func (w *packWriter) finish() error {
	classes := encodeClasses(w.classes)
	if w.bad.count > 0 {
		w.removeSkipped()
	}
	from := w.h.records.offset
	labels, nameEnds, names := encodeEntries(w.entries)
	w.h.count = uint64(len(w.entries))
	w.h.layOutSections(uint64(len(classes)), uint64(len(names)), w.written)
	if err := moveDown(w.f, int64(from), int64(w.h.records.offset), int64(w.written)); err != nil {
		return err
	}
	if err := w.f.Truncate(int64(w.h.fileSize)); err != nil {
		return err
	}
	w.h.hash = w.h.contentHash(w.classes, w.digests)
	var fileEnds []byte
	if w.h.encoding != Pixels {
		for _, end := range w.ends {
			fileEnds = binary.LittleEndian.AppendUint64(fileEnds, end)
		}
	}
	for _, section := range []struct {
		offset  uint64
		content []byte
	}{
		{w.h.classes.offset, classes},
		{w.h.labels.offset, labels},
		{w.h.nameEnds.offset, nameEnds},
		{w.h.names.offset, names},
		{w.h.sums.offset, w.sums},
		{w.h.fileEnds.offset, fileEnds},
		{0, w.h.encode()},
	} {
		if _, err := w.f.WriteAt(section.content, int64(section.offset)); err != nil {
			return err
		}
	}
	return nil
}

// removeSkipped deletes the skipped images from all per-entry slices.
func (w *packWriter) removeSkipped() {
	good, skipped := 0, w.skippedIndices
	entries := make([]data.Entry, 0, len(w.entries)-len(skipped))
	for i, e := range w.entries {
		if len(skipped) > 0 && skipped[0] == i {
			skipped = skipped[1:]
			continue
		}
		entries = append(entries, e)
		copy(w.sums[4*good:4*good+4], w.sums[4*i:])
		copy(w.digests[sha256.Size*good:sha256.Size*(good+1)], w.digests[sha256.Size*i:])
		w.ends[good], w.files[good] = w.ends[i], w.files[i]
		good++
	}
	w.entries, w.sums, w.digests, w.ends, w.files = entries, w.sums[:4*good], w.digests[:sha256.Size*good], w.ends[:good], w.files[:good]
}

// manifest returns the manifest of the finished pack.
func (w *packWriter) manifest() manifest {
	return manifest{decoder: decoderVersion, hash: w.h.hash, createdAt: w.startTime.UnixNano(), skipped: w.skipped, files: w.files}
}

// moveDown moves size bytes of f to a lower offset. The ranges may overlap.
func moveDown(f *os.File, from, to, size int64) error {
	if from == to {
		return nil
	}
	b := make([]byte, 4<<20)
	for done := int64(0); done < size; {
		chunk := b[:min(int64(len(b)), size-done)]
		if _, err := io.ReadFull(io.NewSectionReader(f, from+done, int64(len(chunk))), chunk); err != nil {
			return err
		}
		if _, err := f.WriteAt(chunk, to+done); err != nil {
			return err
		}
		done += int64(len(chunk))
	}
	return nil
}

func totalNameBytes(entries []data.Entry) (n int) {
	for _, e := range entries {
		n += len(e.Name)
	}
	return n
}

// encodeEntries returns the labels, name ends and names sections.
func encodeEntries(entries []data.Entry) (labels, ends, names []byte) {
	labels, ends, names = make([]byte, 0, 4*len(entries)), make([]byte, 0, 8*len(entries)), make([]byte, 0, totalNameBytes(entries))
	for _, e := range entries {
		labels = binary.LittleEndian.AppendUint32(labels, uint32(e.Label))
		names = append(names, e.Name...)
		ends = binary.LittleEndian.AppendUint64(ends, uint64(len(names)))
	}
	return labels, ends, names
}

// preallocate extends f to at least size bytes, and reserves their disk space if the file system
// supports it.
func preallocate(f *os.File, size int64) error {
	if info, err := f.Stat(); err != nil || info.Size() >= size {
		return err
	}
	err := unix.Fallocate(int(f.Fd()), 0, 0, size)
	for errors.Is(err, unix.EINTR) {
		err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	}
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return f.Truncate(size)
	}
	if err != nil {
		return fmt.Errorf("reserve %.2f GB: %w; free space or choose another place with --out", float64(size)/1e9, err)
	}
	return nil
}
