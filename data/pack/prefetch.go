package pack

import "golang.org/x/sys/unix"

const (
	// minPrefetchBytes is the mean record size below which a system call per record costs more than it saves,
	// unless the pack is too large to stay in memory.
	minPrefetchBytes = 16 << 10
	// prefetchChunk is Linux's default read-ahead window, to which it may shorten a request.
	prefetchChunk = 128 << 10
)

// Prefetch starts to read the pages of the records ids from the disk. A page fault would instead read
// the whole read-ahead window around each record, and one record at a time.
func (p *Pack) Prefetch(ids []int32) {
	if p.h.records.size < minPrefetchBytes*p.h.count && !p.exceedsPageCache() {
		return
	}
	for _, id := range ids {
		from, to := p.readRecordRange(uint64(id))
		for ; from < to; from += prefetchChunk {
			_ = unix.Fadvise(int(p.file.Fd()), int64(p.h.records.offset+from), int64(min(to-from, prefetchChunk)), unix.FADV_WILLNEED) // only a hint
		}
	}
}

// readRecordRange returns the byte range of record i in the records, or an empty one. It avoids the
// mapping, because it runs before Check has ruled out a truncated file.
func (p *Pack) readRecordRange(i uint64) (from, to uint64) {
	if p.h.encoding == Pixels {
		return i * p.h.pixelBytes(), (i + 1) * p.h.pixelBytes()
	}
	var ends [16]byte
	first := max(i, 1) - 1
	if _, err := p.file.ReadAt(ends[:], int64(p.h.fileEnds.offset+8*first)); err != nil {
		return 0, 0
	}
	from, to = byteRangeAt(ends[:], int(i-first))
	return from, min(to, p.h.records.size)
}

// Prefetch starts to read the records ids from both packs.
func (j *Joined) Prefetch(ids []int32) {
	for _, id := range ids {
		p, i := j.locate(id)
		p.Prefetch([]int32{i})
	}
}

// limitResidentPages must be called for each record i of a pass over the pack. It regularly unmaps the pages
// that were read, which stay in the page cache but no longer count as the process's memory.
func (p *Pack) limitResidentPages(i int) {
	const interval = 2039 // a prime, so that each goroutine of data.Parallel gets its turn
	if i%interval == interval-1 && p.file != nil {
		_ = unix.Madvise(p.raw, unix.MADV_DONTNEED) // only advice
	}
}
