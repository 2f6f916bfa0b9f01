package container

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data"
	"mp/data/datatest"
	"mp/ops/pixel"
)

// generatedImage returns image i of testdata/generate.py as RGB.
func generatedImage(i, height, width int, gray bool) (pix []byte) {
	for at := range height * width * 3 {
		c := at % 3
		if gray {
			c = 0
		}
		pix = append(pix, byte(31*i+7*(at/3/width)+3*(at/3%width)+101*c))
	}
	return pix
}

func fixture(t testing.TB, name string) []byte {
	return datatest.ReadFile(t, filepath.Join("testdata", name))
}

func gunzip(t testing.TB, b []byte) []byte {
	r, err := gzip.NewReader(bytes.NewReader(b))
	if err == nil {
		b, err = io.ReadAll(r)
	}
	if err != nil {
		t.Fatal(err)
	}
	return b
}

type files map[string][]byte

func (f files) write(t testing.TB) string {
	dir := t.TempDir()
	for name, content := range f {
		datatest.WriteFile(t, dir, name, content)
	}
	return dir
}

func npy(descr, shape string, elements []byte) []byte {
	header := fmt.Sprintf("{'descr': '%s', 'fortran_order': False, 'shape': (%s), }\n", descr, shape)
	return append(append([]byte{0x93, 'N', 'U', 'M', 'P', 'Y', 1, 0, byte(len(header)), 0}, header...), elements...)
}

func npz(arrays files) []byte {
	var b bytes.Buffer
	z := zip.NewWriter(&b)
	for name, content := range arrays {
		w, _ := z.Create(name + ".npy")
		w.Write(content)
	}
	z.Close()
	return b.Bytes()
}

// cifarRecords returns the images [from, to) in CIFAR's binary format.
func cifarRecords(from, to int, isCIFAR100 bool) (b []byte) {
	for i := from; i < to; i++ {
		if isCIFAR100 {
			b = append(b, byte(2*i%3/2))
		}
		b = append(b, byte(2*i%3))
		pix := generatedImage(i, 32, 32, false)
		for at := range pix {
			b = append(b, pix[at%1024*3+at/1024])
		}
	}
	return b
}

// readAll opens a dataset and reads every image.
func readAll(t testing.TB, path string, o Options) (d *Dataset, images []pixel.Image, labels []int32, err error) {
	if d, err = Open(t.Context(), path, o); d == nil {
		return nil, nil, nil, err
	}
	for _, e := range slices.Concat(d.Entries[data.Train], d.Entries[data.Test]) {
		file, err := d.Append([]byte("before"), e.Name)
		if err != nil {
			return d, nil, nil, err
		}
		m, _ := pixel.DecodeFile(bytes.TrimPrefix(file, []byte("before")))
		images, labels = append(images, m), append(labels, e.Label)
	}
	return d, images, labels, nil
}

func TestOpenReadsPixelsLabelsAndSplits(t *testing.T) {
	numbers, names := "0 1 2", "cat dog emu"
	for _, c := range []struct {
		path, classes string
		height, width int
		gray          bool
	}{
		{"testdata/keras", numbers, 6, 7, true},
		{"testdata/keras/mnist.npz", numbers, 6, 7, true},
		{"testdata/medmnist", numbers, 6, 7, false},
		{"testdata/nchw", numbers, 6, 7, false},
		{"testdata/nchw/X_train.npy", numbers, 6, 7, false},
		{"testdata/strings", names, 6, 7, false},
		{"testdata/idx", numbers, 6, 7, true},
		{"testdata/idx/train-images-idx3-ubyte.gz", numbers, 6, 7, true},
		{"testdata/cifar10", names, 32, 32, false},
		{"testdata/cifar100", numbers, 32, 32, false},
		{files{
			"data_batch_1.bin": cifarRecords(0, 2, false), "data_batch_2.bin": cifarRecords(2, 4, false),
			"test_batch.bin": cifarRecords(4, 6, false), "batches.meta.txt": []byte("cat\r\ndog\r\nemu\r\n\r\n"),
		}.write(t), names, 32, 32, false},
		{files{"a/train.bin": cifarRecords(0, 4, true), "a/test.bin": cifarRecords(4, 6, true)}.write(t), numbers, 32, 32, false},
		{"testdata/parquet", names, 6, 7, false},
		{"testdata/shards", numbers, 6, 7, false},
		{files{
			"train/0.tar": gunzip(t, fixture(t, "shards/train-000000.tar.gz")),
			"test/0.tar":  gunzip(t, fixture(t, "shards/test-000000.tar.gz")),
		}.write(t), numbers, 6, 7, false},
	} {
		d, images, labels, err := readAll(t, c.path, Options{})
		if d == nil || err != nil {
			t.Errorf("%s: got %v, %v", c.path, d, err)
			continue
		}
		got := strings.Join(d.Classes, " ")
		if got != c.classes || len(d.Entries[data.Train]) != 4 || !slices.Equal(labels, []int32{0, 2, 1, 0, 2, 1}) {
			t.Errorf("%s: got classes %s, labels %v, entries %v", c.path, got, labels, d.Entries)
		}
		for i, m := range images {
			if m.W != c.width || !bytes.Equal(m.Pix, generatedImage(i, c.height, c.width, c.gray)) {
				t.Errorf("%s: image %d differs", c.path, i)
			}
		}
	}
}

func TestLabelColumn(t *testing.T) {
	for _, c := range []struct {
		path, column string
		want         []int32
	}{
		{"cifar100", "coarse_labels", []int32{0, 1, 0, 0, 1, 0}},
		{"strings", "ids", []int32{0, 1, 2, 3, 4, 5}},
		{"parquet", "id", []int32{0, 1, 2, 3, 4, 5}},
	} {
		if _, _, got, err := readAll(t, "testdata/"+c.path, Options{LabelColumn: c.column}); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, %v, want %v", c.path, got, err, c.want)
		}
	}
}

func TestOpenRejectsAmbiguousAndCorruptFiles(t *testing.T) {
	x, y := npy("|u1", "2, 8, 8", make([]byte, 128)), npy("|u1", "2,", []byte{0, 1})
	keras, table := fixture(t, "keras/mnist.npz"), fixture(t, "parquet/data/train-00000-of-00002.parquet")
	shard := gunzip(t, fixture(t, "shards/train-000000.tar.gz"))
	flipped, zipped := bytes.Clone(keras), fixture(t, "idx/train-images-idx3-ubyte.gz")
	flipped[200] ^= 1
	sample := func(label string) []byte {
		return datatest.Tar(t,
			datatest.Member{Name: "a.png"}, datatest.Member{Name: "a.cls", Content: "0"},
			datatest.Member{Name: "b.png"}, datatest.Member{Name: "b.cls", Content: label})
	}
	for want, f := range map[string]files{
		"--label-column coarse_labels":    {"a.npz": npz(files{"x": x, "fine_labels": y, "coarse_labels": y})},
		"several datasets":                {"a.npz": keras, "b.npz": keras},
		"contains both":                   {"a.npz": keras, "train.parquet": table},
		"cannot determine the split":      {"train.parquet": table, "other.parquet": table},
		"found 1 of the 2 Parquet shards": {"train-00000-of-00002.parquet": table, "test.parquet": table},
		"height, width and channels":      {"x.npy": npy("|u1", "2, 3, 8, 3", make([]byte, 144)), "y.npy": y},
		"found no labels":                 {"x.npy": x},
		"has 3 labels":                    {"x.npy": x, "y.npy": npy("|u1", "3,", []byte{0, 1, 0})},
		"not one-hot":                     {"x.npy": x, "y.npy": npy("|u1", "2, 2", []byte{0, 1, 1, 1})},
		"has no label":                    {"x.npy": x, "y.npy": npy("|i1", "2,", []byte{255, 1})},
		"not Python objects":              {"x.npy": x, "y.npy": npy("|O", "2,", []byte("\x80\x02N."))},
		"values from -1":                  {"x.npy": npy("|i1", "2, 8, 8", bytes.Repeat([]byte{255}, 128)), "y.npy": y},
		"but 100 are stored":              {"x.npy": x[:100], "y.npy": y},
		"shape [2000000000 8 8] takes":    {"a.npz": npz(files{"x": npy("|u1", "2000000000, 8, 8", nil), "y": y})},
		"not a valid zip":                 {"a.npz": keras[:500]},
		"checksum":                        {"a.npz": flipped},
		"unexpected EOF":                  {"images-idx3-ubyte.gz": zipped[:len(zipped)-2], "labels-idx1-ubyte": fixture(t, "idx/train-labels-idx1-ubyte")},
		"records of 3073 bytes":           {"data_batch_1.bin": cifarRecords(0, 2, false)[:5000]},
		"pickle is truncated":             {"data_batch_1": fixture(t, "cifar10/data_batch_1")[:5000]},
		"unsafe pickle":                   {"data_batch_1": []byte("\x80\x02cos\ngetcwd\n)R.")},
		"magic footer":                    {"a.parquet": table[:len(table)-9]},
		"end marker":                      {"a.tar": shard[:4096]},
		"sample b has no label":           {"a.tar": sample("")},
		"contains a.png twice":            {"a.tar": append(sample("1")[:3072], sample("1")...)},
		"label 1.5":                       {"a.tar": sample("1.5")},
		"numbers and others are names":    {"a.tar": sample("cat")},
	} {
		_, _, _, err := readAll(t, f.write(t), Options{})
		datatest.WantError(t, err, want)
		if !errors.Is(err, data.ErrData) && !errors.Is(err, ErrCorrupt) {
			t.Errorf("%s: %v is not bad input", want, err)
		}
	}
}

func TestImageFoldersAreNotContainers(t *testing.T) {
	keras := fixture(t, "keras/mnist.npz")
	for _, f := range []files{
		{"cat/1.png": nil, "dog/1.png": nil, "copy.npz": keras},
		{"cat/1.png": nil, "dog/1.png": nil, "embeddings.npy": npy("|u1", "2, 5", make([]byte, 10))},
		{"1.png": nil, "train": []byte("1.png 0\n")},
		{"photos.tar": datatest.Tar(t, datatest.Member{Name: "cat/1.png"}, datatest.Member{Name: "cat/1.json", Content: "{}"})},
	} {
		if d, err := Open(t.Context(), f.write(t), Options{}); d != nil || err != nil {
			t.Errorf("got %v, %v, want neither", d, err)
		}
	}
}

// FuzzOpen replaces one file of a dataset. The only allowed errors are ErrData and ErrCorrupt.
func FuzzOpen(f *testing.F) {
	var names []string
	_ = fs.WalkDir(os.DirFS("testdata"), ".", func(name string, e fs.DirEntry, _ error) error {
		if !e.IsDir() && strings.Contains(name, "/") && !strings.HasPrefix(name, "fuzz") {
			f.Add(uint8(len(names)), fixture(f, name))
			if strings.HasSuffix(name, ".gz") {
				f.Add(uint8(len(names)), gunzip(f, fixture(f, name)))
			}
			names = append(names, name)
		}
		return nil
	})
	f.Fuzz(func(t *testing.T, which uint8, content []byte) {
		folder, name, _ := strings.Cut(names[int(which)%len(names)], "/")
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS("testdata/"+folder)); err != nil {
			t.Fatal(err)
		}
		datatest.WriteFile(t, dir, name, content)
		if _, _, _, err := readAll(t, dir, Options{}); err != nil && !errors.Is(err, data.ErrData) && !errors.Is(err, ErrCorrupt) {
			t.Errorf("got %v, want bad input", err)
		}
	})
}

func TestRestoredDatasetHasTheSameImages(t *testing.T) {
	classTar := func(content string) string {
		return string(datatest.Tar(t, datatest.Member{Name: "a.JPEG", Content: content}))
	}
	archives := files{imageNetTrain: datatest.Tar(t,
		datatest.Member{Name: "n01440764.tar", Content: classTar("one")}, datatest.Member{Name: "n01443537.tar", Content: classTar("two")})}
	for name, dir := range map[string]string{"Parquet": "testdata/parquet", "WebDataset": "testdata/shards", "class tars": archives.write(t)} {
		t.Run(name, func(t *testing.T) {
			opened, err := Open(t.Context(), dir, Options{})
			if err != nil || len(opened.Entries[data.Train]) == 0 {
				t.Fatalf("no training images: %v", err)
			}
			restored := List(dir).Restore(t.Context(), Options{}, func(string) *ShardContents { return nil })
			for _, entries := range opened.Entries {
				for _, e := range entries {
					want, _ := opened.Append(nil, e.Name)
					if got, err := restored.Append(nil, e.Name); err != nil || !bytes.Equal(got, want) {
						t.Errorf("%s differs: %v", e.Name, err)
					}
					if got, want := restored.OriginalName(e.Name), opened.OriginalName(e.Name); got != want {
						t.Errorf("got the original name %q, want %q", got, want)
					}
				}
			}
		})
	}
}
