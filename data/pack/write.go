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
	"mp/internal/share"
)

// Config says what Write packs.
type Config struct {
	Root     *layout.Root
	Split    data.Split
	Path     string          // of the pack, in a folder that exists
	Side     int             // of the images in pixels; 0: 128
	Encoding Encoding        // of the images
	SkipBad  share.Allowance // images that may be left out since their files cannot be used
	Decoder  Decoder         // turns files into records; nil: the program's own
	Workers  int             // goroutines that read and decode; 0 means one for each processor
	// Progress is called by one goroutine at a time as images are done; it may be nil.
	Progress func(done, total int)

	conversion input.Conversion // that of Decoder
	old        *Pack            // of the same data set: what has not changed since is taken from it
}

// Write decodes every image of a split into a pack. The pack appears under its name only when it is complete and
// durable; after an error nothing is left. Files that cannot be used are left out, as many as c.SkipBad allows; when there are more,
// all are tried and the error, ErrData, counts them and names the first twenty. The space for pixels is reserved first, so a full
// disk is found before the work (that error is not ErrData).
func Write(ctx context.Context, c Config) error {
	entries, err := c.Root.Entries(c.Split)
	if err != nil {
		return err
	}
	f, err := atomicfile.OpenPart(c.Path)
	if errors.Is(err, atomicfile.ErrPath) {
		return data.Errorf("%w", err)
	}
	if err != nil {
		return err
	}
	return writePack(ctx, c, entries, f)
}

// writePack makes a pack of f, opened by OpenPart.
func writePack(ctx context.Context, c Config, entries []data.Entry, f *os.File) error {
	w := packWriter{c: c, entries: entries, f: f}
	if err := w.write(ctx); err != nil {
		atomicfile.DropPart(f)
		if errors.Is(err, data.ErrData) || ctx.Err() != nil {
			return err
		}
		return fmt.Errorf("write pack %s: %w", c.Path, err)
	}
	if err := atomicfile.CommitPart(f, c.Path); err != nil {
		return err
	}
	return writeMade(c.Path, w.made())
}

// packWriter fills the file of a pack. Images are decoded by several goroutines and written in order, so that one that is left out
// leaves no gap.
type packWriter struct {
	c       Config
	entries []data.Entry
	f       *os.File

	h       packHeader
	began   time.Time
	sums    []byte       // of each entry's record,
	digests []byte       // its part in the pack's hash,
	ends    []uint64     // where it ends in the records; of an entry that is left out, where the one before does
	files   []packedFile // and of which file it is
	old     *older       // nil: there is none
	bad     badFiles
	most    int // bad files that may be left out

	mu       sync.Mutex
	advanced chan struct{} // closed when next changes, and replaced
	next     int           // the entry whose batch is to be written now
	written  uint64        // bytes of records
	skipped  []Skipped     // the first bad files, in order, as many as may be left out
	places   []int         // of these among the entries
}

func (w *packWriter) write(ctx context.Context) error {
	n, classes := len(w.entries), encodeClasses(w.c.Root.Classes())
	side := w.c.Side
	if side == 0 {
		side = data.ImageSize
	}
	if side < data.MinSide || side > data.MaxSide {
		return data.Errorf("invalid stored image size %d: choose %d to %d", side, data.MinSide, data.MaxSide)
	}
	w.began = time.Now()
	w.h = packHeader{
		side: uint32(side), encoding: w.c.Encoding, classCount: uint32(len(w.c.Root.Classes())), count: uint64(n), split: w.c.Split, classesSum: packSum(classes),
		conversion: w.c.conversion,
	}
	w.h.layout(uint64(len(classes)), uint64(nameBytes(w.entries)), 0)
	if err := reserve(w.f, int64(w.h.fileSize)); err != nil {
		return err
	}
	w.sums, w.digests, w.ends, w.files = make([]byte, 4*n), make([]byte, sha256.Size*n), make([]uint64, n), make([]packedFile, n)
	w.advanced = make(chan struct{})
	w.most = w.c.SkipBad.Of(n)
	if w.c.old != nil {
		w.old = newOlder(w.c.old, &w.h)
	}
	d := decoding{
		root: w.c.Root, entries: w.entries, decoder: w.c.Decoder, side: side, workers: w.c.Workers, done: w.progress,
		known: w.known, keep: w.c.Encoding == JPEGFiles,
	}
	if err := d.run(ctx, w.add); err != nil {
		return err
	}
	if w.bad.count > w.most {
		return w.bad.tooMany(w.c.Root, w.c.Split, n)
	}
	return w.finish(classes)
}

// progress tells people here, and those who wait for this process.
func (w *packWriter) progress(done, total int) {
	_ = partProgress{uint64(done), uint64(total)}.write(w.f) // who waits can do without
	if w.c.Progress != nil {
		w.c.Progress(done, total)
	}
}

// known notes size and time of entry i's file before it is read, and says whether the older pack has its record.
func (w *packWriter) known(i int, file []byte) bool {
	if file == nil {
		w.files[i] = fileNow(w.c.Root.Source(w.entries[i].Name).File())
	} else {
		w.files[i].sum = contentSum(file)
	}
	return w.old.has(w.entries[i].Name, &w.files[i])
}

// add writes a batch when it is its turn.
func (w *packWriter) add(ctx context.Context, b *decoded) error {
	size := data.ImageBytes(int(w.h.side))
	stored := make([][]byte, len(b.errs))
	for i := range b.errs {
		at := b.first + i
		switch {
		case b.errs[i] != nil:
			w.bad.add(at, b.errs[i])
			continue
		case w.h.encoding == Pixels:
			stored[i] = b.pixels[i*size : (i+1)*size]
			if b.known[i] {
				copy(stored[i], w.old.record(w.entries[at].Name))
			}
		case b.known[i]:
			stored[i] = w.old.record(w.entries[at].Name)
		case b.jpegs[i] != nil:
			stored[i] = b.jpegs[i]
		default:
			var err error
			if stored[i], err = encodeRecord(b.pixels[i*size:(i+1)*size], int(w.h.side)); err != nil {
				return err
			}
		}
		e := w.entries[at]
		binary.LittleEndian.PutUint32(w.sums[4*at:], recordSum(e.Label, []byte(e.Name), stored[i]))
		digest := recordDigest(e.Label, []byte(e.Name), stored[i])
		copy(w.digests[sha256.Size*at:], digest[:])
	}
	if err := w.myTurn(ctx, b.first); err != nil {
		return err
	}
	whole := w.h.encoding == Pixels && !slices.ContainsFunc(b.errs, func(err error) bool { return err != nil })
	if whole {
		if _, err := w.f.WriteAt(b.pixels, int64(w.h.records.at+w.written)); err != nil {
			return err
		}
	}
	for i, s := range stored {
		if at := b.first + i; b.errs[i] != nil && len(w.skipped) < w.most {
			w.skipped = append(w.skipped, Skipped{Name: w.entries[at].Name, Label: w.entries[at].Label, Why: b.errs[i].Error(), file: w.files[at]})
			w.places = append(w.places, at)
		}
		if !whole {
			if _, err := w.f.WriteAt(s, int64(w.h.records.at+w.written)); err != nil {
				return err
			}
		}
		w.written += uint64(len(s))
		w.ends[b.first+i] = w.written
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.next += len(b.errs)
	close(w.advanced)
	w.advanced = make(chan struct{})
	return nil
}

// myTurn waits until all batches before the one that begins at first are written.
func (w *packWriter) myTurn(ctx context.Context, first int) error {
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

// finish writes everything but the records, which move down where images were left out.
func (w *packWriter) finish(classes []byte) error {
	if w.bad.count > 0 {
		w.leaveOut()
	}
	from := w.h.records.at
	labels, nameEnds, names := encodeEntries(w.entries)
	w.h.count = uint64(len(w.entries))
	w.h.layout(uint64(len(classes)), uint64(len(names)), w.written)
	if err := moveDown(w.f, int64(from), int64(w.h.records.at), int64(w.written)); err != nil {
		return err
	}
	if err := w.f.Truncate(int64(w.h.fileSize)); err != nil {
		return err
	}
	w.h.hash = w.h.contentHash(w.c.Root.Classes(), w.digests)
	var fileEnds []byte
	if w.h.encoding != Pixels {
		for _, end := range w.ends {
			fileEnds = binary.LittleEndian.AppendUint64(fileEnds, end)
		}
	}
	for _, part := range []struct {
		at      uint64
		content []byte
	}{{w.h.classes.at, classes}, {w.h.labels.at, labels}, {w.h.nameEnds.at, nameEnds}, {w.h.names.at, names}, {w.h.sums.at, w.sums}, {w.h.fileEnds.at, fileEnds}, {0, w.h.encode()}} {
		if _, err := w.f.WriteAt(part.content, int64(part.at)); err != nil {
			return err
		}
	}
	return nil
}

// leaveOut takes the bad files out of all that is kept for each entry.
func (w *packWriter) leaveOut() {
	good, left := 0, w.places
	entries := make([]data.Entry, 0, len(w.entries)-len(left))
	for i, e := range w.entries {
		if len(left) > 0 && left[0] == i {
			left = left[1:]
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

// made is of which files the pack was made.
func (w *packWriter) made() made {
	return made{decoder: decoderVersion, hash: w.h.hash, at: w.began.UnixNano(), skipped: w.skipped, files: w.files}
}

// older is a pack of the same data set whose records are taken over where their files have not changed.
type older struct {
	pack  *Pack
	at    map[string]int32 // where an image lies, by its name
	files []packedFile     // nil: not known
	until int64            // then no file may have changed since
}

// newOlder returns nil where p keeps images otherwise than a pack with header h.
func newOlder(p *Pack, h *packHeader) *older {
	known := p.made.at != 0
	if p.h.side != h.side || p.h.encoding != h.encoding || p.h.conversion != h.conversion || known && p.made.decoder != decoderVersion {
		return nil
	}
	o := &older{pack: p, at: make(map[string]int32, p.Len()), files: p.readFiles(), until: p.Made().UnixNano()}
	for i := range p.Len() {
		o.at[p.Name(i)] = int32(i)
	}
	return o
}

// has says whether the record of an image can be taken over. f says what its file is now: without a sum, before it is read.
func (o *older) has(name string, f *packedFile) bool {
	if o == nil {
		return false
	}
	i, ok := o.at[name]
	if !ok {
		return false
	}
	switch {
	case f.size < 0: // the pack has what the disk has not any more
		if o.files != nil {
			*f = o.files[i]
		}
	case o.files == nil:
		ok = f.sum == 0 && f.time <= o.until
	case f.sum == 0:
		ok = o.files[i].size == f.size && o.files[i].time == f.time
	default:
		ok = o.files[i].sum == f.sum
	}
	if !ok || o.pack.Check([]int32{i}) != nil { // a damaged record is made again
		return false
	}
	if o.files != nil {
		f.sum = o.files[i].sum
	}
	return true
}

func (o *older) record(name string) []byte { return o.pack.stored(int(o.at[name])) }

// moveDown moves a part of f towards its beginning.
func moveDown(f *os.File, from, to, size int64) error {
	if from == to {
		return nil
	}
	b := make([]byte, 4<<20)
	for done := int64(0); done < size; {
		part := b[:min(int64(len(b)), size-done)]
		if _, err := io.ReadFull(io.NewSectionReader(f, from+done, int64(len(part))), part); err != nil {
			return err
		}
		if _, err := f.WriteAt(part, to+done); err != nil {
			return err
		}
		done += int64(len(part))
	}
	return nil
}

func nameBytes(entries []data.Entry) (n int) {
	for _, e := range entries {
		n += len(e.Name)
	}
	return n
}

// encodeEntries returns the sections labels, name ends and names.
func encodeEntries(entries []data.Entry) (labels, ends, names []byte) {
	labels, ends, names = make([]byte, 0, 4*len(entries)), make([]byte, 0, 8*len(entries)), make([]byte, 0, nameBytes(entries))
	for _, e := range entries {
		labels = binary.LittleEndian.AppendUint32(labels, uint32(e.Label))
		names = append(names, e.Name...)
		ends = binary.LittleEndian.AppendUint64(ends, uint64(len(names)))
	}
	return labels, ends, names
}

// reserve makes f a file of size zero bytes that the disk has room for.
func reserve(f *os.File, size int64) error {
	if err := f.Truncate(0); err != nil {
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
