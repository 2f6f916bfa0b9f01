package cmdtest

import (
	"context"
	"fmt"
	"image"
	"image/png"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"mp/app/eval"
	"mp/cmd/cli"
	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
)

// Noise returns a 32x32 image of seeded random pixels.
func Noise(seed uint64) *image.RGBA {
	r, rgb := rand.New(rand.NewPCG(seed, 0)), make([]byte, 3*32*32)
	for i := range rgb {
		rgb[i] = byte(r.UintN(256))
	}
	return eval.RGBA(rgb, 32)
}

// NoiseFolder writes the noise images of the seeds in [from, to) as dir/CLASS/NUMBER.png,
// alternating between the classes cat and dog. It returns dir.
func NoiseFolder(t *testing.T, dir string, from, to uint64, compression png.CompressionLevel) string {
	t.Helper()
	for seed := from; seed < to; seed++ {
		var file strings.Builder
		if err := (&png.Encoder{CompressionLevel: compression}).Encode(&file, Noise(seed)); err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, []string{"cat", "dog"}[seed%2], fmt.Sprintf("%02d.png", seed-from))
		if err := eval.WriteFile(path, []byte(file.String())); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// UntrainedNetwork writes a randomly initialized network to dir and returns its path.
func UntrainedNetwork(t *testing.T, dir, arch string, classes int) string {
	t.Helper()
	d, err := cli.OpenDevice("cpu", 1)
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	path := filepath.Join(dir, arch+".safetensors")
	err = d.Do(context.Background(), func(s *ops.Scope) error {
		m, err := model.New(s, arch, model.Options{Classes: classes, Seed: 3})
		if err != nil {
			return err
		}
		defer m.Free()
		state := &checkpoint.State{Meta: checkpoint.Meta{Arch: arch}}
		for _, f := range []*ops.Flat{m.Params, m.Buffers} {
			for _, p := range f.Params() {
				v, err := f.ReadParam(p)
				if err != nil {
					return err
				}
				state.Model = append(state.Model, checkpoint.Tensor{Name: p.Name, DType: checkpoint.F32, Shape: p.Shape, Data: v})
			}
		}
		return checkpoint.Export(path, state)
	})
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// ShortTrainArgs generates a dataset and returns the arguments of a run of two epochs with six
// updates each, and the --runs directory. It leaves the number of workers unset.
func ShortTrainArgs(t *testing.T) (args []string, runs string) { return TrainArgs(t, 48) }

// TrainArgs is like ShortTrainArgs with the given number of training images. The batch size is 8.
func TrainArgs(t *testing.T, images int) (args []string, runs string) {
	t.Helper()
	dir := t.TempDir()
	data := filepath.Join(dir, "images")
	if code, _, stderr := Run("data", "synth", data, "--classes", "4", "--train-images", strconv.Itoa(images), "--val-images", "16", "-q"); code != 0 {
		t.Fatal(stderr)
	}
	runs = filepath.Join(dir, "runs")
	return []string{"train", data, "--cpu", "--model", "simplenet", "--image-size", "32", "--batch-size", "8", "--shards", "4", "--epochs", "2",
		"--checkpoint-every", "4", "--print-freq", "2", "--runs", runs, "--json"}, runs
}

// TinyTrainArgs returns the arguments of a run of a tiny network on 60 images of 32 pixels, in a
// directory with brackets in its name.
func TinyTrainArgs(t *testing.T) (args []string) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "thesis [v2]")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	archive := filepath.Join(program.moduleRoot, "cmd/testdata/released/07b6f33/files.tar.gz")
	if out, err := exec.Command("tar", "-xzf", archive, "-C", dir, "images", "net.safetensors").CombinedOutput(); err != nil {
		t.Fatalf("unpack: %v\n%s", err, out)
	}
	return []string{"train", filepath.Join(dir, "images"), "--model", filepath.Join(dir, "net.safetensors"), "--runs", filepath.Join(dir, "runs"),
		"--cpu", "--shards", "2", "--threads", "1", "--workers", "1", "--pictures=false", "--http", "none", "--print-freq", "2", "--json"}
}
