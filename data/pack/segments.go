package pack

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"slices"

	"mp/data"
)

// While a pack is written, a journal lists its finished segments, so that the next writer can resume.
// It is little-endian:
//
//	SHA-256 of the pack's provisional header and the decoder version
//	per segment: number of entries (uint32), SHA-256 of their digests, and per entry the size of
//	its record (uint32; 0 if it was skipped) and the stamp of its source file
//
// Neither file is synced: a segment counts only if its records have its hash.
const (
	journalSuffix    = ".segments.part"
	segmentBytes     = 8 << 20 // of records, after which a segment ends
	segmentHeadSize  = 4 + sha256.Size
	segmentEntrySize = 4 + fileStampSize
)

// segment is a run of consecutive entries.
type segment struct {
	first, end int
	hash       [sha256.Size]byte
	journalEnd int64 // offset after it in the journal

	// verifySegment sets these.
	isValid bool
	bad     []badFile
}

// journal is the state of the list of segments.
type journal struct {
	path    string
	entries int   // in its segments
	size    int64 // bytes; 0 until a segment is finished
}

func (w *packWriter) journalHeader() []byte {
	sum := sha256.Sum256(fmt.Append(w.h.encode(), decoderVersion))
	return sum[:]
}

// recordStart returns the offset of entry i in the records.
func (w *packWriter) recordStart(i int) uint64 {
	if i == 0 {
		return 0
	}
	return w.ends[i-1]
}

func (w *packWriter) hashSegment(first, end int) [sha256.Size]byte {
	return sha256.Sum256(w.digests[sha256.Size*first : sha256.Size*end])
}

// finishSegment adds the entries before end to the journal, if they fill a segment.
func (w *packWriter) finishSegment(end int) error {
	j, le := &w.journal, binary.LittleEndian
	if w.written-w.recordStart(j.entries) < segmentBytes {
		return nil
	}
	var b []byte
	if j.size == 0 {
		b = w.journalHeader()
	}
	hash := w.hashSegment(j.entries, end)
	b = append(le.AppendUint32(b, uint32(end-j.entries)), hash[:]...)
	for i := j.entries; i < end; i++ {
		b = w.files[i].appendTo(le.AppendUint32(b, uint32(w.ends[i]-w.recordStart(i))))
	}
	f, err := os.OpenFile(j.path, os.O_WRONLY|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.WriteAt(b, j.size); err != nil {
		return err
	}
	j.entries, j.size = end, j.size+int64(len(b))
	return f.Truncate(j.size)
}

// readJournal returns the segments that an earlier writer of this pack listed, and loads their
// offsets and stamps into w. It stops at the first that is incomplete or exceeds the file.
func (w *packWriter) readJournal() (segments []segment) {
	f, err := os.Open(w.journal.path)
	if err != nil {
		return nil
	}
	defer f.Close()
	r, offset := bufio.NewReader(f), int64(0)
	read := func(b []byte) bool {
		n, err := io.ReadFull(r, b)
		offset += int64(n)
		return err == nil
	}
	header, head, entry := make([]byte, sha256.Size), make([]byte, segmentHeadSize), make([]byte, segmentEntrySize)
	if !read(header) || !bytes.Equal(header, w.journalHeader()) {
		return nil
	}
	recordBytes := statFile(w.f.Name()).size - int64(w.h.records.offset)
	for first := 0; read(head); {
		end := first + int(binary.LittleEndian.Uint32(head))
		if end == first || end > len(w.entries) {
			break
		}
		for i := first; i < end; i++ {
			if !read(entry) {
				return segments
			}
			w.ends[i], w.files[i] = w.recordStart(i)+uint64(binary.LittleEndian.Uint32(entry)), parseFileStamp(entry[4:])
		}
		if int64(w.ends[end-1]) > recordBytes {
			break
		}
		segments, first = append(segments, segment{first: first, end: end, hash: [sha256.Size]byte(head[4:]), journalEnd: offset}), end
	}
	return segments
}

// verifySegment checks that the records of s have its hash, that their source files are unchanged,
// and that its skipped files are still unusable.
func (w *packWriter) verifySegment(s *segment, d *decodeTask) {
	start := w.recordStart(s.first)
	records := make([]byte, w.ends[s.end-1]-start)
	if _, err := w.f.ReadAt(records, int64(w.h.records.offset+start)); err != nil {
		return
	}
	var stats statCache
	for i := s.first; i < s.end; i++ {
		now := stats.stat(w.c.Root.Source(w.entries[i].Name).File())
		if now.size != w.files[i].size || now.modTime != w.files[i].modTime {
			return
		}
		if record := records[w.recordStart(i)-start : w.ends[i]-start]; len(record) > 0 {
			w.hashRecord(i, record)
			continue
		}
		var b decodedBatch
		if d.loadBatch(&b, i, 1) != nil || b.errs[0] == nil {
			return
		}
		s.bad = append(s.bad, badFile{i, b.errs[0]})
	}
	s.isValid = w.hashSegment(s.first, s.end) == s.hash
}

// resume adopts the leading valid segments of an earlier writer, and discards the rest of the file.
func (w *packWriter) resume(ctx context.Context, d *decodeTask) error {
	segments := w.readJournal()
	if err := data.Parallel(ctx, len(segments), func(i int) { w.verifySegment(&segments[i], d) }); err != nil {
		return err
	}
	if i := slices.IndexFunc(segments, func(s segment) bool { return !s.isValid }); i >= 0 {
		segments = segments[:i]
	}
	for _, s := range segments {
		for _, f := range s.bad {
			w.skipEntry(f.index, f.err)
		}
		w.next, w.written, w.journal.entries, w.journal.size = s.end, w.ends[s.end-1], s.end, s.journalEnd
	}
	clear(w.digests[sha256.Size*w.next:])
	if w.next == 0 {
		os.Remove(w.journal.path)
		return w.f.Truncate(0)
	}
	if w.c.log != nil {
		w.c.log("Resuming %s: %d of %d images are already packed.", w.c.Path, w.next, len(w.entries))
	}
	// A writer that was killed in finish has left bytes where there may now be padding.
	if _, err := w.f.WriteAt(make([]byte, w.h.records.offset), 0); err != nil {
		return err
	}
	return w.f.Truncate(int64(w.h.records.offset + w.written))
}
