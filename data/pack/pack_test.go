package pack

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"image"
	"image/color"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/internal/atomicfile"
	"mp/test/testenv"
)

func TestPackRoundTrip(t *testing.T) {
	const n = 70 // three batches of the decoder
	dir := datatest.MiniPlaces(t, n, 0)
	root := openTestRoot(t, dir)
	path := filepath.Join(dir, "train.pack")
	last := 0
	progress := func(done, total int) {
		if done <= last || total != n {
			t.Errorf("progress %d of %d after %d", done, total, last)
		}
		last = done
	}
	err := Write(context.Background(), Config{Root: root, Split: data.Train, Path: path, Decoder: datatest.Decoder{}, Progress: progress})
	if err != nil || last != n {
		t.Fatalf("packed %d images: %v", last, err)
	}
	p := openTestPack(t, path)
	entries, _ := root.Entries(data.Train)
	matchesRoot := p.Len() == n && p.Split() == data.Train && reflect.DeepEqual(p.Classes(), root.Classes())
	if !matchesRoot || p.Path() != path {
		t.Errorf("pack of %d %s images, classes %v", p.Len(), p.Split(), p.Classes())
	}
	if info, err := os.Stat(path); err != nil || info.Size() != p.Size() {
		t.Errorf("size: got %d, want the file's size, %v", p.Size(), err)
	}
	want := make([]byte, data.RecordBytes)
	for i, e := range entries {
		if p.Name(i) != e.Name || p.Label(i) != int(e.Label) {
			t.Errorf("record %d: got %s %d, want %v", i, p.Name(i), p.Label(i), e)
		}
		file, _ := os.ReadFile(root.Path(e.Name))
		if err := datatest.Decode(file, want); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(p.Record(i), want) || !bytes.Equal(p.Records()[i*data.RecordBytes:][:data.RecordBytes], want) {
			t.Errorf("record %d differs from its image", i)
		}
	}
	if at := uintptr(unsafe.Pointer(&p.Records()[0])); at%packPage != 0 {
		t.Errorf("records start at %#x, want page alignment", at)
	}
	if err := p.Check([]int32{0, n - 1, 5, 5}); err != nil {
		t.Error(err)
	}
	if err := p.Verify(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(path + ".part"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the temporary file is still there: %v", err)
	}
}

func TestPackHashIdentifiesTheData(t *testing.T) {
	dir := datatest.MiniPlaces(t, 40, 40)
	hash := func(split data.Split, workers int) [32]byte {
		t.Helper()
		path := filepath.Join(dir, "x.pack")
		c := Config{Root: openTestRoot(t, dir), Split: split, Path: path, Decoder: datatest.Decoder{}, Workers: workers}
		if err := Write(context.Background(), c); err != nil {
			t.Fatal(err)
		}
		return openTestPack(t, path).Hash()
	}
	first := hash(data.Train, 1)
	if again := hash(data.Train, 4); again != first {
		t.Error("the number of workers changes the hash")
	}
	if val := hash(data.Val, 2); val == first {
		t.Error("train and val have the same hash")
	}
	list, _ := os.ReadFile(filepath.Join(dir, "train.txt"))
	datatest.WriteFile(t, dir, "train.txt", bytes.Replace(list, []byte(".jpg 1"), []byte(".jpg 2"), 1))
	if hash(data.Train, 2) == first {
		t.Error("changing a label does not change the hash")
	}
	datatest.WriteFile(t, dir, "train.txt", list)
	datatest.WriteFile(t, dir, "images/train/b/beach/00000001.jpg", datatest.JPEG(t, 77))
	if hash(data.Train, 2) == first {
		t.Error("changing an image does not change the hash")
	}
}

// A bit flip anywhere in a pack is detected. If it affects a record, the message names the record.
func TestFlippedBitIsFound(t *testing.T) {
	path := testPack(t, 3)
	good, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	p := openTestPack(t, path)
	bad := filepath.Join(t.TempDir(), "bad.pack")
	flip := func(at uint64, want ...string) {
		t.Helper()
		b := bytes.Clone(good)
		b[at] ^= 1 << (at % 8)
		if err := os.WriteFile(bad, b, 0o644); err != nil {
			t.Fatal(err)
		}
		f, err := VerifyFile(context.Background(), bad, nil, nil)
		if err != nil || f.Problems == 0 {
			t.Errorf("flip in byte %d: got %d problems, %v", at, f.Problems, err)
			return
		}
		datatest.WantError(t, errors.New(f.Listed[0]), append(want, "bad.pack")...)
		if q, err := Open(bad); err == nil {
			if err := q.Verify(); !errors.Is(err, data.ErrData) {
				t.Errorf("flip in byte %d: Verify gives %v", at, err)
			}
			q.Close()
		} else if !errors.Is(err, data.ErrData) {
			t.Errorf("flip in byte %d: Open returns %v", at, err)
		}
	}
	stride := uint64(1)
	if testenv.Race { // fewer flips under the race detector
		stride = 5
	}
	for at := uint64(0); at < p.h.records.offset; at++ {
		interval := 7 * stride
		if at < packPage {
			interval = 43 * stride
		}
		if at%interval == 0 || at == packPage-1 {
			flip(at)
		}
	}
	second := []string{"record 1", "train/a/apartment/outdoor/00000001.jpg"}
	flip(p.h.labels.offset+4, second...)
	flip(p.h.sums.offset+7, second...)
	flip(p.h.records.offset+data.RecordBytes, second...)
	flip(p.h.records.offset+2*data.RecordBytes-1, second...)
	flip(p.h.names.offset+uint64(len("train/a/abbey/00000001.jpg")), "record 1")
	flip(p.h.nameEnds.offset+8, "record 1")
	for _, i := range []uint64{0, 1, 1000, 49151, 49152 * 2, 3*49152 - 1} {
		flip(p.h.records.offset+i, fmt.Sprintf("record %d", i/data.RecordBytes))
	}
}

func TestCheckFindsDamageOnFirstUse(t *testing.T) {
	path := testPack(t, 3)
	p := openTestPack(t, path)
	at := int64(p.h.records.offset) + 2*data.RecordBytes + 5
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{^p.Record(2)[5]}, at); err != nil {
		t.Fatal(err)
	}
	if err := p.Check([]int32{0, 1}); err != nil {
		t.Errorf("good records: %v", err)
	}
	err = p.Check([]int32{1, 2})
	datatest.WantError(t, err, path, "record 2", "train/b/beach/00000001.jpg")
	if !errors.Is(err, data.ErrData) {
		t.Errorf("error %v is not ErrData", err)
	}
}

func TestDamageAfterTheFirstUse(t *testing.T) {
	for name, damage := range map[string]func(f *os.File, p *Pack) error{
		"a pixel": func(f *os.File, p *Pack) error {
			_, err := f.WriteAt([]byte{^p.Record(1)[5]}, int64(p.h.records.offset)+data.RecordBytes+5)
			return err
		},
		"truncation": func(f *os.File, _ *Pack) error { return f.Truncate(0) },
		"truncation during a check": func(f *os.File, p *Pack) error {
			defer p.file.Close() // hides the size
			return f.Truncate(0)
		},
	} {
		path := testPack(t, 3)
		p := must(Open(path))
		defer p.Close()
		f := must(os.OpenFile(path, os.O_RDWR, 0))
		defer f.Close()
		label := p.Label(2)
		if err := errors.Join(p.CheckAll(t.Context()), damage(f, p)); err != nil {
			t.Fatal(err)
		}
		if err := p.Recheck([]int32{1}); !errors.Is(err, ErrDamaged) || !errors.Is(err, data.ErrData) {
			t.Errorf("%s: Recheck returns %v, want ErrDamaged", name, err)
		}
		if p.Check([]int32{0}) == nil || p.Damage() == nil || p.Label(2) != label {
			t.Errorf("%s: the pack must stay damaged, and keep its labels", name)
		}
	}
}

func TestOpenRejectsInvalidFiles(t *testing.T) {
	good, err := os.ReadFile(testPack(t, 2))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	wantRejected := func(content []byte, parts ...string) {
		t.Helper()
		path := filepath.Join(dir, "x.pack")
		datatest.WriteFile(t, dir, "x.pack", content)
		_, err := Open(path)
		datatest.WantError(t, err, append(parts, path)...)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
	}
	wantRejected(nil, "not a pack")
	wantRejected([]byte("JPEG"), "not a pack")
	wantRejected(make([]byte, 9000), "not a pack")
	wantRejected(good[:len(good)-1], "truncated")
	wantRejected(good[:packPage], "truncated")
	wantRejected(append(bytes.Clone(good), 0), "overwritten")
	other := bytes.Clone(good)
	binary.LittleEndian.PutUint32(other[len(packMagic):], packVersion+1)
	wantRejected(other, "version 5", "reads versions 1 to 4", "mp data pack")
	_, err = Open(filepath.Join(dir, "gone.pack"))
	datatest.WantError(t, err, "gone.pack", "no such file", "mp data pack "+dir)
	_, err = Open(dir)
	datatest.WantError(t, err, dir, "not a pack")
}

func TestWritePackListsAllBadFiles(t *testing.T) {
	dir := datatest.MiniPlaces(t, 60, 0)
	root := openTestRoot(t, dir)
	entries, _ := root.Entries(data.Train)
	valid := datatest.JPEG(t, 1)
	badContent := map[int][]byte{
		0:  valid[:len(valid)/2],
		7:  []byte("GIF89a"),
		8:  {},
		20: datatest.EncodeJPEG(t, datatest.Image(3, 64, 128)),
		40: nil, // removed
	}
	for i, content := range badContent {
		datatest.WriteFile(t, dir, "images/"+entries[i].Name, content)
	}
	os.Remove(root.Path(entries[40].Name))
	gray := image.NewGray(image.Rect(0, 0, data.ImageSize, data.ImageSize))
	gray.SetGray(5, 5, color.Gray{200})
	datatest.WriteFile(t, dir, "images/"+entries[33].Name, datatest.EncodeJPEG(t, gray))

	path := filepath.Join(dir, "train.pack")
	c := Config{Root: root, Split: data.Train, Path: path, Decoder: datatest.Decoder{}}
	err := Write(context.Background(), c)
	if !errors.Is(err, data.ErrData) {
		t.Errorf("error %v is not ErrData", err)
	}
	datatest.WantError(t, err, "5 of 60 files", "64x128", "no such file", "the file is empty", "delete their lines")
	for i := range badContent {
		datatest.WantError(t, err, root.Path(entries[i].Name))
	}
	if strings.Contains(err.Error(), entries[33].Name) {
		t.Errorf("a grey image was rejected: %v", err)
	}
	datatest.WantDirEntries(t, dir, "categories.txt", "images", "train.txt", "val.txt")

	for _, e := range entries {
		datatest.WriteFile(t, dir, "images/"+e.Name, []byte("no JPEG"))
	}
	err = Write(context.Background(), c)
	datatest.WantError(t, err, "60 of 60 files", "and 40 more", entries[19].Name)
	if strings.Contains(err.Error(), entries[20].Name) {
		t.Errorf("more than twenty files are listed: %v", err)
	}
}

func TestFailedWriteLeavesNoFiles(t *testing.T) {
	dir := datatest.MiniPlaces(t, 64, 0)
	root := openTestRoot(t, dir)
	path := filepath.Join(dir, "train.pack")
	ctx, cancel := context.WithCancel(context.Background())
	c := Config{Root: root, Split: data.Train, Path: path, Decoder: datatest.Decoder{}, Workers: 1, Progress: func(int, int) { cancel() }}
	if err := Write(ctx, c); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: got %v", err)
	}
	datatest.WantDirEntries(t, dir, "categories.txt", "images", "train.txt", "val.txt")

	c.Path = filepath.Join(dir, "none", "train.pack")
	err := Write(context.Background(), c)
	datatest.WantError(t, err, c.Path, "no such file")
	if !errors.Is(err, data.ErrData) {
		t.Errorf("a missing folder: %v is not ErrData", err)
	}

	// An existing pack survives a failed rebuild.
	c.Path, c.Progress = path, nil
	if err := Write(context.Background(), c); err != nil {
		t.Fatal(err)
	}
	datatest.WriteFile(t, dir, "images/train/a/abbey/00000001.jpg", nil)
	if err := Write(context.Background(), c); err == nil {
		t.Error("an empty file is packed")
	}
	if err := openTestPack(t, path).Verify(); err != nil {
		t.Errorf("the older pack: %v", err)
	}
}

// A file size limit makes preallocation fail like a full disk. The limit applies to the entire
// process, so the test runs in a subprocess.
func TestWritePackOnAFullDisk(t *testing.T) {
	const inside = "MPTEST_FULL_DISK"
	if os.Getenv(inside) == "" {
		c := exec.Command(os.Args[0], "-test.run=^TestWritePackOnAFullDisk$", "-test.v")
		c.Env = append(os.Environ(), inside+"=1")
		if out, err := c.CombinedOutput(); err != nil || bytes.Contains(out, []byte("no tests to run")) {
			t.Errorf("%v\n%s", err, out)
		}
		return
	}
	dir := datatest.MiniPlaces(t, 8, 0)
	limit := syscall.Rlimit{Cur: 5 * data.RecordBytes, Max: 5 * data.RecordBytes}
	if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "train.pack")
	err := Write(context.Background(), Config{Root: openTestRoot(t, dir), Split: data.Train, Path: path, Decoder: datatest.Decoder{}})
	datatest.WantError(t, err, path, "reserve")
	if errors.Is(err, data.ErrData) {
		t.Errorf("a full disk is reported as ErrData: %v", err)
	}
	datatest.WantDirEntries(t, dir, "categories.txt", "images", "train.txt", "val.txt")
}

func TestPartFileExcludesSecondWriter(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x")
	f, err := atomicfile.OpenPart(path)
	if err != nil {
		t.Fatal(err)
	}
	_, err = atomicfile.OpenPart(path)
	datatest.WantError(t, err, "another process is writing")
	if err := atomicfile.CommitPart(f, path); err != nil {
		t.Fatal(err)
	}
	if err := atomicfile.Write(path, []byte("2"), 0o644); err != nil {
		t.Errorf("after the first is done: %v", err)
	}
	if b, _ := os.ReadFile(path); string(b) != "2" {
		t.Errorf("got %q, want 2", b)
	}
}

// FuzzPack checks that opening and reading arbitrary bytes gives an error or values within bounds.
// The fuzzer generates the start of the header, the sections before the records, and the number of
// records; all other bytes are zero.
func FuzzPack(f *testing.F) {
	const sections = len(packMagic) + 4*4 + 8 + 16
	const size = sections + 6*16
	const head = size + 8 + 4 + 32
	for _, n := range []int{1, 2} {
		b, err := os.ReadFile(testPack(f, n))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b[:head], bytes.TrimRight(b[packPage:2*packPage], "\x00"), n)
	}
	empty := packHeader{imageSize: data.ImageSize, split: "val"}
	empty.layOutSections(0, 0, 0)
	f.Add(empty.encode()[:head], []byte{}, 0)
	f.Fuzz(func(t *testing.T, first, second []byte, n int) {
		usePack(t, first)
		raw := make([]byte, packPage*(1+(len(second)+packPage-1)/packPage)+(n&3)*data.RecordBytes)
		copy(raw[:packPage-4], first)
		copy(raw[packPage:], second)
		usePack(t, raw)
		// Repair the size and checksums, which random bytes would never match, to reach the code
		// after those checks.
		binary.LittleEndian.PutUint64(raw[size:], uint64(len(raw)))
		if classes := binary.LittleEndian.Uint64(raw[sections+8:]); classes <= uint64(len(raw)-packPage) {
			binary.LittleEndian.PutUint32(raw[size+8:], crc32c(raw[packPage:packPage+classes]))
		}
		binary.LittleEndian.PutUint32(raw[packPage-4:], crc32c(raw[:packPage-4]))
		usePack(t, raw)
	})
}

func usePack(t *testing.T, raw []byte) {
	p, err := parsePack("fuzz", raw)
	if err != nil {
		return
	}
	for i := range p.Len() {
		p.Name(i)
		p.Label(i)
		if len(p.Record(i)) != data.ImageBytes(p.ImageSize()) {
			t.Errorf("record %d has %d bytes", i, len(p.Record(i)))
		}
		if err := p.Check([]int32{int32(i)}); err == nil && (p.Label(i) < -1 || p.Label(i) >= len(p.Classes())) {
			t.Errorf("record %d passes with label %d of %d classes", i, p.Label(i), len(p.Classes()))
		}
	}
	// Avoid Verify: its goroutines would make coverage nondeterministic.
	var f Findings
	p.verifyPaddingAndHash(&f, 0, make([]byte, 32*p.Len()))
}

// testPack packs n images and returns the path.
func testPack(t testing.TB, n int) string {
	t.Helper()
	dir := datatest.MiniPlaces(t, n, 0)
	path := filepath.Join(dir, "train.pack")
	err := Write(context.Background(), Config{Root: openTestRoot(t, dir), Split: data.Train, Path: path, Decoder: datatest.Decoder{}})
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func openTestPack(t testing.TB, path string) *Pack {
	t.Helper()
	p, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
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
