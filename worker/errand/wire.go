package errand

import (
	"encoding/gob"
	"fmt"
	"slices"

	"mp/model"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// A client sends a setup and then one Part at a time; the worker sends replies. Both run the same version of mp, so the values travel as gob.
type (
	setup struct {
		Version, Precision string
		Threads            int
		Networks           []weights
	}
	weights struct {
		Arch, Graph string
		Arrays      map[string]model.Array
	}
	reply struct{ Found *Found } // nil: the worker is making progress
)

// maxValueBytes bounds the networks, a batch, and its result.
const maxValueBytes = 4 << 30

type partStream interface {
	Send(*mppb.FilePart) error
	Recv() (*mppb.FilePart, error)
}

// wire carries values over a stream, in checksummed chunks. It is for one goroutine, and useless after an error.
type wire struct {
	stream  partStream
	moved   func() // called for every chunk
	encoder *gob.Encoder
	decoder *gob.Decoder
	unread  []byte
	size    int // received since the last value
}

func newWire(s partStream, moved func()) *wire {
	w := &wire{stream: s, moved: moved}
	w.encoder, w.decoder = gob.NewEncoder(w), gob.NewDecoder(w)
	return w
}

func (w *wire) receive(value any) error {
	w.size = 0
	return w.decoder.Decode(value)
}

func (w *wire) Write(p []byte) (int, error) {
	for data := range slices.Chunk(p, mppb.PartBytes) {
		if err := w.stream.Send(&mppb.FilePart{Data: slices.Clone(data), Crc32C: client.Checksum(data)}); err != nil {
			return 0, err
		}
		w.moved()
	}
	return len(p), nil
}

func (w *wire) Read(p []byte) (int, error) {
	for len(w.unread) == 0 {
		chunk, err := w.stream.Recv()
		if err != nil {
			return 0, err
		}
		if client.Checksum(chunk.Data) != chunk.Crc32C {
			return 0, fmt.Errorf("checksum mismatch in a chunk of %d bytes", len(chunk.Data))
		}
		if w.size += len(chunk.Data); w.size > maxValueBytes {
			return 0, fmt.Errorf("the models, a batch or its result exceed %d GiB", maxValueBytes>>30)
		}
		w.unread = chunk.Data
		w.moved()
	}
	n := copy(p, w.unread)
	w.unread = w.unread[n:]
	return n, nil
}

// check reports a part that does not fit so many networks.
func (p Part) check(networks int) error {
	if len(p.Order.Inputs) != networks {
		return fmt.Errorf("%d input specifications for %d networks", len(p.Order.Inputs), networks)
	}
	for _, in := range p.Order.Inputs {
		if err := in.Validate(); err != nil {
			return err
		}
	}
	if n, size := len(p.IDs), p.Order.Inputs[0].Size; n == 0 || len(p.Labels) != n || len(p.Pixels) != 3*n*size*size {
		return fmt.Errorf("a batch of %d images of %d px has %d labels and %d bytes", n, size, len(p.Labels), len(p.Pixels))
	}
	return nil
}

// check reports a result that does not fit its part.
func (f *Found) check(p Part) error {
	n, in := len(p.IDs), p.Order.Inputs[0]
	if slices.ContainsFunc([]int{len(f.Clean), len(f.After), len(f.Linf), len(f.L2), len(f.L1)}, func(k int) bool { return k != n }) ||
		slices.ContainsFunc([]int{len(f.Rounded), len(f.Targets), len(f.Smallest)}, func(k int) bool { return k != n && k != 0 }) ||
		slices.ContainsFunc(slices.Concat(f.Clean, f.After), func(top []int) bool { return len(top) == 0 }) ||
		slices.ContainsFunc(f.Kept, func(i int) bool { return i < 0 || i >= n }) || len(f.Images) != len(f.Kept)*in.Channels*in.Size*in.Size {
		return fmt.Errorf("invalid result for %d images", n)
	}
	return nil
}
