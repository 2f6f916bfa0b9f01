package pack

import (
	"bytes"
	"compress/gzip"
	"context"
	"fmt"
	"image"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/synth"
	"mp/internal/atomicfile"
	"mp/internal/share"
	"mp/ops/pixel"
)

// testPacks opens packs of dir and keeps what it tells.
type testPacks struct {
	Packs
	mu    sync.Mutex
	told  []string
	count int // images decoded or taken over by the last opening
}

func newTestPacks(t testing.TB, dir string) *testPacks {
	t.Helper()
	s := &testPacks{}
	s.Packs = Packs{Root: openTestRoot(t, dir), Folders: []string{dir}, Tell: func(text string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.told = append(s.told, text)
	}, Begin: func(string) (func(int, int), func()) {
		return func(done, _ int) { s.count = done }, func() {}
	}, patience: time.Minute}
	return s
}

// open opens the training images, which must tell something with these words, or nothing where there are none.
func (s *testPacks) open(t testing.TB, dir string, words ...string) *Pack {
	t.Helper()
	s.told, s.count = nil, 0
	if s.Root != nil {
		s.Root = openTestRoot(t, dir)
	}
	p, err := s.Open(context.Background(), data.Train)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close() })
	text := strings.Join(s.told, "\n")
	if len(words) == 0 && text != "" {
		t.Errorf("told without need: %s", text)
	}
	for _, w := range words {
		if !strings.Contains(text, w) {
			t.Errorf("told %q, want it to contain %q", text, w)
		}
	}
	return p
}

func TestVersion1OpensAndStaysAsItIs(t *testing.T) {
	f, err := os.Open("testdata/version1.pack.gz")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	first, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "d")
	datatest.Put(t, dir, "train.pack", first)
	p := openTestPack(t, filepath.Join(dir, "train.pack"))
	if p.Len() != 2 || p.Side() != 128 || p.Encoding() != Pixels || p.Label(1) != 1 || p.Name(0) != "train/s/synth_000/00000001.jpg" {
		t.Errorf("got %d images of %d pixels as %s, label %d, name %s", p.Len(), p.Side(), p.Encoding(), p.Label(1), p.Name(0))
	}
	if err := p.Verify(); err != nil {
		t.Error(err)
	}
	// The same images give the same file, byte for byte.
	images := filepath.Join(dir, "images-again")
	if err := synth.Generate(context.Background(), synth.Config{Dir: images, Classes: 2, Train: 2, Val: 2, Seed: 1}); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "again.pack")
	if err := Write(context.Background(), Config{Root: openTestRoot(t, images), Split: data.Train, Path: path, Decoder: datatest.Decoder{}}); err != nil {
		t.Fatal(err)
	}
	if again, err := os.ReadFile(path); err != nil || !bytes.Equal(again, first) {
		t.Errorf("the same images are packed as other bytes than by version 1: %v", err)
	}
}

func TestPackFollowsItsImages(t *testing.T) {
	dir := datatest.MiniPlaces(t, 70, 0)
	s := newTestPacks(t, dir)
	first := s.open(t, dir)
	if again := s.open(t, dir); s.count != 0 || again.Hash() != first.Hash() {
		t.Errorf("what is up to date was packed again: %d images", s.count)
	}

	list, err := os.ReadFile(filepath.Join(dir, "train.txt"))
	if err != nil {
		t.Fatal(err)
	}
	datatest.Put(t, dir, "images/train/b/beach/new.jpg", datatest.JPEG(t, 500))
	datatest.Put(t, dir, "train.txt", append(bytes.Clone(list), "train/b/beach/new.jpg 2\n"...))
	p := s.open(t, dir, "train.pack", "1 image added")
	if p.Len() != 71 || p.Name(70) != "train/b/beach/new.jpg" {
		t.Errorf("%d images, the last %s", p.Len(), p.Name(p.Len()-1))
	}
	s.Keep = func(*Pack) bool { return true }
	datatest.Put(t, dir, "train.txt", list)
	if kept := s.open(t, dir, "1 image removed", "keeps its original images"); kept.Hash() != p.Hash() {
		t.Error("a pack that is to be kept was made again")
	}
	s.Keep = nil
	lines := strings.SplitAfter(string(list), "\n")
	datatest.Put(t, dir, "train.txt", []byte(strings.Replace(strings.Join(lines[3:], ""), " 1\n", " 0\n", 1)))
	p = s.open(t, dir, "4 images removed, 1 relabelled")
	if p.Len() != 67 || p.Label(1) != 0 {
		t.Errorf("%d images, label %d", p.Len(), p.Label(1))
	}
	datatest.Put(t, dir, "categories.txt", []byte("/a/abbey 0\n/a/apartment/outdoor 1\n/b/bog 2\n"))
	if p = s.open(t, dir, "different classes"); p.Classes()[2] != "bog" {
		t.Errorf("classes %v", p.Classes())
	}

	// Another file under the same name, whatever its time says, is found by its size or its content.
	name := "images/" + p.Name(5)
	path := filepath.Join(dir, filepath.FromSlash(name))
	old, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	datatest.Put(t, dir, name, datatest.JPEG(t, 501))
	if err := os.Chtimes(path, old.ModTime().Add(-time.Hour), old.ModTime().Add(-time.Hour)); err != nil {
		t.Fatal(err)
	}
	before := bytes.Clone(p.Record(5))
	if p = s.open(t, dir, "1 image replaced"); bytes.Equal(p.Record(5), before) {
		t.Error("the record is still that of the older file")
	}
	// A new time alone, as copying gives, is no change, and the next opening need not look at the content.
	now := time.Now().Add(time.Hour)
	if err := os.Chtimes(path, now, now); err != nil {
		t.Fatal(err)
	}
	s.open(t, dir)
	if f := openTestPack(t, p.Path()).readFiles(); f == nil || f[5].time != now.UnixNano() {
		t.Error("the new time is not written down")
	}

	// What is packed step by step is what is packed at once.
	hash := p.Hash()
	s.Anew = true
	if p = s.open(t, dir); p.Hash() != hash || s.count != 67 {
		t.Errorf("packed anew, %d images have another hash", s.count)
	}
}

// A pack that was copied without its .made is compared by its own time.
func TestPackWithoutMade(t *testing.T) {
	dir := datatest.MiniPlaces(t, 10, 0)
	s := newTestPacks(t, dir)
	p := s.open(t, dir)
	if err := os.Remove(madePath(p.Path())); err != nil {
		t.Fatal(err)
	}
	s.open(t, dir)
	path := filepath.Join(dir, "images", filepath.FromSlash(p.Name(3)))
	datatest.Put(t, dir, "images/"+p.Name(3), datatest.JPEG(t, 77))
	later := time.Now().Add(time.Minute)
	if err := os.Chtimes(path, later, later); err != nil {
		t.Fatal(err)
	}
	s.open(t, dir, "1 image replaced")
}

func TestPackWithoutImagesOpens(t *testing.T) {
	dir := datatest.MiniPlaces(t, 10, 0)
	s := newTestPacks(t, dir)
	hash := s.open(t, dir).Hash()
	if err := os.RemoveAll(filepath.Join(dir, "images")); err != nil {
		t.Fatal(err)
	}
	if s.open(t, dir, "cannot be compared with its images", "no folder").Hash() != hash {
		t.Error("another pack")
	}
	s.Root = nil
	if s.open(t, dir).Hash() != hash {
		t.Error("another pack")
	}
	s.Side = 64
	_, err := s.Open(context.Background(), data.Train)
	datatest.WantError(t, err, "image size 128, not 64")
	s.Folders = []string{t.TempDir()}
	_, err = s.Open(context.Background(), data.Train)
	datatest.WantError(t, err, "no pack of train images in "+s.Folders[0])
}

func TestPackSideFitsImages(t *testing.T) {
	dir := datatest.MiniPlaces(t, 6, 0)
	for i, e := range must(openTestRoot(t, dir).Entries(data.Train)) {
		datatest.Put(t, dir, "images/"+e.Name, datatest.EncodeJPEG(t, datatest.Image(uint64(i), 300, 200)))
	}
	s := newTestPacks(t, dir)
	for _, c := range []struct{ side, wanted, want int }{{0, 0, 128}, {0, 96, 128}, {0, 160, 160}, {0, 224, 200}, {64, 224, 64}, {256, 0, 256}} {
		s.Side, s.Wanted = c.side, c.wanted
		p := s.open(t, dir)
		if p.Side() != c.want || p.Path() != PathOf(dir, data.Train, c.want) || len(p.Record(5)) != 3*c.want*c.want {
			t.Errorf("side %d, used at %d: got %s with %d, want %d", c.side, c.wanted, p.Path(), p.Side(), c.want)
		}
		if err := p.Verify(); err != nil {
			t.Error(err)
		}
	}
	s.Side = 2000
	_, err := s.Open(context.Background(), data.Train)
	datatest.WantError(t, err, "2000", "16 to 1024")
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestBadImagesAreLeftOut(t *testing.T) {
	dir := datatest.MiniPlaces(t, 70, 0)
	s := newTestPacks(t, dir)
	entries := must(s.Root.Entries(data.Train))
	datatest.Put(t, dir, "images/"+entries[7].Name, []byte("no JPEG"))
	datatest.Put(t, dir, "images/"+entries[40].Name, nil)
	s.SkipBad = must(share.ParseAllowance("1"))
	_, err := s.Open(context.Background(), data.Train)
	datatest.WantError(t, err, "2 of 70 files", entries[7].Name, entries[40].Name, "--skip-bad 2")

	s.SkipBad = must(share.ParseAllowance("2%"))
	p := s.open(t, dir, "Skipped 2 of 70 train images", entries[7].Name, entries[40].Name)
	if p.Len() != 68 || len(p.Skipped()) != 2 || p.Skipped()[1].Name != entries[40].Name || p.Name(7) != entries[8].Name || p.Name(67) != entries[69].Name {
		t.Errorf("%d images, left out %v", p.Len(), p.Skipped())
	}
	if err := p.Verify(); err != nil {
		t.Error(err)
	}
	s.open(t, dir) // they are known
	if s.count != 0 {
		t.Error("packed again for images that were left out")
	}
	s.SkipBad = share.Allowance{}
	_, err = s.Open(context.Background(), data.Train)
	datatest.WantError(t, err, "2 of 70 files", entries[7].Name)

	s.SkipBad = must(share.ParseAllowance("0.1%"))
	datatest.Put(t, dir, "images/"+entries[7].Name, datatest.JPEG(t, 7))
	if p = s.open(t, dir, "1 image replaced", "Skipped 1 of 70"); p.Len() != 69 {
		t.Errorf("%d images after one was repaired", p.Len())
	}
}

func TestJPEGPack(t *testing.T) {
	dir := datatest.MiniPlaces(t, 40, 0)
	entries := must(openTestRoot(t, dir).Entries(data.Train))
	smooth := image.NewRGBA(image.Rect(0, 0, 200, 180))
	for i := range smooth.Pix {
		smooth.Pix[i] = uint8(i / 4 % 200 * (i%4 + 1) / 4)
	}
	datatest.Put(t, dir, "images/"+entries[1].Name, datatest.EncodeJPEG(t, smooth))
	s := newTestPacks(t, dir)
	s.Side = 64
	raw := s.open(t, dir)
	s.Store = StoreJPEG
	p := s.open(t, dir, "it stores them as raw")
	if p.Encoding() != JPEGFiles || p.Records() != nil || p.Size() > raw.Size()/2 || p.Hash() == raw.Hash() {
		t.Errorf("%s of %d bytes, raw %d", p.Encoding(), p.Size(), raw.Size())
	}
	if err := p.Verify(); err != nil {
		t.Error(err)
	}
	got, want, sum := p.Record(1), raw.Record(1), 0
	for j := range got {
		d := int(got[j]) - int(want[j])
		sum += d * d
	}
	if sum > 4*len(got) {
		t.Errorf("pixels are off by the root of %d on average", sum/len(got))
	}
	ids := []int32{3, 1}
	both := make([]byte, 2*data.ImageBytes(64))
	if err := p.Read(ids, both); err != nil || !bytes.Equal(both[data.ImageBytes(64):], p.Record(1)) {
		t.Errorf("images read together differ: %v", err)
	}
	s.Store = StoreAuto
	if p := s.open(t, dir); p.Encoding() != JPEGFiles {
		t.Error("a pack that will do was made again")
	}

	// Files of the pack's side stay as they are, and so do their pixels.
	s.Side, s.Store = 128, StoreJPEG
	p = s.open(t, dir)
	if file := must(os.ReadFile(p.Path())); !bytes.Contains(file, datatest.JPEG(t, 3)) {
		t.Error("a JPEG of the pack's side was encoded again")
	}
	if want := make([]byte, data.RecordBytes); pixel.DecodeRecords([][]byte{datatest.JPEG(t, 3)}, 128, want) != nil || !bytes.Equal(p.Record(3), want) {
		t.Error("its pixels differ")
	}
}

// Pixels that do not fit into memory are kept as JPEG files, and look the same.
func TestPixelsThatDoNotFitIntoMemory(t *testing.T) {
	dir := datatest.MiniPlaces(t, 8, 0)
	s := newTestPacks(t, dir)
	s.Side, s.Memory = 64, uint64(8*data.ImageBytes(64))
	raw := s.open(t, dir)
	if raw.Encoding() != Pixels {
		t.Fatalf("pixels that fit are kept as %s", raw.Encoding())
	}
	s.Anew, s.Memory = true, s.Memory-1
	p := s.open(t, dir, "8 images of 64x64 pixels take 0.0 GB, and this machine has 0.0 GB of memory: storing them as JPEG. --store raw stores uncompressed pixels.")
	if p.Encoding() != JPEGFiles || p.Len() != raw.Len() {
		t.Fatalf("%d images as %s", p.Len(), p.Encoding())
	}
	for i := range p.Len() {
		sum := 0
		for j, v := range p.Record(i) {
			d := int(v) - int(raw.Record(i)[j])
			sum += d * d
		}
		if sum > 64*data.ImageBytes(64) { // they are noisier than photographs
			t.Errorf("image %d is off by the root of %d on average", i, sum/data.ImageBytes(64))
		}
	}
	s.Store = "png"
	if _, err := s.Open(t.Context(), data.Train); err == nil || !strings.Contains(err.Error(), `unknown storage format "png": choose auto, raw or jpeg`) {
		t.Errorf("an unknown store: %v", err)
	}
}

func TestTwoPackOnce(t *testing.T) {
	dir := datatest.MiniPlaces(t, 64, 0)
	path := filepath.Join(dir, "train.pack")
	f, err := atomicfile.OpenPart(path) // as another process has it
	if err != nil {
		t.Fatal(err)
	}
	if err := (partProgress{32, 64}).write(f); err != nil {
		t.Fatal(err)
	}
	s := newTestPacks(t, dir)
	seen := make(chan string, 1)
	s.Begin = func(title string) (func(int, int), func()) {
		return func(done, total int) {
			select {
			case seen <- fmt.Sprint(title, done, total):
			default:
			}
		}, func() {}
	}
	opened := make(chan *Pack)
	go func() {
		p, err := s.Open(context.Background(), data.Train)
		if err != nil {
			t.Error(err)
		}
		opened <- p
	}()
	if got := <-seen; !strings.HasPrefix(got, "pack train") || !strings.HasSuffix(got, "32 64") {
		t.Errorf("the one who waits is shown %q", got)
	}
	if err := writePack(context.Background(), Config{Root: s.Root, Split: data.Train, Path: path}, must(s.Root.Entries(data.Train)), f); err != nil {
		t.Fatal(err)
	}
	first := must(os.Stat(path))
	p := <-opened
	if p == nil {
		return
	}
	defer p.Close()
	if second := must(p.file.Stat()); !os.SameFile(first, second) || p.Len() != 64 {
		t.Error("the images were packed twice")
	}
	if text := strings.Join(s.told, "\n"); !strings.Contains(text, "waiting") {
		t.Errorf("told %q", text)
	}
	datatest.WantOnly(t, dir, "categories.txt", "images", "train.pack", "train.pack.made", "train.txt", "val.txt")
}

// BenchmarkOpenPacks opens the packs of the folder MPTEST_BENCH_IMAGES, which are to be there, as every run does: it goes over the folder
// and compares it with the pack. Without that variable it makes a small folder.
func BenchmarkOpenPacks(b *testing.B) {
	dir := os.Getenv("MPTEST_BENCH_IMAGES")
	if dir == "" {
		dir = datatest.MiniPlaces(b, 200, 0)
	}
	side := 0
	if packs := List(dir, data.Train); len(packs) > 0 {
		side = openTestPack(b, packs[0]).Side()
	}
	spent := func() time.Duration {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			b.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	before := spent()
	for b.Loop() {
		root, err := layout.Open(context.Background(), dir, layout.Options{})
		if err != nil {
			b.Fatal(err)
		}
		p, err := Packs{Root: root, Folders: []string{dir}, Side: side, Tell: func(text string) { b.Error(text) }}.Open(context.Background(), data.Train)
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(p.Len()), "images")
		p.Close()
	}
	b.ReportMetric((spent()-before).Seconds()/float64(b.N), "cpu-s/op") // on a busy machine, this is what can be compared
}
