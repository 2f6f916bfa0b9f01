package loader

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mp/data"
	"mp/data/augment"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/pack"
	"mp/data/preview"
	"mp/ops/pixel"
)

// fakeImages is an in-memory pack.
type fakeImages struct {
	records []byte
	classes int
	damaged int // index of a record whose check fails; -1: none
}

func newFakeImages(n, classes int) *fakeImages { return &fakeImages{datatest.Noise(n, 1), classes, -1} }

func (m *fakeImages) Len() int          { return len(m.records) / data.RecordBytes }
func (m *fakeImages) Classes() []string { return make([]string, m.classes) }
func (m *fakeImages) Label(i int) int   { return i % m.classes }
func (m *fakeImages) Records() []byte   { return m.records }
func (m *fakeImages) Check(ids []int32) error {
	if slices.Contains(ids, int32(m.damaged)) {
		return data.Errorf("record %d is damaged", m.damaged)
	}
	return nil
}

func mustLoader(t testing.TB, c Config) *Loader {
	t.Helper()
	l, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(l.Close)
	return l
}

// trainConfig returns a small configuration with shards, mixing and progressive resizing.
func trainConfig(t testing.TB, m *fakeImages) Config {
	t.Helper()
	s, err := data.NewSampler(5, m.Len(), 8, true)
	if err != nil {
		t.Fatal(err)
	}
	return Config{
		Images: m, Sampler: s, Recipe: mustRecipe(t, "strong"), Seed: 5, Shards: 3, Epochs: 2,
		Size: func(epoch int) int { return 16 + 8*epoch }, MaxSize: 24, ChannelsLast: true, BFloat16: true,
	}
}

// describeBatch formats the contents of a batch. If the loader leaves pixel.Gather to the device,
// it runs it here.
func describeBatch(t testing.TB, b *Batch) string {
	t.Helper()
	x := b.X
	if b.loader.c.Form != FormNormalized {
		if x != nil {
			t.Error("X is set although the device does the preprocessing")
		}
		x = make([]byte, len(b.IDs)*b.Spec.Bytes())
		if err := pixel.Gather(x, b.Records, b.Index, b.Warps, b.Spec); err != nil {
			t.Fatal(err)
		}
	}
	return fmt.Sprintf("%d %d %d %d %v %v %v %v %x", b.Epoch, b.Step, b.Shard, b.Size, b.IDs, b.Labels, b.Soft, b.Keys, x)
}

// drainAll reads all batches, releasing them in groups of hold.
func drainAll(t testing.TB, l *Loader, hold int) []string {
	t.Helper()
	var all []string
	var held []*Batch
	for {
		b, err := l.Next(context.Background())
		if err == ErrEnd {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, describeBatch(t, b))
		if held = append(held, b); len(held) == hold {
			slices.Reverse(held) // release out of order
			for _, b := range held {
				b.Release()
			}
			held = held[:0]
		}
	}
	if _, err := l.Next(context.Background()); err != ErrEnd {
		t.Errorf("after the end: error %v, want ErrEnd", err)
	}
	return all
}

func TestLoaderIsIndependentOfWorkerCount(t *testing.T) {
	c := trainConfig(t, newFakeImages(30, 7))
	want := drainAll(t, mustLoader(t, withWorkers(c, 1, 3)), 1)
	if len(want) != 2*3*3 {
		t.Fatalf("%d batches, want 18", len(want))
	}
	for _, workers := range []int{1, 2, 5} {
		for _, ahead := range []int{3, 7, 40} {
			got := drainAll(t, mustLoader(t, withWorkers(c, workers, ahead)), 3)
			if !slices.Equal(got, want) {
				t.Errorf("%d goroutines, %d ahead: not the same batches as with one", workers, ahead)
			}
		}
	}
}

func withWorkers(c Config, workers, ahead int) Config {
	c.Workers, c.Prefetch = workers, ahead
	return c
}

// All forms yield the same images.
func TestLoaderForms(t *testing.T) {
	m := newFakeImages(30, 7)
	scales := trainConfig(t, m)
	var err error
	if scales.Recipe, err = augment.NewValRecipe(144, "bilinear"); err != nil {
		t.Fatal(err)
	}
	scales.Size, scales.MaxSize = nil, 0
	for name, c := range map[string]Config{"training": trainConfig(t, m), "validation with resize": scales} {
		c.Workers = 2
		want := drainAll(t, mustLoader(t, c), 2)
		for _, form := range []Form{FormRecords, FormIndices} {
			c.Form = form
			l := mustLoader(t, c)
			if got := drainAll(t, l, 2); !slices.Equal(got, want) {
				t.Errorf("%s: images of form %d differ from those that the loader normalises", name, form)
			}
		}
	}
}

// fakeStage copies staged records like a device, and detects changes to them while they are staged.
type fakeStage struct {
	t         *testing.T
	mu        sync.Mutex
	allocated map[*byte]bool   // true until freed
	copies    map[*byte][]byte // of the staged records
	filled    int
}

func (s *fakeStage) Alloc(bytes int) ([]byte, func(), error) {
	memory := make([]byte, bytes)
	s.allocated[&memory[0]] = true
	return memory, func() { s.allocated[&memory[0]] = false }, nil
}

func (s *fakeStage) MarkReady(records []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.filled++
	if s.copies[&records[0]] != nil || !s.allocated[&records[0]] {
		s.t.Error("records were staged in a buffer that is in use or not allocated")
	}
	s.copies[&records[0]] = bytes.Clone(records)
	return nil
}

func (s *fakeStage) Invalidate(buf []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if copied := s.copies[&buf[0]]; !bytes.Equal(copied, buf[:len(copied)]) {
		s.t.Error("staged records changed before they were invalidated")
	}
	delete(s.copies, &buf[0])
}

// Staging does not change the images, and a batch's records stay staged from before its delivery
// until after its release.
func TestLoaderStages(t *testing.T) {
	c := trainConfig(t, newFakeImages(30, 7))
	want := drainAll(t, mustLoader(t, c), 2)
	stage := &fakeStage{t: t, allocated: map[*byte]bool{}, copies: map[*byte][]byte{}}
	c.Form, c.Stage, c.Workers = FormRecords, stage, 3
	l := mustLoader(t, c)
	b, err := l.Next(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	stage.mu.Lock()
	if !bytes.Equal(stage.copies[&b.Records[0]], b.Records) {
		t.Error("a batch was delivered whose records are not staged")
	}
	stage.mu.Unlock()
	got := []string{describeBatch(t, b)}
	b.Release()
	if got = append(got, drainAll(t, l, 2)...); !slices.Equal(got, want) {
		t.Error("staged images differ from those that the loader normalises")
	}
	l.Close()
	if len(stage.copies) > 0 || stage.filled != len(want) {
		t.Errorf("%d of %d batches were staged, %d still are when the loader is closed", stage.filled, len(want), len(stage.copies))
	}
	for _, live := range stage.allocated {
		if live {
			t.Error("a buffer was not freed")
		}
	}
}

// A resumed run, and a worker with a subset of the shards, get the same batches.
func TestLoaderResumesAndSelectsShards(t *testing.T) {
	c := trainConfig(t, newFakeImages(30, 7))
	all := drainAll(t, mustLoader(t, c), 1)
	later := c
	later.FirstEpoch, later.FirstStep = 0, 2
	if got := drainAll(t, mustLoader(t, later), 2); !slices.Equal(got, all[6:]) {
		t.Error("from step 2: not the batches that follow step 1")
	}
	part := c
	part.AssignedShards = []int{2, 0}
	var want []string
	for i := 0; i < len(all); i += 3 {
		want = append(want, all[i+2], all[i])
	}
	if got := drainAll(t, mustLoader(t, part), 2); !slices.Equal(got, want) {
		t.Error("shards 2 and 0: not those batches")
	}
	done := c
	done.FirstEpoch = 2
	if got := drainAll(t, mustLoader(t, done), 1); len(got) != 0 {
		t.Errorf("%d batches after the last epoch", len(got))
	}
}

// Without mixing, the shards concatenate to the batch, and each image occurs once per epoch.
func TestLoaderShards(t *testing.T) {
	c := trainConfig(t, newFakeImages(30, 7))
	c.Recipe = mustRecipe(t, "best")
	var parts, unsharded []byte
	var ids []int32
	collect := func(l *Loader, into *[]byte) {
		for {
			b, err := l.Next(context.Background())
			if err != nil {
				return
			}
			*into = append(*into, b.X...)
			if b.Epoch == 0 && into == &unsharded {
				ids = append(ids, b.IDs...)
			}
			if b.Soft != nil {
				t.Error("soft targets without mixing")
			}
			b.Release()
		}
	}
	collect(mustLoader(t, c), &parts)
	c.Shards = 0
	collect(mustLoader(t, c), &unsharded)
	if !bytes.Equal(parts, unsharded) {
		t.Error("three shards do not concatenate to the batch")
	}
	slices.Sort(ids)
	if len(ids) != 24 || len(slices.Compact(ids)) != 24 {
		t.Errorf("an epoch has images %v", ids)
	}
}

func TestLoaderValidation(t *testing.T) {
	m := newFakeImages(25, 7)
	s, err := data.NewSequentialSampler(25, 10)
	if err != nil {
		t.Fatal(err)
	}
	v, err := augment.NewValRecipe(0, "bilinear")
	if err != nil {
		t.Fatal(err)
	}
	l := mustLoader(t, Config{Images: m, Sampler: s, Recipe: v, Epochs: 1})
	next := 0
	for {
		b, err := l.Next(context.Background())
		if err == ErrEnd {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		want := min(10, 25-next)
		hasAllImages := len(b.IDs) == want && len(b.X) == want*data.RecordBytes*4
		if !hasAllImages || len(b.Labels) != want || len(b.Keys) != want {
			t.Fatalf("step %d: %d images, %d labels, %d bytes, want %d images", b.Step, len(b.IDs), len(b.Labels), len(b.X), want)
		}
		if b.BFloat16() || b.ChannelsLast() || b.Size != data.ImageSize {
			t.Error("want float32 images, NCHW, of 128 pixels")
		}
		for i, id := range b.IDs {
			if int(id) != next || b.Labels[i] != int64(next%7) {
				t.Fatalf("image %d with label %d, want %d with %d", id, b.Labels[i], next, next%7)
			}
			next++
		}
		b.Release()
	}
	if next != 25 {
		t.Errorf("%d images, want 25", next)
	}
}

// Validation batches equal resize, crop and normalisation bit for bit. With bilinear interpolation
// they match the golden file.
func TestLoaderResizesForValidation(t *testing.T) {
	records, bilinear := datatest.GoldenRecords(t)
	m := &fakeImages{records: records, classes: 7, damaged: -1}
	n := m.Len()
	s, err := data.NewSequentialSampler(n, n)
	if err != nil {
		t.Fatal(err)
	}
	for name, how := range map[string]pixel.Interpolation{"nearest": pixel.Nearest, "bilinear": pixel.Bilinear, "bicubic": pixel.Bicubic} {
		v, err := augment.NewValRecipe(144, name)
		if err != nil {
			t.Fatal(err)
		}
		b, err := mustLoader(t, Config{Images: m, Sampler: s, Recipe: v, Epochs: 1}).Next(context.Background())
		if err != nil {
			t.Fatal(err)
		}
		var pixels []byte
		index, warps := make([]int32, n), make([]pixel.Warp, n)
		for i := range n {
			index[i], warps[i] = int32(i), pixel.Identity(data.ImageSize)
			record := pixel.Image{Pix: records[i*data.RecordBytes : (i+1)*data.RecordBytes], W: data.ImageSize, H: data.ImageSize}
			image, err := pixel.Resize(record, 144, 144, how)
			if err == nil {
				image, err = pixel.CropCenter(image, data.ImageSize, data.ImageSize)
			}
			if err != nil {
				t.Fatal(err)
			}
			pixels = append(pixels, image.Pix...)
		}
		if how == pixel.Bilinear && !bytes.Equal(pixels, bilinear) {
			t.Error("the bilinear resize differs from the golden file")
		}
		want := make([]byte, len(b.X))
		if err := pixel.Gather(want, pixels, index, warps, b.Spec); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(b.X, want) {
			t.Errorf("%s: batch differs from resize and crop", name)
		}
		b.Release()
	}
}

func TestLoaderSoftTargets(t *testing.T) {
	c := trainConfig(t, newFakeImages(30, 7))
	c.Shards, c.Recipe.Mixup = 1, 1
	l := mustLoader(t, c)
	for {
		b, err := l.Next(context.Background())
		if err == ErrEnd {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		for i := range b.IDs {
			sum, row := 0.0, b.Soft[i*7:(i+1)*7]
			for k, v := range row {
				isMixedClass := k == int(b.Labels[i]) || k == int(b.Labels[b.Warps[i].Partner])
				if v < 0 || v > 0 && !isMixedClass {
					t.Fatalf("target of image %d is %v; its label is %d", i, row, b.Labels[i])
				}
				sum += float64(v)
			}
			if math.Abs(sum-1) > 1e-6 {
				t.Fatalf("targets of an image sum to %v", sum)
			}
		}
		b.Release()
	}
}

func TestLoaderErrors(t *testing.T) {
	m := newFakeImages(30, 7)
	m.damaged = 17
	c := trainConfig(t, m)
	l := mustLoader(t, c)
	var err error
	for err == nil {
		var b *Batch
		if b, err = l.Next(context.Background()); err == nil {
			b.Release()
		}
	}
	if !datatest.IsDataError(err) || !strings.Contains(err.Error(), "record 17 is damaged") {
		t.Errorf("error %v, want that of the damaged record", err)
	}
	if _, again := l.Next(context.Background()); again != err {
		t.Errorf("then error %v, want the same", again)
	}
	good := trainConfig(t, newFakeImages(30, 7))
	for name, corrupt := range map[string]func(*Config){
		"sampler":       func(c *Config) { c.Images = newFakeImages(29, 7) },
		"shard":         func(c *Config) { c.AssignedShards = []int{3} },
		"no shard":      func(c *Config) { c.AssignedShards = []int{} },
		"start":         func(c *Config) { c.FirstEpoch = 3 },
		"negative":      func(c *Config) { c.FirstStep = -1 },
		"size":          func(c *Config) { c.MaxSize = 5000 },
		"recipe":        func(c *Config) { c.Recipe = augment.Recipe{} },
		"too few ahead": func(c *Config) { c.Prefetch = 2 },
	} {
		c := good
		corrupt(&c)
		if l, err := New(c); !datatest.IsDataError(err) {
			t.Errorf("%s: error %v, want ErrData", name, err)
			if err == nil {
				l.Close()
			}
		}
	}
}

func TestLoaderStops(t *testing.T) {
	l := mustLoader(t, trainConfig(t, newFakeImages(30, 7)))
	held, err := l.Next(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	for err == nil { // nothing is released, so the ring runs out of slots
		_, err = l.Next(ctx)
	}
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("error %v, want the context's", err)
	}
	held.Release()
	l.Close()
	l.Close()
	if _, err := l.Next(context.Background()); err == nil {
		t.Error("Next succeeded after Close")
	}
	defer func() {
		if recover() == nil {
			t.Error("the second Release did not panic")
		}
	}()
	held.Release()
}

func TestLoaderDoesNotAllocate(t *testing.T) {
	m := newFakeImages(30, 7)
	c := trainConfig(t, m)
	c.Epochs, c.Workers, c.Size = 1000, 2, func(int) int { return 24 }
	l := mustLoader(t, c)
	step := func() {
		for range 3 {
			b, err := l.Next(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			b.Release()
		}
	}
	for range 20 {
		step()
	}
	if n := testing.AllocsPerRun(50, step); n != 0 {
		t.Errorf("%v allocations a step, want 0", n)
	}
}

func BenchmarkLoader(b *testing.B) {
	m := newFakeImages(2000, 100)
	s, err := data.NewSampler(1, m.Len(), 128, true)
	if err != nil {
		b.Fatal(err)
	}
	for _, name := range augment.RecipeNames() {
		b.Run(name, func(b *testing.B) {
			l := mustLoader(b, Config{
				Images: m, Sampler: s, Recipe: mustRecipe(b, name), Epochs: math.MaxInt32, Workers: 1, ChannelsLast: true, BFloat16: true,
			})
			for b.Loop() {
				x, err := l.Next(context.Background())
				if err != nil {
					b.Fatal(err)
				}
				x.Release()
			}
			b.ReportMetric(float64(b.N)*128/b.Elapsed().Seconds(), "images/s")
		})
	}
}

// Raw and JPEG packs of any image size yield the same images, whether the loader or the device runs
// pixel.Gather.
func TestLoaderReadsPacksOfAnySize(t *testing.T) {
	dir := datatest.MiniPlaces(t, 20, 0)
	s := pack.Packs{Root: openTestRoot(t, dir), Folders: []string{dir}}
	for _, c := range []struct {
		side  int
		store string
	}{{128, pack.StoreRaw}, {64, pack.StoreRaw}, {160, pack.StoreRaw}, {160, pack.StoreJPEG}} {
		s.ImageSize, s.Store = c.side, c.store
		p, err := s.Open(context.Background(), data.Train)
		if err != nil {
			t.Fatal(err)
		}
		records := make([]byte, p.Len()*data.ImageBytes(c.side))
		for i := range p.Len() {
			copy(records[i*data.ImageBytes(c.side):], p.Record(i))
		}
		for _, val := range []bool{false, true} {
			recipe := mustRecipe(t, "best")
			if val {
				if recipe, err = augment.NewValRecipe(0, "bilinear"); err != nil {
					t.Fatal(err)
				}
			}
			var first string
			for _, form := range []Form{FormNormalized, FormRecords} {
				sampler, err := data.NewSampler(5, p.Len(), 8, true)
				if err != nil {
					t.Fatal(err)
				}
				l := mustLoader(t, Config{
					Images: p, Sampler: sampler, Recipe: recipe, Seed: 5, Epochs: 1, Size: func(int) int { return 96 }, MaxSize: 96, Form: form,
				})
				var all string
				for {
					b, err := l.Next(context.Background())
					if errors.Is(err, ErrEnd) {
						break
					}
					if err != nil {
						t.Fatalf("size %d as %s: %v", c.side, c.store, err)
					}
					all += describeBatch(t, b)
					b.Release()
				}
				if first == "" {
					first = all
				} else if first != all {
					t.Errorf("size %d as %s, validation %v: a device gets other images", c.side, c.store, val)
				}
			}
		}
		tiles, err := preview.Preview{Pack: p, IDs: []int32{3}, Recipe: mustRecipe(t, "none"), Size: c.side}.Tiles()
		if err != nil || !bytes.Equal(tiles[0].Pixels, p.Record(3)) {
			t.Errorf("size %d as %s: the preview differs from the record: %v", c.side, c.store, err)
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
}

var _ Sized = (*pack.Pack)(nil)

func mustRecipe(t testing.TB, name string) augment.Recipe {
	t.Helper()
	p, err := augment.NewRecipe(name)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func openTestRoot(t testing.TB, dir string) *layout.Root {
	t.Helper()
	r, err := layout.OpenMiniPlaces(dir)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
