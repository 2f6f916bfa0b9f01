package loader

import (
	"crypto/sha256"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"mp/data/augment"
	"mp/ops/pixel"
)

// Form specifies how much of the preprocessing the loader does, and so what a batch contains.
type Form int

const (
	// FormNormalized batches contain normalised images, ready for a network.
	FormNormalized Form = iota
	// FormRecords batches contain records and warps, for a device that runs pixel.Gather itself.
	FormRecords
	// FormIndices batches contain indices and warps, for a device that keeps a copy of the entire pack.
	FormIndices
)

// Stage provides the staging buffers from which a device copies the records of a batch. It must be
// safe for concurrent use.
type Stage interface {
	// Alloc allocates a buffer outside the Go heap for the records of one batch. free releases it.
	Alloc(bytes int) (memory []byte, free func(), err error)
	// MarkReady signals that records, a prefix of a buffer, are ready to copy. They do not change
	// until the buffer is invalidated.
	MarkReady(records []byte) error
	// Invalidate signals that the records in buf, if any, are about to be overwritten.
	Invalidate(buf []byte)
}

// hostStage is a Stage of ordinary host memory. It does not prefetch to a device.
type hostStage struct{}

func (hostStage) Alloc(bytes int) (memory []byte, free func(), err error) {
	memory, err = unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, nil, err
	}
	_ = unix.Madvise(memory, unix.MADV_HUGEPAGE)           // optional optimisation
	return memory, func() { _ = unix.Munmap(memory) }, nil // an error is not actionable
}

func (hostStage) MarkReady([]byte) error { return nil }
func (hostStage) Invalidate([]byte)      {}

// Batch is one shard of one step: N images of Size x Size pixels. The loader owns it and lends it
// to the caller until Release. Its contents are a pure function of (seed, epoch, step, shard).
type Batch struct {
	Epoch, Step, Shard int
	Size               int // width and height of the images
	Channels           int // channels of the model's input; X is always RGB
	// X holds the normalised images as float32 or bfloat16, in NCHW or NHWC layout. It is outside
	// the Go heap and aligned to 4096 bytes. If the device does the preprocessing (see Form), X is
	// nil and the images are the result of pixel.Gather on Records, Index, Warps and Spec, which
	// stay valid until Release.
	X       []byte
	Records []byte // of the entire pack, or one per element of Index
	Index   []int32
	Warps   []pixel.Warp
	Spec    pixel.OutSpec
	IDs     []int32   // [N] image IDs in the pack
	Draws   []int32   // [N] draws of the epoch; equal to IDs without class balancing or a second dataset
	Labels  []int64   // [N] class indices, -1 if unknown
	Soft    []float32 // [N, classes] soft targets; nil if the recipe does not mix
	Keys    []uint64  // [N] per-sample seeds for stochastic layers

	// Views are the same samples with other augmentations, which the caller has taken from other loaders.
	Views []*Batch

	Resident [sha256.Size]byte // hash of the pack if Records is all of it and the device has a copy; else zero

	softBuf []float32 // backs Soft
	buf     []byte    // backs X or the staged records
	free    func()    // frees buf

	denseBuf   []byte  // backs contiguous copies of the batch's records
	denseIndex []int32 // 0, 1, 2, ...: the Index for denseBuf

	loader *Loader
	recipe augment.Recipe // see Loader.recipeAt
	seq    int            // index in delivery order
	err    error
	ready  chan struct{} // signals that the batch is filled, or that err is set
	lent   atomic.Bool   // the caller of Next has not released it yet
}

// IsResident reports whether the device has the batch's records already.
func (b *Batch) IsResident() bool { return b.Resident != [sha256.Size]byte{} }

// BFloat16 reports whether X holds bfloat16 values.
func (b *Batch) BFloat16() bool { return b.Spec.DType == pixel.BF16 }

// ChannelsLast reports whether X has NHWC layout.
func (b *Batch) ChannelsLast() bool { return b.Spec.Layout == pixel.NHWC }

// Release returns the batch and its Views to their loaders, which may overwrite them at once. A second call panics.
func (b *Batch) Release() {
	if !b.lent.CompareAndSwap(true, false) {
		panic("data: a batch was released twice")
	}
	for _, view := range b.Views {
		view.Release()
	}
	b.Views = nil
	b.seq += len(b.loader.slots)
	if b.seq < b.loader.total {
		b.loader.work <- b // never blocks: the channel has capacity for every batch
	}
}
