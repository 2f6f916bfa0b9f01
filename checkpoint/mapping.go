package checkpoint

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
)

// Open is Read without the memory: the data of tensors stay in the files, which are mapped, as long as their formats allow it. They may be
// used until Close, and as long as nobody writes into the files.
func Open(path string) (*Opened, error) {
	o := &Opened{}
	var err error
	if o.State, err = (reader{o.open}).read(path); err != nil {
		o.Close()
		return nil, fmt.Errorf("read checkpoint %s: %w", path, notThere(err))
	}
	for _, tensors := range [][]Tensor{o.Model, o.Optimizer, o.Best} {
		for i := range tensors {
			tensors[i].mapped = &o.mapped
		}
	}
	return o, nil
}

// Opened is a checkpoint whose tensors lie in its files.
type Opened struct {
	*State
	mapped mappedFiles
}

// Release gives back the memory that looking at data took. It does not change them: looking again reads them again.
func (o *Opened) Release() { o.mapped.release() }

// mappedFiles are the files that store the data of tensors.
type mappedFiles struct{ all []mapping }

func (f *mappedFiles) release() {
	if f == nil {
		return
	}
	for _, m := range f.all {
		m.release()
	}
}

// residentBytes is how much of a mapped file a sequential reader keeps in memory.
const residentBytes = 4 << 20

// Release drops the pages of mapped tensors from the process's memory; they are read again when needed. Call it after using their Data.
func Release(tensors ...Tensor) {
	var last *mappedFiles
	for _, t := range tensors {
		if t.mapped != nil && t.mapped != last {
			last = t.mapped
			last.release()
		}
	}
}

// WriteTo writes the tensor's data. A mapped tensor occupies only a few megabytes of memory meanwhile.
func (t Tensor) WriteTo(w io.Writer) (written int64, err error) {
	for piece := range slices.Chunk(t.Data, residentBytes) {
		n, err := w.Write(piece)
		t.mapped.release()
		if written += int64(n); err != nil {
			return written, err
		}
	}
	return written, nil
}

// Close gives the files up, and the tensors' data with them.
func (o *Opened) Close() {
	for _, m := range o.mapped.all {
		_ = syscall.Munmap(m) // it was mapped: there is nothing that could fail
	}
	o.mapped.all = nil
}

func (o *Opened) open(path string) (content, error) {
	f, size, err := openRegular(path)
	if err != nil {
		return content{}, err
	}
	defer f.Close()
	if size == 0 {
		return content{mapping(nil), 0, func() error { return nil }}, nil
	}
	m, err := syscall.Mmap(int(f.Fd()), 0, int(size), syscall.PROT_READ, syscall.MAP_PRIVATE)
	if err != nil {
		return content{}, fmt.Errorf("map %s: %w", path, err)
	}
	o.mapped.all = append(o.mapped.all, m)
	return content{mapping(m), size, func() error { return nil }}, nil
}

// content is an open file.
type content struct {
	io.ReaderAt
	size  int64
	close func() error
}

// openFile opens a file whose tensors are read into memory.
func openFile(path string) (content, error) {
	f, size, err := openRegular(path)
	if err != nil {
		return content{}, err
	}
	return content{f, size, f.Close}, nil
}

// openRegular opens a file whose size means something: not a device, a pipe or a directory.
func openRegular(path string) (*os.File, int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = malformed("%s is not a regular file", path)
	}
	if err != nil {
		f.Close()
		return nil, 0, err
	}
	return f, info.Size(), nil
}

// mapping is a file in the address space.
type mapping []byte

// ReadAt makes it an io.ReaderAt. It releases pages as it goes, so that a checksum does not make the whole file resident.
func (m mapping) ReadAt(b []byte, at int64) (int, error) {
	if at/residentBytes != (at+int64(len(b)))/residentBytes {
		defer m.release()
	}
	return bytes.NewReader(m).ReadAt(b, at)
}

func (m mapping) release() {
	_ = syscall.Madvise(m, syscall.MADV_DONTNEED) // where the system does not, it takes the memory back when it needs it
}

// part returns n bytes of a file: a window of a mapping, else a copy. A file that ends before is malformed.
func part(r io.ReaderAt, at, n int64) ([]byte, error) {
	if m, ok := r.(mapping); ok {
		if at < 0 || n < 0 || at > int64(len(m)) || n > int64(len(m))-at {
			return nil, shortRead(io.ErrUnexpectedEOF)
		}
		return m[at : at+n : at+n], nil
	}
	data := make([]byte, n)
	if got, err := r.ReadAt(data, at); int64(got) < n {
		if err == nil {
			err = errors.New("nothing more comes")
		}
		return nil, shortRead(err)
	}
	return data, nil
}
