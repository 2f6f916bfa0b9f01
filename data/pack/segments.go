package pack

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"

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
	first   int
	offset  int64 // in the records
	size    int64 // of its records
	hash    [sha256.Size]byte
	records []recordInfo
}

func (s *segment) computeHash() [sha256.Size]byte {
	h := sha256.New()
	for i := range s.records {
		h.Write(s.records[i].digest[:])
	}
	return [sha256.Size]byte(h.Sum(nil))
}

func (s *segment) countJournalBytes() int64 {
	return int64(segmentHeadSize + segmentEntrySize*len(s.records))
}

// journal is the list of segments.
type journal struct {
	path    string
	header  []byte
	mode    fs.FileMode // of a new file
	file    *os.File    // nil until a segment is finished
	size    int64       // bytes after the header
	pending segment     // the unfinished one
}

func (w *packWriter) journalHeader() []byte {
	sum := sha256.Sum256(fmt.Append(w.h.encode(), decoderVersion))
	return sum[:]
}

func (j *journal) close() {
	if j.file != nil {
		j.file.Close()
		j.file = nil
	}
}

// add appends records to the unfinished segment, and writes it if it is full.
func (j *journal) add(records []recordInfo) (err error) {
	s := &j.pending
	s.records = append(s.records, records...)
	for _, r := range records {
		s.size += int64(r.size)
	}
	if s.size < segmentBytes {
		return nil
	}

	if j.file == nil {
		if j.file, err = os.OpenFile(j.path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, j.mode); err != nil {
			return err
		}
		if _, err := j.file.Write(j.header); err != nil {
			return err
		}
	}
	hash := s.computeHash()
	b := binary.LittleEndian.AppendUint32(make([]byte, 0, s.countJournalBytes()), uint32(len(s.records)))
	b = append(b, hash[:]...)
	for _, r := range s.records {
		b = r.file.appendTo(binary.LittleEndian.AppendUint32(b, r.size))
	}
	_, err = j.file.WriteAt(b, sha256.Size+j.size)
	j.size += int64(len(b))
	j.pending = segment{records: s.records[:0]}
	return err
}

// forEachPacked visits the size and the stamp of every record.
func (j *journal) forEachPacked(visit func(recordInfo)) error {
	visitSegment := func(s segment) {
		for _, r := range s.records {
			if r.size > 0 {
				visit(r)
			}
		}
	}
	r := segmentReader{from: bufio.NewReader(io.NewSectionReader(j.file, sha256.Size, j.size))}
	for done := int64(0); done < j.size; {
		s, err := r.read()
		if err != nil {
			return fmt.Errorf("read %s: %w", j.path, err)
		}
		visitSegment(s)
		done += s.countJournalBytes()
	}
	visitSegment(j.pending)
	return nil
}

// segmentReader reads the segments of a journal in order.
type segmentReader struct {
	from   io.Reader
	first  int   // of the next segment
	offset int64 // likewise
}

func (r *segmentReader) read() (segment, error) {
	head := make([]byte, segmentHeadSize)
	if _, err := io.ReadFull(r.from, head); err != nil {
		return segment{}, err
	}

	s := segment{first: r.first, offset: r.offset, hash: [sha256.Size]byte(head[4:])}
	count := binary.LittleEndian.Uint32(head)
	entry := make([]byte, segmentEntrySize)
	for range count {
		if _, err := io.ReadFull(r.from, entry); err != nil {
			return segment{}, err
		}
		size := binary.LittleEndian.Uint32(entry)
		s.records = append(s.records, recordInfo{size: size, file: parseFileStamp(entry[4:])})
		s.size += int64(size)
	}
	r.first += len(s.records)
	r.offset += s.size
	return s, nil
}

// verifySegment checks that the records of s have its hash, that their source files are unchanged,
// and that its skipped files are still unusable. It completes s.records.
func (w *packWriter) verifySegment(s *segment, d *decodeTask) bool {
	start := int64(w.h.records.offset) + s.offset
	exceedsPack := s.first+len(s.records) > w.images.Len || start+s.size > statFile(w.f.Name()).size
	if len(s.records) == 0 || exceedsPack {
		return false
	}
	stored := make([]byte, s.size)
	if _, err := w.f.ReadAt(stored, start); err != nil {
		return false
	}

	recordedAt := statFile(w.journal.path).modTime
	var stats statCache
	for i := range s.records {
		r := &s.records[i]
		if !stats.stat(w.images.Source(s.first+i).File()).matches(r.file, recordedAt) {
			return false
		}
		if r.size > 0 {
			r.setContent(w.images.Entry(s.first+i), stored[:r.size])
			stored = stored[r.size:]
			continue
		}
		var b decodedBatch
		if d.loadBatch(&b, s.first+i, 1) != nil || b.errs[0] == nil {
			return false
		}
		r.err = b.errs[0]
	}
	return s.computeHash() == s.hash
}

// adoptSegments advances over the leading valid segments of the open journal.
func (w *packWriter) adoptSegments(ctx context.Context, d *decodeTask) error {
	r := segmentReader{from: bufio.NewReader(w.journal.file)}
	header := make([]byte, sha256.Size)
	_, readErr := io.ReadFull(r.from, header)
	if !bytes.Equal(header, w.journal.header) {
		return nil
	}

	for {
		segments := make([]segment, runtime.GOMAXPROCS(0)) // those after the end stay empty, and so invalid
		for i := 0; i < len(segments) && readErr == nil; i++ {
			segments[i], readErr = r.read()
		}
		isValid := make([]bool, len(segments))
		if err := data.Parallel(ctx, len(segments), func(i int) { isValid[i] = w.verifySegment(&segments[i], d) }); err != nil {
			return err
		}
		for i, s := range segments {
			if !isValid[i] {
				return nil
			}
			if err := w.advance(s.records); err != nil {
				return err
			}
			w.journal.size += s.countJournalBytes()
		}
	}
}

// resume adopts the leading valid segments of an earlier writer, and discards the rest of the file.
func (w *packWriter) resume(ctx context.Context, d *decodeTask) error {
	if f, err := os.OpenFile(w.journal.path, os.O_RDWR, 0); err == nil {
		w.journal.file = f
		if err := w.adoptSegments(ctx, d); err != nil {
			return err
		}
	}
	if w.next == 0 {
		w.journal.close()
		os.Remove(w.journal.path)
		return w.f.Truncate(0)
	}

	if w.c.log != nil {
		w.c.log("Resuming %s: %d of %d images are already packed.", w.c.Path, w.next, w.images.Len)
	}
	if err := w.journal.file.Truncate(sha256.Size + w.journal.size); err != nil {
		return err
	}
	return w.f.Truncate(int64(w.h.records.offset + w.written))
}
