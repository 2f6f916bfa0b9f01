package synth

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/data/layout"
	"mp/data/pack"
	"mp/test/testenv"
)

func TestGenerateWritesValidDataset(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	last := 0
	c := Config{Dir: dir, Classes: 3, Train: 32, Val: 10, Seed: 5, Progress: func(done, total int) {
		if done <= last || total != 42 {
			t.Errorf("progress %d of %d after %d", done, total, last)
		}
		last = done
	}}
	if err := Generate(context.Background(), c); err != nil {
		t.Fatal(err)
	}
	datatest.WantDirEntries(t, dir, "categories.txt", "images", "train.txt", "val.txt")
	root := openTestRoot(t, dir)
	if want := []string{"synth_000", "synth_001", "synth_002"}; !reflect.DeepEqual(root.Classes(), want) {
		t.Errorf("classes: got %v, want %v", root.Classes(), want)
	}
	all, err := pack.VerifyRoot(t.Context(), pack.VerifyConfig{Root: root, Decoder: datatest.Decoder{}})
	if err != nil {
		t.Fatal(err)
	}
	found := make(map[string]pack.Findings)
	for _, f := range all {
		found[filepath.Base(f.Subject)] = f
	}
	for list, images := range map[string]int{"train.txt": 32, "val.txt": 10} {
		f := found[list]
		isClean := f.Problems == 0 && f.Copies == 0 && f.Empty == nil
		if f.Images != images || !isClean {
			t.Errorf("%s: got %+v", list, f)
		}
	}
	for _, split := range []data.Split{data.Train, data.Val} {
		entries, err := root.Entries(split)
		if err != nil {
			t.Fatal(err)
		}
		count := make([]int, 3)
		for _, e := range entries {
			count[e.Label]++
		}
		for class, n := range count {
			if n != len(entries)/3 && n != len(entries)/3+1 {
				t.Errorf("%s: class %d has %d of %d images", split, class, n, len(entries))
			}
		}
	}
	entries, _ := root.Entries(data.Train)
	if first := entries[11]; first.Name != "train/s/synth_001/00000001.jpg" || first.Label != 1 {
		t.Errorf("the first image of the second class is %v", first)
	}
}

// hashTree returns a hash of the names and contents of all files in dir.
func hashTree(t *testing.T, dir string) [32]byte {
	t.Helper()
	h := sha256.New()
	err := filepath.WalkDir(dir, func(p string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(p)
		fmt.Fprintf(h, "%s %d\n%s", p[len(dir):], len(b), b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return [32]byte(h.Sum(nil))
}

func TestSynthIsDeterministic(t *testing.T) {
	sum := func(seed uint64, workers int) [32]byte {
		t.Helper()
		dir := t.TempDir()
		if err := Generate(context.Background(), Config{Dir: dir, Classes: 4, Train: 20, Val: 20, Seed: seed, Workers: workers}); err != nil {
			t.Fatal(err)
		}
		return hashTree(t, dir)
	}
	first := sum(1, 1)
	if sum(1, 3) != first {
		t.Error("the number of workers changes the images")
	}
	if sum(2, 1) == first {
		t.Error("two seeds give the same images")
	}
}

// A nearest-centroid classifier on mean colours must be well above chance, but far from perfect.
func TestSynthIsLearnableAndNotTrivial(t *testing.T) {
	if testenv.Race {
		t.Skip("the race detector is slow, and this test has one goroutine")
	}
	const classes, train, val = 12, 12, 10
	const features = 8 * 8 * 3
	p := newPainter(1, classes)
	meanColors := func(class int, keys ...uint64) (f [features]float64) {
		img := p.paint(class, keys...)
		for y := range data.ImageSize {
			for x := range data.ImageSize {
				for k := range 3 {
					f[(y/16*8+x/16)*3+k] += float64(img.Pix[(y*data.ImageSize+x)*4+k]) / 256
				}
			}
		}
		return f
	}
	var centers [classes][features]float64
	for c := range classes {
		for i := range train {
			for k, v := range meanColors(c, 0, uint64(c*train+i)) {
				centers[c][k] += v / train
			}
		}
	}
	correct := 0
	for c := range classes {
		for i := range val {
			f := meanColors(c, 1, uint64(c*val+i))
			best, predicted := math.Inf(1), 0
			for j := range centers {
				d := 0.0
				for k, v := range f {
					d += (v - centers[j][k]) * (v - centers[j][k])
				}
				if d < best {
					best, predicted = d, j
				}
			}
			if predicted == c {
				correct++
			}
		}
	}
	top1 := float64(correct) / (classes * val)
	t.Logf("nearest mean of 8x8 colours: %.0f %% of %d classes", 100*top1, classes)
	if top1 < 3.0/classes || top1 > .75 {
		t.Errorf("nearest mean of 8x8 colours: got accuracy %.2f, want %.2f to 0.75", top1, 3.0/classes)
	}
}

func TestGenerateRejectsBadConfig(t *testing.T) {
	dir := t.TempDir()
	datatest.WriteFile(t, dir, "used/train.txt", nil)
	datatest.WriteFile(t, dir, "file", nil)
	for want, c := range map[string]Config{
		"1 classes":                 {Dir: filepath.Join(dir, "x"), Classes: 1, Train: 5, Val: 1},
		"5 training images for 6":   {Dir: filepath.Join(dir, "x"), Classes: 6, Train: 5, Val: 1},
		"0 validation images":       {Dir: filepath.Join(dir, "x"), Classes: 2, Train: 5},
		"train.txt already exists":  {Dir: filepath.Join(dir, "used"), Classes: 2, Train: 5, Val: 1},
		"not a directory":           {Dir: filepath.Join(dir, "file"), Classes: 2, Train: 5, Val: 1},
		"choose 2 to 100000":        {Dir: filepath.Join(dir, "x"), Classes: 1 << 20, Train: 1 << 21, Val: 1},
		"images; the limit is 2147": {Dir: filepath.Join(dir, "x"), Classes: 2, Train: 1 << 32, Val: 1},
	} {
		err := Generate(context.Background(), c)
		datatest.WantError(t, err, want)
		if !errors.Is(err, data.ErrData) {
			t.Errorf("error %v is not ErrData", err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	err := Generate(ctx, Config{Dir: filepath.Join(dir, "x"), Classes: 2, Train: 500, Val: 1, Progress: func(int, int) { cancel() }})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: got %v", err)
	}
	datatest.WantDirEntries(t, dir, "file", "used")
}

func BenchmarkPaint(b *testing.B) {
	p := newPainter(1, 10)
	for i := range b.N {
		p.paint(i%10, 0, uint64(i))
	}
}

func BenchmarkSynth(b *testing.B) {
	c := Config{Dir: b.TempDir(), Classes: 10, Train: max(b.N, 10), Val: 1, Workers: 1}
	if err := Generate(context.Background(), c); err != nil {
		b.Fatal(err)
	}
}

func openTestRoot(t testing.TB, dir string) *layout.Root {
	t.Helper()
	r, err := layout.OpenMiniPlaces(dir)
	if err != nil {
		t.Fatal(err)
	}
	return r
}
