// Package loader prepares batches of augmented images ahead of their use, in the order of a data.Sampler. It must never import ops: a
// batch is plain memory. Start reading at Loader.
package loader

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"mp/data"
	"mp/data/augment"
	"mp/data/input"
	"mp/ops/pixel"
)

// ErrEnd is returned by Loader.Next when every batch has been delivered.
var ErrEnd = errors.New("no more batches")

var errClosed = errors.New("load images: the loader is closed")

// Images is what a loader reads: a Pack. Its methods are called from several goroutines at once and must not change what
// they returned before.
type Images interface {
	Len() int
	Classes() []string
	// Label returns the class of image i, -1 where it is unknown.
	Label(i int) int
	// Records returns the pixels of all images, RecordBytes each, unless they are Sized.
	Records() []byte
	// Check verifies images before their first use.
	Check(ids []int32) error
}

// Sized are Images whose records have a side of their own, and perhaps are made when they are wanted.
type Sized interface {
	Images
	// Side is the width and height of each record in pixels.
	Side() int
	// Read writes the records of images ids to to, one after another. It is for those whose Records returns nil.
	Read(ids []int32, to []byte) error
}

// mapped are Images in a file, which can be damaged at any time.
type mapped interface {
	// Recheck verifies images after they were read.
	Recheck(ids []int32) error
}

// Config says what a Loader delivers.
type Config struct {
	Images  Images
	Sampler *data.Sampler
	Recipe  augment.Recipe // its From is filled in for Images that are Sized
	Seed    uint64         // of augmentation, mixing and keys

	// Shards is into how many parts a step's batch is cut, 1 where it is 0; Mine are those delivered, in this order: all
	// where it is nil.
	Shards int
	Mine   []int

	// The first batch is of step FirstStep of epoch FirstEpoch, the last one the last of epoch Epochs-1.
	FirstEpoch, FirstStep int
	Epochs                int

	// Size is the side of the images of an epoch, and MaxSize the largest it returns; nil and 0 mean ImageSize.
	Size    func(epoch int) int
	MaxSize int

	// Mean and Std normalise the images, per channel; nil means ImageNet's. With one value each the batches are of one channel.
	Mean, Std []float64

	Form         Form
	Resident     [sha256.Size]byte // of Ordered batches: the content hash under which the device keeps Images
	Stage        Stage             // of Raw batches; nil: plain memory
	BFloat16     bool              // float32 where false
	ChannelsLast bool

	Workers int // goroutines that prepare batches; 0: one for each processor
	Ahead   int // batches prepared or held at a time; 0: twice Workers, and at least all of one step and one more
}

// Loader prepares batches ahead of their use and delivers them in order: step by step, and in a step shard by shard. What it
// delivers does not depend on the number of goroutines. After each slot of its ring was used once, nothing is allocated,
// except by a validation that scales or a recipe that renders.
type Loader struct {
	c     Config
	steps int // of an epoch
	total int // batches to deliver

	classes int

	slots []*Batch    // batch seq is prepared in slots[seq % len(slots)]
	work  chan *Batch // slots to fill, each with the seq it is to hold

	next   int // seq that Next returns; of the caller's goroutine
	broken error

	stop    chan struct{}
	stopped sync.Once
	running sync.WaitGroup
}

// New checks the configuration, allocates the ring and starts to fill it. Close the loader.
func New(c Config) (*Loader, error) {
	l, err := newLoader(c)
	if err != nil {
		return nil, err
	}
	c = l.c
	most := (c.Sampler.BatchSize()-1)/c.Shards + 1
	for i := range min(c.Ahead, l.total) {
		b, err := l.newSlot(most)
		if err != nil {
			l.free()
			return nil, err
		}
		b.seq = i
		l.slots = append(l.slots, b)
	}
	l.work = make(chan *Batch, len(l.slots))
	for _, b := range l.slots {
		l.work <- b
	}
	for range min(c.Workers, len(l.slots)) {
		l.running.Go(l.fillAll)
	}
	return l, nil
}

// newLoader fills in what the configuration leaves out and checks it.
func newLoader(c Config) (*Loader, error) {
	c.Shards = max(c.Shards, 1)
	if c.Mine == nil {
		for i := range c.Shards {
			c.Mine = append(c.Mine, i)
		}
	}
	if c.Size == nil {
		c.Size, c.MaxSize = func(int) int { return data.ImageSize }, data.ImageSize
	}
	if c.Mean == nil {
		in := input.Default(0)
		c.Mean, c.Std = in.Mean, in.Std
	}
	if s, ok := c.Images.(Sized); ok {
		c.Recipe.From = s.Side()
	}
	if c.Form == Ordered && c.Recipe.Renders() { // the device's copy of the pack is of no use
		c.Form = Raw
	}
	if c.Form != Ordered {
		c.Resident = [sha256.Size]byte{}
	}
	if c.Stage == nil || c.Form != Raw {
		c.Stage = ownMemory{}
	}
	if c.Workers < 1 {
		c.Workers = runtime.GOMAXPROCS(0)
	}
	if c.Ahead < 1 {
		c.Ahead = max(2*c.Workers, len(c.Mine)+1)
	}
	l := &Loader{c: c, steps: c.Sampler.Steps(), classes: len(c.Images.Classes()), stop: make(chan struct{})}
	done := c.FirstEpoch*l.steps + c.FirstStep
	all := c.Epochs * l.steps
	switch {
	case c.Images.Len() != c.Sampler.ListLen():
		return nil, data.Errorf("load images: %d of them but a sampler for %d", c.Images.Len(), c.Sampler.ListLen())
	case len(c.Mine) == 0:
		return nil, data.Errorf("load images: no shard to deliver")
	case c.FirstEpoch < 0 || c.FirstStep < 0 || done > all:
		return nil, data.Errorf("load images: from step %d of epoch %d, but there are %d epochs of %d steps", c.FirstStep, c.FirstEpoch, c.Epochs, l.steps)
	case c.MaxSize < 1 || c.MaxSize > 1024:
		return nil, data.Errorf("invalid image size %d: choose 1 to 1024", c.MaxSize)
	case c.Recipe.Name == "":
		return nil, data.Errorf("load images: no recipe")
	case c.Ahead < len(c.Mine):
		return nil, data.Errorf("load images: %d batches ahead, but a step has %d", c.Ahead, len(c.Mine))
	}
	for _, s := range c.Mine {
		if s < 0 || s >= c.Shards {
			return nil, data.Errorf("load images: shard %d of %d", s, c.Shards)
		}
	}
	l.total = (all - done) * len(c.Mine)
	return l, nil
}

// newSlot allocates a batch of up to n images.
func (l *Loader) newSlot(n int) (*Batch, error) {
	b := &Batch{Channels: len(l.c.Mean), loader: l, ready: make(chan struct{}, 1)}
	bytes := n * l.spec(l.c.MaxSize).Bytes()
	if l.c.Form != Finished {
		bytes = n * l.c.Recipe.Room(l.c.MaxSize)
	}
	var err error
	if b.room, b.free, err = l.c.Stage.Room(bytes); err != nil {
		return nil, fmt.Errorf("allocate a batch of %d images, %d bytes: %w", n, bytes, err)
	}
	b.Draws, b.Labels, b.Keys = make([]int32, 0, n), make([]int64, 0, n), make([]uint64, 0, n)
	b.IDs, b.Warps = make([]int32, 0, n), make([]pixel.Warp, 0, n)
	if l.c.Form != Finished {
		b.dense = b.room
	}
	if l.c.Recipe.Mixes() {
		b.soft = make([]float32, n*l.classes)
	}
	return b, nil
}

func (l *Loader) spec(size int) pixel.OutSpec {
	s := pixel.OutSpec{From: l.c.Recipe.From, Size: size, DType: pixel.F32, Layout: pixel.NCHW}.Normalised(l.c.Mean, l.c.Std)
	if l.c.BFloat16 {
		s.DType = pixel.BF16
	}
	if l.c.ChannelsLast {
		s.Layout = pixel.NHWC
	}
	return s
}

// Next returns the next batch, blocking until it is prepared. The caller releases it; as many as the ring has slots may be
// held at once; with more, Next blocks for ever. For one goroutine. After an error every later call returns the same one,
// unless it was the context's.
func (l *Loader) Next(ctx context.Context) (*Batch, error) {
	if l.broken != nil {
		return nil, l.broken
	}
	select {
	case <-l.stop:
		return nil, errClosed
	default:
	}
	if l.next >= l.total {
		return nil, ErrEnd
	}
	b := l.slots[l.next%len(l.slots)]
	select {
	case <-b.ready:
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-l.stop:
		return nil, errClosed
	}
	if b.err != nil {
		l.broken = b.err
		return nil, b.err
	}
	l.next++
	b.held.Store(true)
	return b, nil
}

// Close stops the goroutines, waits for them and frees the memory of all batches. A second call does nothing.
func (l *Loader) Close() {
	l.stopped.Do(func() {
		close(l.stop)
		l.running.Wait()
		l.free()
	})
}

func (l *Loader) free() {
	for _, b := range l.slots {
		b.X, b.Records = nil, nil
		l.c.Stage.Emptied(b.room)
		b.free()
	}
}

// fillAll fills slots until the loader is closed.
func (l *Loader) fillAll() {
	for {
		select {
		case <-l.stop:
			return
		case b := <-l.work:
			l.c.Stage.Emptied(b.room)
			b.err = l.fill(b)
			if images, ok := l.c.Images.(mapped); ok && !b.IsResident() {
				b.err = cmp.Or(images.Recheck(b.IDs), b.err) // damage also explains an image that cannot be decoded
			}
			if b.err == nil {
				b.err = l.c.Stage.Filled(b.Records)
			}
			b.ready <- struct{}{}
		}
	}
}

// fill prepares batch b.seq.
func (l *Loader) fill(b *Batch) error {
	c := &l.c
	step := c.FirstEpoch*l.steps + c.FirstStep + b.seq/len(c.Mine)
	b.Epoch, b.Step, b.Shard = step/l.steps, step%l.steps, c.Mine[b.seq%len(c.Mine)]
	b.Size = c.Size(b.Epoch)
	if b.Size < 1 || b.Size > c.MaxSize {
		return data.Errorf("load images of epoch %d: image size %d exceeds the limit of %d", b.Epoch, b.Size, c.MaxSize)
	}
	b.Spec = l.spec(b.Size)
	b.Draws = c.Sampler.AppendShard(b.Draws[:0], b.Epoch, b.Step, b.Shard, c.Shards)
	b.IDs = c.Sampler.AppendShown(b.IDs[:0], b.Epoch, b.Draws)
	if err := c.Images.Check(b.IDs); err != nil {
		return fmt.Errorf("load step %d of epoch %d: %w", b.Step, b.Epoch, err)
	}
	b.Labels, b.Keys, b.Warps = b.Labels[:0], b.Keys[:0], b.Warps[:0]
	for i, id := range b.IDs {
		draw := b.Draws[i] // an image that comes again in an epoch looks otherwise
		keys := data.Seeded([]uint64{c.Seed, uint64(b.Epoch), uint64(draw), data.PurposeLayers})
		b.Keys = append(b.Keys, keys.Uint64())
		b.Labels = append(b.Labels, int64(c.Images.Label(int(id))))
		b.Warps = append(b.Warps, c.Recipe.Draw(c.Seed, b.Epoch, draw, b.Size))
	}
	c.Recipe.Mix(c.Seed, b.Epoch, b.Step, b.Shard, b.Warps, b.Size)
	b.Soft = nil
	if c.Recipe.Mixes() {
		if err := b.soften(l.classes); err != nil {
			return err
		}
	}
	b.Records, b.Index, b.Resident = c.Images.Records(), b.IDs, c.Resident
	made := false
	if s, ok := c.Images.(Sized); ok && b.Records == nil {
		made = true
		b.gathered()
		if err := s.Read(b.IDs, b.Records); err != nil {
			return fmt.Errorf("load step %d of epoch %d: %w", b.Step, b.Epoch, err)
		}
	}
	switch {
	case c.Recipe.ScalesFirst(b.Size):
		if err := b.scaled(&c.Recipe); err != nil {
			return fmt.Errorf("load step %d of epoch %d: %w", b.Step, b.Epoch, err)
		}
	case c.Recipe.Renders():
		shard := augment.Shard{Seed: c.Seed, Epoch: b.Epoch, Size: b.Size, Records: b.Records, Index: b.Index, Draws: b.Draws, Warps: b.Warps}
		b.Spec.From = b.Size
		b.gathered()
		if err := c.Recipe.Render(b.Records, shard); err != nil {
			return fmt.Errorf("load step %d of epoch %d: %w", b.Step, b.Epoch, err)
		}
	case c.Form == Raw && !made:
		all, size := b.Records, b.Spec.RecordBytes()
		b.gathered()
		for i, id := range b.IDs {
			copy(b.Records[i*size:(i+1)*size], all[int(id)*size:])
		}
	}
	if c.Form != Finished {
		return nil
	}
	b.X = b.room[:len(b.IDs)*b.Spec.Bytes()]
	return pixel.Gather(b.X, b.Records, b.Index, b.Warps, b.Spec)
}

// gathered makes room for the batch's records one after another.
func (b *Batch) gathered() {
	size := b.Spec.RecordBytes()
	if len(b.dense) < len(b.IDs)*size {
		b.dense = make([]byte, max(len(b.IDs), cap(b.Draws))*size)
	}
	for i := len(b.count); i < len(b.IDs); i++ {
		b.count = append(b.count, int32(i))
	}
	b.Records, b.Index, b.Resident = b.dense[:len(b.IDs)*size], b.count[:len(b.IDs)], [sha256.Size]byte{}
}

// scaled scales the batch's records beforehand and leaves their warps nothing to do.
func (b *Batch) scaled(p *augment.Recipe) error {
	all, ids := b.Records, b.Index
	b.Spec.From = b.Size
	b.gathered()
	if err := p.ScaleFirst(b.Records, all, ids, b.Warps, b.Size); err != nil {
		return err
	}
	for i := range b.Warps {
		b.Warps[i] = pixel.IdentityOf(b.Size, b.Size)
	}
	return nil
}

// soften writes what each image shows of each class into Soft.
func (b *Batch) soften(classes int) error {
	b.Soft = b.soft[:len(b.IDs)*classes]
	clear(b.Soft)
	for i := range b.Warps {
		own, mate := b.Labels[i], b.Labels[b.Warps[i].Mate]
		if own < 0 || mate < 0 {
			return data.Errorf("mix images %d and %d: the class of one is unknown", b.IDs[i], b.IDs[b.Warps[i].Mate])
		}
		share := augment.OwnShare(&b.Warps[i], b.Size)
		b.Soft[i*classes+int(own)] += share
		b.Soft[i*classes+int(mate)] += 1 - share
	}
	return nil
}
