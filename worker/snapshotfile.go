package worker

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"sync"

	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics/score"
	"mp/worker/train"
)

// A snapshot is a copy of the training state that a worker sends to another. Serialized, it
// consists of the header's length (eight bytes, little-endian), the header as JSON, and the
// tensors' data in the header's order. Each section starts at a multiple of sectionAlign. Equal
// states serialize to equal bytes.
const sectionAlign = 64

// errInvalidSnapshot is wrapped by the errors of decodeSnapshot.
var errInvalidSnapshot = errors.New("not a training state")

// snapshotHeader holds everything in a snapshot except the tensors' data.
type snapshotHeader struct {
	Position    train.Position `json:"At"`
	Best        bestHeader
	LastVal     wireTally `json:"Last"` // metrics of the last validation; a wireTally is the JSON form of a tally
	Clean       wireTally // of the held-out images
	Robust      wireTally // of the attacked held-out images
	ClassMetric float64   `json:",omitempty"` // of the last validation
	Ledger      train.Ledger
	Meta        checkpoint.Meta
	Model       []tensorHeader
	Optimizer   []tensorHeader
	BestWeights []tensorHeader `json:"BestTensor"`

	KeepsClassNumbers bool `json:",omitempty"`
}

// bestHeader is a train.Best without its weights. Floats are stored as bits, because JSON cannot represent NaN or Inf.
type bestHeader struct {
	Images, Epoch    int
	Step             int `json:"Update"`
	Loss, Top1, Top5 uint64
}

func toBestHeader(b train.Best) bestHeader {
	return bestHeader{
		Images: b.Images, Epoch: b.Epoch, Step: b.Step,
		Loss: math.Float64bits(b.Loss), Top1: math.Float64bits(b.Top1), Top5: math.Float64bits(b.Top5),
	}
}

func (h bestHeader) best() train.Best {
	s := score.Score{Images: h.Images, Loss: math.Float64frombits(h.Loss), Top1: math.Float64frombits(h.Top1), Top5: math.Float64frombits(h.Top5)}
	return train.Best{Score: s, Epoch: h.Epoch, Step: h.Step}
}

type tensorHeader struct {
	Name  string
	DType int
	Shape []int64
	Bytes int
}

func toTensorHeaders(tensors []checkpoint.Tensor) []tensorHeader {
	var out []tensorHeader
	for _, t := range tensors {
		out = append(out, tensorHeader{Name: t.Name, DType: int(t.DType), Shape: t.Shape, Bytes: len(t.Data)})
	}
	return out
}

// snapshotFile is a serialized snapshot that is read in parts: here, chunks of mppb.PartBytes
// bytes. It is safe for concurrent use.
type snapshotFile struct {
	sections []section
	size     int64
	digest   func() [sha256.Size]byte // computed at the first call
}

// section is a range of a snapshotFile.
type section struct {
	offset int64
	checkpoint.Tensor
}

// newSnapshotFile serializes a snapshot without copying its tensors.
func newSnapshotFile(s *train.Snapshot) (*snapshotFile, error) {
	history := &s.History
	header, err := json.Marshal(snapshotHeader{
		Position: s.Position, Best: toBestHeader(history.Best), Ledger: history.Ledger, Meta: s.State.Meta, ClassMetric: history.LastClassMetric,
		LastVal: toWireTally(history.LastVal), Clean: toWireTally(history.LastHeldOut.Clean), Robust: toWireTally(history.LastHeldOut.Robust),
		Model: toTensorHeaders(s.State.Model), Optimizer: toTensorHeaders(s.State.Optimizer), BestWeights: toTensorHeaders(history.Best.Weights),
		KeepsClassNumbers: history.KeepsClassNumbers,
	})
	if err != nil {
		return nil, fmt.Errorf("encode the snapshot header: %w", err)
	}
	f := &snapshotFile{}
	f.addSection(checkpoint.Tensor{Data: binary.LittleEndian.AppendUint64(nil, uint64(len(header)))})
	f.addSection(checkpoint.Tensor{Data: header})
	for _, tensors := range [][]checkpoint.Tensor{s.State.Model, s.State.Optimizer, history.Best.Weights} {
		for _, t := range tensors {
			f.addSection(t)
		}
	}
	f.digest = sync.OnceValue(f.computeDigest)
	return f, nil
}

func (f *snapshotFile) addSection(t checkpoint.Tensor) {
	f.size = alignSection(f.size)
	f.sections = append(f.sections, section{f.size, t})
	f.size += int64(len(t.Data))
}

func alignSection(offset int64) int64 {
	return (offset + sectionAlign - 1) / sectionAlign * sectionAlign
}

func (f *snapshotFile) computeDigest() (sum [sha256.Size]byte) {
	h := sha256.New()
	buffer := make([]byte, mppb.PartBytes)
	for n := range f.numParts() {
		h.Write(f.readPart(n, buffer))
	}
	h.Sum(sum[:0])
	return sum
}

func (f *snapshotFile) numParts() int { return int((f.size + mppb.PartBytes - 1) / mppb.PartBytes) }

// readPart copies part n into buffer, which must have mppb.PartBytes bytes, and returns the filled prefix.
func (f *snapshotFile) readPart(n int, buffer []byte) []byte {
	from := int64(n) * mppb.PartBytes
	out := buffer[:min(f.size-from, mppb.PartBytes)]
	clear(out)
	to := from + int64(len(out))
	for _, s := range f.sections {
		if end := s.offset + int64(len(s.Data)); end <= from || s.offset >= to {
			continue
		}
		if s.offset < from {
			copy(out, s.Data[from-s.offset:])
		} else {
			copy(out[s.offset-from:], s.Data)
		}
		// Drop its memory-mapped pages. The data stays valid.
		checkpoint.Release(s.Tensor)
	}
	return out
}

// decodeSnapshot is the inverse of newSnapshotFile. The result aliases b.
func decodeSnapshot(b []byte) (*train.Snapshot, error) {
	var offset int64
	nextSection := func(n int64) ([]byte, error) {
		offset = alignSection(offset)
		if n < 0 || n > int64(len(b))-offset {
			return nil, fmt.Errorf("%d bytes at %d of %d: %w", n, offset, len(b), errInvalidSnapshot)
		}
		out := b[offset : offset+n : offset+n]
		offset += n
		return out, nil
	}
	length, err := nextSection(8)
	if err != nil {
		return nil, err
	}
	header, err := nextSection(int64(binary.LittleEndian.Uint64(length)))
	if err != nil {
		return nil, err
	}
	var h snapshotHeader
	if err := json.Unmarshal(header, &h); err != nil {
		return nil, fmt.Errorf("%w: %w", errInvalidSnapshot, err)
	}
	s := &train.Snapshot{Position: h.Position, State: &checkpoint.State{Meta: h.Meta}, History: train.History{
		Ledger: h.Ledger, Best: h.Best.best(), LastClassMetric: h.ClassMetric,
		LastVal: h.LastVal.tally(), LastHeldOut: train.HeldOutMetrics{Clean: h.Clean.tally(), Robust: h.Robust.tally()},
		KeepsClassNumbers: h.KeepsClassNumbers,
	}}
	for _, list := range []struct {
		headers []tensorHeader
		tensors *[]checkpoint.Tensor
	}{{h.Model, &s.State.Model}, {h.Optimizer, &s.State.Optimizer}, {h.BestWeights, &s.History.Best.Weights}} {
		for _, t := range list.headers {
			data, err := nextSection(int64(t.Bytes))
			if err != nil {
				return nil, fmt.Errorf("tensor %s: %w", t.Name, err)
			}
			*list.tensors = append(*list.tensors, checkpoint.Tensor{Name: t.Name, DType: checkpoint.DType(t.DType), Shape: t.Shape, Data: data})
		}
	}
	if offset != int64(len(b)) {
		return nil, fmt.Errorf("%d trailing bytes: %w", int64(len(b))-offset, errInvalidSnapshot)
	}
	return s, nil
}
