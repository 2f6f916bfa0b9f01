package container

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
)

// Spools beyond these limits are dropped, oldest first, and are decompressed again if they are needed.
const (
	keptSpools     = 64
	keptSpoolBytes = 2 << 30
)

// spools gives random access to compressed images. A stream is decompressed completely on first use, so its checksum is verified
// before any image is returned. The result is kept in an unlinked temporary file, which takes no memory and cannot be left behind.
type spools struct {
	dir string

	mu     sync.Mutex
	filled []*spool
	bytes  int64
}

// spool is one compressed stream of images.
type spool struct {
	fill func(emit func(image []byte) error) error
	file *os.File // nil until it is filled
	ends []int64  // of the images, after a leading 0
}

// reader returns the read function of count images, which fill passes to emit in order.
func (all *spools) reader(count int, fill func(emit func(image []byte) error) error) func(b []byte, i int) ([]byte, error) {
	s := &spool{fill: fill}
	var failed error
	return func(b []byte, i int) ([]byte, error) {
		all.mu.Lock()
		defer all.mu.Unlock()
		if s.file == nil && failed == nil {
			failed = all.load(s, count)
		}
		if failed != nil {
			return b, failed
		}
		return appendAt(b, s.file, s.ends[i], s.ends[i+1]-s.ends[i])
	}
}

func (all *spools) load(s *spool, count int) error {
	// The newest two always stay: concurrent readers straddle the boundary between them.
	for len(all.filled) > 1 && (len(all.filled) >= keptSpools || all.bytes > keptSpoolBytes) {
		old := all.filled[0]
		old.file.Close()
		all.filled, all.bytes, old.file = all.filled[1:], all.bytes-old.ends[len(old.ends)-1], nil
	}
	f, err := os.CreateTemp(all.dir, ".mp-spool") // the temporary folder may be in memory
	if err != nil {
		if f, err = os.CreateTemp("", "mp-spool"); err != nil {
			return err
		}
	}
	os.Remove(f.Name())
	w, size := bufio.NewWriterSize(f, 1<<20), int64(0)
	s.ends = append(s.ends[:0], 0)
	err = s.fill(func(image []byte) error {
		size += int64(len(image))
		s.ends = append(s.ends, size)
		_, err := w.Write(image)
		return err
	})
	if err == nil && len(s.ends) != count+1 {
		err = fmt.Errorf("%d images instead of %d", len(s.ends)-1, count)
	}
	if err == nil {
		err = w.Flush()
	}
	if err != nil {
		f.Close()
		return corrupt(err)
	}
	s.file, all.filled, all.bytes = f, append(all.filled, s), all.bytes+size
	return nil
}

func appendAt(b []byte, r io.ReaderAt, offset, size int64) ([]byte, error) {
	start := len(b)
	b = slices.Grow(b, int(size))[:start+int(size)]
	if n, err := r.ReadAt(b[start:], offset); n < int(size) {
		return b[:start], corrupt(err)
	}
	return b, nil
}
