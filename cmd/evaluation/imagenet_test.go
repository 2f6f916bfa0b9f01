package evaluation

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"

	"mp/app/eval"
	"mp/app/eval/adversarial"
	"mp/app/eval/corruption"
	"mp/data/datatest"
	"mp/data/imagenet"
	"mp/data/input"
	"mp/model"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

// writeImageNetModel writes a network whose first choice is class 5 for any image, and whose second is 281.
func writeImageNetModel(t *testing.T, arch string, images checkpoint.Images) string {
	t.Helper()
	state, err := checkpoint.Read(cmdtest.UntrainedNetwork(t, t.TempDir(), arch, imagenet.Classes))
	if err != nil {
		t.Fatal(err)
	}
	bias := make([]float32, imagenet.Classes)
	bias[5], bias[281] = 60, 30
	for i, tensor := range state.Model {
		if tensor.Name == model.Head(arch, nil)+".bias" {
			state.Model[i] = checkpoint.FromFloat32s(tensor.Name, tensor.Shape, bias)
		}
	}
	state.Meta.Images = images
	path := filepath.Join(t.TempDir(), "model.safetensors")
	if err := checkpoint.Export(path, state); err != nil {
		t.Fatal(err)
	}
	return path
}

// writeWordNetFolders writes one image for each of the class indices, and returns their names.
func writeWordNetFolders(t *testing.T, dir string, size int, classes ...int) (names []string) {
	ids := imagenet.IDs()
	for i, class := range classes {
		names = append(names, fmt.Sprintf("%s/ILSVRC2012_val_%08d.JPEG", ids[class], i+1))
		datatest.WriteFile(t, dir, names[i], datatest.EncodeJPEG(t, datatest.Image(uint64(i), size, size)))
	}
	return names
}

func writeImageList(t *testing.T, names ...string) string {
	dir := t.TempDir()
	datatest.WriteFile(t, dir, "list.txt", []byte(strings.Join(names, "\n")))
	return filepath.Join(dir, "list.txt")
}

func TestImageNetModelsOnWordNetFolders(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	names := writeWordNetFolders(t, dir, 160, 1, 281, 281, 281)
	named := writeImageNetModel(t, "resnet8", checkpoint.Images{Classes: imagenet.Names()}.WithInput(input.Default(32)))
	plain := writeImageNetModel(t, "resnet8", checkpoint.Images{}.WithInput(input.Default(32)))
	for name, models := range map[string][]string{"named": {named}, "plain": {plain}, "ensemble": {named, "--checkpoint", plain}} {
		for logits, want := range map[string]float64{eval.AllLogits: 0, eval.DatasetLogits: 75} {
			t.Run(name+" over "+logits, func(t *testing.T) {
				got := cmdtest.Evaluate(t, append([]string{dir, "--logits", logits, "--checkpoint"}, models...)...)
				if got.Top1 != want {
					t.Errorf("got top-1 %g, want %g", got.Top1, want)
				}
				if want := (eval.ClassSubset{Logits: logits, DatasetClasses: 2, ModelClasses: 1000}); *got.ClassSubset != want {
					t.Errorf("got %v, want %v", got.ClassSubset, want)
				}
			})
		}
	}
	preprocessing := []string{"--val-size", "28", "--scale", "32", "--interpolation", "bicubic"}
	const wantInput = "28x28 RGB (resize to 32, bicubic, centre crop, orientation stored)"
	t.Run("attack", func(t *testing.T) {
		var got adversarial.Result
		cmdtest.RunJSON(t, &got, append([]string{
			"attack", dir, "--checkpoint", named, "--attack", "fgsm", "--targeted", "goldfish", "--threads", "1",
			"--logits", "dataset", "--image-list", writeImageList(t, names[3], names[0]),
		}, preprocessing...)...)
		row := got.Rows[0]
		if row.Clean1 != 50 {
			t.Errorf("got clean top-1 %g, want 50", row.Clean1)
		}
		cmdtest.WantAll(t, row.Settings.Text(row.Images), wantInput, "2 of 4 images from", "own 2 of 1000 logits")
	})
	t.Run("export", func(t *testing.T) {
		out := filepath.Join(t.TempDir(), "out.safetensors")
		cmdtest.RunJSON(t, new(any), append([]string{"export", named, out}, preprocessing...)...)
		cmdtest.WantAll(t, cmdtest.Evaluate(t, dir, "--checkpoint", out).Spec.String(), wantInput)
	})
	t.Run("default input", func(t *testing.T) {
		got := cmdtest.Evaluate(t, dir, "--images", "1", "--checkpoint", writeImageNetModel(t, "resnet18", checkpoint.Images{}))
		cmdtest.WantAll(t, got.Spec.String(), "224x224 RGB (resize to 256, bilinear")
	})
}

func TestImageNetC(t *testing.T) {
	t.Parallel()
	clean, corrupted, classes := t.TempDir(), t.TempDir(), make([]int, imagenet.Classes)
	for i := range classes {
		classes[i] = i
	}
	names := writeWordNetFolders(t, clean, 16, classes...)[5:7]
	for _, entry := range corruption.Table() {
		for severity := range corruption.Severities {
			for _, name := range names {
				datatest.WriteFile(t, corrupted, fmt.Sprintf("%s/%d/%s", entry.Name, severity+1, name), datatest.ReadFile(t, filepath.Join(clean, name)))
			}
		}
	}
	args := []string{
		clean, "--checkpoint", writeImageNetModel(t, "resnet8", checkpoint.Images{}.WithInput(input.Default(16))),
		"--image-list", writeImageList(t, names...), "--corruptions", "all", "--corruptions-from", corrupted,
	}
	complete := cmdtest.Evaluate(t, args...)
	partial := cmdtest.Evaluate(t, append(args, "--severity", "2", "--scale", "32")...)
	t.Run("mCE", func(t *testing.T) {
		const want = 64.6726 // the mean of 50 % over AlexNet's errors
		if got := *complete.Corruptions.MCE; math.Abs(got-want) > 1e-3 {
			t.Errorf("got %g, want %g", got, want)
		}
	})
	t.Run("no mCE of one severity", func(t *testing.T) {
		if got := partial.Corruptions.MCE; got != nil {
			t.Errorf("got %g", *got)
		}
	})
	t.Run("no second crop", func(t *testing.T) {
		if got := partial.Corruptions.Rows[0].Loss; got != complete.Loss {
			t.Errorf("got loss %g, want %g", got, complete.Loss)
		}
	})
	t.Run("missing image", func(t *testing.T) {
		if err := os.Remove(filepath.Join(corrupted, "fog/4", names[1])); err != nil {
			t.Fatal(err)
		}
		_, _, stderr := cmdtest.Run(append([]string{"evaluate"}, args...)...)
		cmdtest.WantAll(t, stderr, "fog/4 has no copy of "+names[1])
	})
}

func TestImageNetShardWithoutTheLastClasses(t *testing.T) {
	t.Parallel()
	var members []datatest.Member
	for i, class := range []string{"5", "700", "5", "5"} {
		key := fmt.Sprintf("ILSVRC2012_val_%08d", i+1)
		photo := datatest.EncodeJPEG(t, datatest.Image(uint64(i), 32, 32))
		members = append(members, datatest.Member{Name: key + ".jpg", Content: string(photo)}, datatest.Member{Name: key + ".cls", Content: class})
	}
	network := writeImageNetModel(t, "resnet8", checkpoint.Images{Classes: imagenet.Names()}.WithInput(input.Default(32)))
	list := writeImageList(t, members[6].Name, members[2].Name)

	var hashes []string
	for name, shard := range map[string][]byte{"val-0.tar": datatest.Tar(t, members...), "val-0.tar.gz": datatest.Gzip(t, datatest.Tar(t, members...))} {
		dir := t.TempDir()
		datatest.WriteFile(t, dir, name, shard)
		got := cmdtest.Evaluate(t, dir, "--checkpoint", network, "--image-list", list)
		if got.Top1 != 50 {
			t.Errorf("%s: got top-1 %g, want 50", name, got.Top1)
		}
		hashes = append(hashes, got.SHA256)
	}
	if hashes[0] != hashes[1] {
		t.Errorf("got the hashes %q, want that of the list's order for both", hashes)
	}
}

// It is not parallel, because it counts the bytes of the whole process.
func TestShuffledListReadsParquetOnce(t *testing.T) {
	type row struct {
		Image []byte `parquet:"image,plain"`
		Label int64  `parquet:"label"`
	}
	photo := append(datatest.EncodeJPEG(t, datatest.Image(1, 16, 16)), make([]byte, 20_000)...)
	rows := make([]row, imagenet.Classes)
	for i := range rows {
		rows[i] = row{Image: photo, Label: int64(i)}
	}
	file := filepath.Join(t.TempDir(), "validation.parquet")
	if err := parquet.WriteFile(file, rows, parquet.MaxRowsPerRowGroup(10), parquet.SkipPageBounds("image"), parquet.DataPageStatistics(false)); err != nil {
		t.Fatal(err)
	}

	var names []string
	for i := range 300 {
		names = append(names, fmt.Sprint(i*377%len(rows)))
	}
	list := writeImageList(t, names...)
	network := writeImageNetModel(t, "resnet8", checkpoint.Images{}.WithInput(input.Default(16)))

	read, written := datatest.CountIO(t, func() { cmdtest.Evaluate(t, file, "--checkpoint", network, "--image-list", list) })
	if got, want := read+written, len(rows)*len(photo)*3/2; got > want {
		t.Errorf("read and wrote %d bytes, want at most %d", got, want)
	}
}
