package checkpoint

import (
	"io"
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"mp/internal/fspath"
)

// Spool keeps large copies of a training state in temporary files instead of memory. The zero value keeps everything in memory.
type Spool struct {
	Dir     string // directory for the files, which are unlinked at once; empty: use memory
	Min     int64  // bytes below which a buffer stays in memory
	Reserve int64  // bytes that must remain free in Dir, for checkpoints
}

// Buffer is a fixed number of bytes in a spool's file or in memory. The garbage collector frees both, so a slice of Bytes is valid
// only while the Buffer, or a tensor that was passed to Attach, is reachable. Writes must not be concurrent.
type Buffer struct {
	size   int64
	data   []byte   // nil until the first write to memory
	file   *os.File // nil: writes go to memory
	mapped *mappedFiles
}

// NewBuffer returns a zeroed buffer of size bytes. It falls back to memory if the disk space cannot
// be reserved.
func (s Spool) NewBuffer(size int64) *Buffer {
	b := &Buffer{size: size}
	if size == 0 || size < s.Min {
		return b
	}
	if s.Min > 0 {
		runtime.GC() // the heap is too small to trigger the collection that frees earlier files
	}

	if free, _, err := fspath.Space(s.Dir); err != nil || int64(free) < size+s.Reserve {
		return b
	}
	f, err := os.CreateTemp(s.Dir, temporaryPrefix)
	if err != nil {
		return b
	}

	// Allocate the blocks now. Otherwise a write could fail later, during writeback, where the
	// error would go unnoticed.
	if os.Remove(f.Name()) == nil && syscall.Fallocate(int(f.Fd()), 0, 0, size) == nil {
		b.data, err = syscall.Mmap(int(f.Fd()), 0, int(size), syscall.PROT_READ, syscall.MAP_SHARED)
	}
	if err != nil || b.data == nil {
		f.Close()
		return b
	}

	b.file = f
	b.mapped = &mappedFiles{[]mapping{b.data}}
	runtime.AddCleanup(b.mapped, func(m []byte) { _ = syscall.Munmap(m) }, b.data)
	return b
}

// Copy returns copies of tensors that share one new buffer.
func (s Spool) Copy(tensors []Tensor) []Tensor {
	const align = 64
	size := int64(0)
	offsets := make([]int64, len(tensors))
	for i, t := range tensors {
		offsets[i] = (size + align - 1) / align * align
		size = offsets[i] + int64(len(t.Data))
	}

	b := s.NewBuffer(size)
	var out []Tensor
	for i, t := range tensors {
		n, _ := t.WriteTo(io.NewOffsetWriter(b, offsets[i])) // Buffer.WriteAt does not fail
		out = append(out, Tensor{Name: t.Name, DType: t.DType, Shape: t.Shape, Data: b.Bytes()[offsets[i]:][:n:n]})
	}
	b.Attach(out)
	return out
}

// OnDisk reports whether writes go to a file.
func (b *Buffer) OnDisk() bool { return b.file != nil }

// WriteAt copies p, which must fit, into the buffer. It never fails: after a disk error the buffer moves to memory.
func (b *Buffer) WriteAt(p []byte, offset int64) (int, error) {
	if b.file != nil {
		if _, err := b.file.WriteAt(p, offset); err == nil {
			return len(p), nil
		}
		b.file = nil
		b.data = append([]byte(nil), b.data...)
		b.mapped.release()
	}
	return copy(b.Bytes()[offset:], p), nil
}

// Bytes returns the contents, which are read-only.
func (b *Buffer) Bytes() []byte {
	if b.data == nil {
		b.data = make([]byte, b.size)
	}
	return b.data
}

// WriteTo writes the contents, keeping only a few megabytes of a file in memory at a time.
func (b *Buffer) WriteTo(w io.Writer) (int64, error) {
	return Tensor{Data: b.Bytes(), mapped: b.mapped}.WriteTo(w)
}

// Attach attaches the buffer's file to those tensors whose data points into it. This keeps the file
// mapped and lets Release find it.
func (b *Buffer) Attach(tensors []Tensor) {
	if b.mapped == nil {
		return
	}
	address := func(p []byte) uintptr { return uintptr(unsafe.Pointer(unsafe.SliceData(p))) }
	for i, t := range tensors {
		if address(t.Data)-address(b.mapped.all[0]) < uintptr(b.size) {
			tensors[i].mapped = b.mapped
		}
	}
}
