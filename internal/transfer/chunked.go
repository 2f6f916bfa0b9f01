package transfer

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"mp/internal/perm"
)

// ChunkSize is the size in bytes of a chunk, called a piece in error messages.
// The last chunk may be shorter.
const ChunkSize = 8 << 20

// IndexSuffix is appended to the path of a ChunkedFile to name its list of chunks.
const IndexSuffix = ".part.pieces"

// ChunkedFile receives a file in chunks, in any order and from several sources. Received chunks survive
// a restart or power loss; any that fail their checksum afterwards count as missing. The file
// appears under its path only when complete. Put is safe for concurrent use.
type ChunkedFile struct {
	path    string
	size    int64
	partial *Partial // written at chunk offsets; its own offset and checksum are unused
	index   *os.File // PATH.part.pieces: a header, then one entry per chunk

	mu       sync.Mutex // guards the fields below
	received []bool
}

const (
	indexHeaderSize = sha256.Size + 8 // the file's ID and size
	indexEntrySize  = 8               // the chunk's CRC-32C, then 1 if it has been received
)

// OpenChunked starts receiving a file, or resumes an earlier attempt with the same id and size. The
// caller must call Close or Complete.
func OpenChunked(path string, size int64, id [sha256.Size]byte) (*ChunkedFile, error) {
	partial, err := Open(path)
	if err != nil {
		return nil, err
	}

	f := &ChunkedFile{path: path, size: size, partial: partial, received: make([]bool, (size+ChunkSize-1)/ChunkSize)}
	if f.index, err = os.OpenFile(path+IndexSuffix, os.O_RDWR|os.O_CREATE, perm.File); err != nil {
		partial.Close()
		return nil, fmt.Errorf("write %s: %w", path, err)
	}
	if err := f.loadIndex(id); err != nil {
		f.Close()
		return nil, fmt.Errorf("write %s: %w", path, err)
	}
	return f, nil
}

// loadIndex verifies the chunks of an earlier attempt, or resets the file if the index does not
// match.
func (f *ChunkedFile) loadIndex(id [sha256.Size]byte) error {
	header := binary.LittleEndian.AppendUint64(id[:], uint64(f.size))
	index := make([]byte, indexHeaderSize+indexEntrySize*len(f.received))
	if n, _ := f.index.ReadAt(index, 0); n < len(index) || !bytes.Equal(index[:indexHeaderSize], header) {
		return f.reset(header)
	}

	buf := make([]byte, min(ChunkSize, f.size))
	for i := range f.received {
		entry := index[indexHeaderSize+indexEntrySize*i:][:indexEntrySize]
		if entry[4] != 1 {
			continue
		}
		from, to := f.Bounds(i)
		b := buf[:to-from]
		n, _ := f.partial.File.ReadAt(b, from)
		if n == len(b) && crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) == binary.LittleEndian.Uint32(entry) {
			f.received[i] = true
		}
	}
	return f.preallocate()
}

// reset discards all chunks and writes an empty index with the given header.
func (f *ChunkedFile) reset(header []byte) error {
	if err := errors.Join(f.index.Truncate(0), f.partial.Reset()); err != nil {
		return err
	}
	if err := f.preallocate(); err != nil {
		return err
	}
	if err := f.index.Truncate(int64(indexHeaderSize + indexEntrySize*len(f.received))); err != nil {
		return err
	}
	_, err := f.index.WriteAt(header, 0)
	return err
}

// preallocate allocates the entire file, so that a full disk is detected early.
func (f *ChunkedFile) preallocate() error {
	err := unix.Fallocate(int(f.partial.File.Fd()), 0, 0, f.size)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return f.partial.File.Truncate(f.size)
	}
	return err
}

// Bounds returns the byte range [from, to) of a chunk.
func (f *ChunkedFile) Bounds(chunk int) (from, to int64) {
	from = int64(chunk) * ChunkSize
	return from, min(from+ChunkSize, f.size)
}

// Missing returns the indices of the chunks that have not been received.
func (f *ChunkedFile) Missing() []int {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []int
	for i, received := range f.received {
		if !received {
			out = append(out, i)
		}
	}
	return out
}

// Put stores a chunk. The caller must have verified its content.
func (f *ChunkedFile) Put(chunk int, b []byte) error {
	from, to := f.Bounds(chunk)
	if int64(len(b)) != to-from {
		return fmt.Errorf("piece %d of %s has %d bytes, not %d", chunk, f.path, len(b), to-from)
	}

	if _, err := f.partial.File.WriteAt(b, from); err != nil {
		return fmt.Errorf("write %s: %w", f.path, err)
	}
	entry := binary.LittleEndian.AppendUint32(nil, crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
	if _, err := f.index.WriteAt(append(entry, 1, 0, 0, 0), int64(indexHeaderSize+indexEntrySize*chunk)); err != nil {
		return fmt.Errorf("write %s: %w", f.path, err)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.received[chunk] = true
	return nil
}

// Forget marks the chunks that overlap the bytes [from, to) as missing.
func (f *ChunkedFile) Forget(from, to int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for chunk := from / ChunkSize; chunk*ChunkSize < min(to, f.size); chunk++ {
		_, err := f.index.WriteAt(make([]byte, indexEntrySize), indexHeaderSize+indexEntrySize*chunk)
		if err == nil {
			f.received[chunk] = false
		}
	}
}

// Complete calls verify on the partial file and, if that succeeds, renames the file to its final
// path. If verify fails, the file is removed, unless verify was cancelled or has called Forget.
// If chunks are missing, it returns an error and keeps the others. It always closes f.
func (f *ChunkedFile) Complete(verify func(path string) error) error {
	if missing := f.Missing(); len(missing) > 0 {
		f.Close()
		return fmt.Errorf("write %s: %d of %d pieces are missing", f.path, len(missing), len(f.received))
	}

	err := verify(f.partial.File.Name())
	if err != nil && (len(f.Missing()) > 0 || errors.Is(err, context.Canceled)) {
		f.Close()
		return err
	}

	f.index.Close()
	os.Remove(f.index.Name())
	if err != nil {
		f.partial.Discard()
		return err
	}
	return f.partial.Commit()
}

// Close keeps the received chunks for a later attempt.
func (f *ChunkedFile) Close() error {
	return errors.Join(f.index.Close(), f.partial.Close())
}
