package pack

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"mp/data"
	"mp/data/layout"
	"mp/internal/plain"
	"mp/ops/pixel"
)

const (
	decodeBatch = 32       // images of 128x128 for each call of a Decoder: 1.5 MiB of pixels, so a core's cache keeps them
	readAhead   = 32 << 20 // bytes of files that a goroutine holds before it decodes them
	maxListed   = 20       // bad files named in one error
)

// decoding reads and decodes the images that entries name.
type decoding struct {
	root    *layout.Root
	entries []data.Entry
	decoder Decoder               // nil: the program's own
	side    int                   // of the records; 0: 128
	workers int                   // goroutines; 0 means one for each processor
	done    func(done, total int) // called by one goroutine at a time; may be nil

	// known says of image i, before its file is read (file is nil) and again with what the file holds, that its pixels are not needed.
	// Nil: all are.
	known func(i int, file []byte) bool
	sums  bool // fill in decoded.sums
	keep  bool // JPEG files that are of the records' size, in decoded.jpegs
}

// decoded is a batch of images on its way through one goroutine. The files are there while they are decoded.
type decoded struct {
	first  int                 // index of the first
	errs   []error             // ErrData, naming the file; nil where all is well
	known  []bool              // it was not decoded
	sums   [][sha256.Size]byte // of decoding.sums: of each file that was read
	pixels []byte              // len(errs) records

	jpegs [][]byte // of decoding.keep; nil elsewhere
	files []byte   // memory for files
}

// ownDecoder reads every kind of picture that people have.
type ownDecoder struct{ window pixel.Window } // zero: pixel.Square

func (d ownDecoder) Decode(files [][]byte, side int, dst []byte) []error {
	return cmp.Or(d.window, pixel.Square(side)).Decode(files, dst)
}

// run calls visit for every batch, from several goroutines, in no order. A batch is overwritten after visit returns. The context of visit
// ends when any of them fails.
func (d *decoding) run(ctx context.Context, visit func(context.Context, *decoded) error) error {
	workers := d.workers
	if workers < 1 {
		workers = runtime.GOMAXPROCS(0)
	}
	if d.side == 0 {
		d.side = data.ImageSize
	}
	if d.decoder == nil {
		d.decoder = ownDecoder{}
	}
	batch := max(decodeBatch*data.RecordBytes/data.ImageBytes(d.side), 1)
	var next atomic.Int64
	var mu sync.Mutex
	done := 0
	g, ctx := errgroup.WithContext(ctx)
	for range workers {
		g.Go(func() error {
			var b decoded
			for {
				first := int(next.Add(int64(batch))) - batch
				if first >= len(d.entries) {
					return nil
				}
				if err := ctx.Err(); err != nil {
					return err
				}
				n := min(batch, len(d.entries)-first)
				if err := d.load(&b, first, n); err != nil {
					return err
				}
				if err := visit(ctx, &b); err != nil {
					return err
				}
				mu.Lock()
				done += n
				if d.done != nil {
					d.done(done, len(d.entries))
				}
				mu.Unlock()
			}
		})
	}
	return g.Wait()
}

// load reads and decodes n images into b. The error is for what is no fault of an image.
func (d *decoding) load(b *decoded, first, n int) error {
	size := data.ImageBytes(d.side)
	b.first, b.errs, b.known, b.sums, b.jpegs = first, make([]error, n), make([]bool, n), make([][sha256.Size]byte, n), make([][]byte, n)
	if cap(b.pixels) < n*size {
		b.pixels = make([]byte, n*size)
	}
	b.pixels = b.pixels[:n*size]
	for from := 0; from < n; {
		to, err := d.read(b, from)
		if err != nil {
			return err
		}
		from = to
	}
	return nil
}

// read reads the files of b from one on, as many as fit in readAhead, decodes them and returns which is next.
func (d *decoding) read(b *decoded, from int) (next int, err error) {
	b.files = b.files[:0]
	var ends []int
	for next = from; next < len(b.errs) && len(b.files) < readAhead; next++ {
		at := b.first + next
		if d.known != nil && d.known(at, nil) {
			b.known[next] = true
		} else {
			start := len(b.files)
			b.files, b.errs[next] = d.root.Source(d.entries[at].Name).Append(b.files)
			if err := b.errs[next]; err != nil && !errors.Is(err, data.ErrData) {
				return next, err
			}
			if b.errs[next] == nil && d.sums {
				b.sums[next] = sha256.Sum256(b.files[start:])
			}
			if b.errs[next] == nil && d.known != nil && d.known(at, b.files[start:]) {
				b.known[next], b.files = true, b.files[:start]
			}
		}
		ends = append(ends, len(b.files))
	}
	// What is neither known nor bad is decoded, as many in one call as lie one after another.
	size, start := data.ImageBytes(d.side), 0
	var run [][]byte
	flush := func(end int) {
		first := end - len(run)
		for i, err := range d.decoder.Decode(run, d.side, b.pixels[first*size:end*size]) {
			if err != nil {
				b.errs[first+i] = data.Errorf("%s: %w", d.root.Path(d.entries[b.first+first+i].Name), err)
			}
		}
		run = run[:0]
	}
	for i, end := range ends {
		file := b.files[start:end:end]
		start = end
		if b.known[from+i] || b.errs[from+i] != nil {
			if len(run) > 0 {
				flush(from + i)
			}
			continue
		}
		run = append(run, file)
		if d.keep && isJPEG(file, d.side) {
			b.jpegs[from+i] = bytes.Clone(file)
		}
	}
	if len(run) > 0 {
		flush(next)
	}
	return next, nil
}

// badFiles gathers the files that cannot be used: it counts all and keeps the first by index. Safe for concurrent use.
type badFiles struct {
	mu    sync.Mutex
	count int
	first []badFile
}

type badFile struct {
	index int
	err   error
}

func (b *badFiles) add(index int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.count++
	at, _ := slices.BinarySearchFunc(b.first, index, func(f badFile, i int) int { return f.index - i })
	if at == maxListed {
		return
	}
	b.first = slices.Insert(b.first, at, badFile{index, err})
	b.first = b.first[:min(len(b.first), maxListed)]
}

// lines returns what is wrong with the first bad files, a line each.
func (b *badFiles) lines() []string {
	var lines []string
	for _, f := range b.first {
		lines = append(lines, plain.Escape(f.err.Error()))
	}
	return lines
}

// err is nil when all files are good, else an ErrData that lists the first bad ones and says what to do.
func (b *badFiles) err(doing, advice string, total int) error {
	if b.count == 0 {
		return nil
	}
	var s strings.Builder
	fmt.Fprintf(&s, "%s: %d of %d files cannot be used:", doing, b.count, total)
	for _, line := range b.lines() {
		s.WriteString("\n  " + line)
	}
	if more := b.count - len(b.first); more > 0 {
		fmt.Fprintf(&s, "\n  and %d more", more)
	}
	s.WriteString("\n" + advice)
	return data.Errorf("%s", s.String())
}
