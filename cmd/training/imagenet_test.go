package training

import (
	"fmt"
	"math"
	"testing"

	"mp/data/datatest"
	"mp/data/imagenet"
	"mp/data/input"
	"mp/internal/checkpoint"
	"mp/model"
	"mp/test/cmdtest"
)

func TestInitKeepsImageNetHeadOnWordNetFolders(t *testing.T) {
	t.Parallel()
	dir, classes := t.TempDir(), []int{1, 281}
	for i := range 8 {
		datatest.WriteFile(t, dir, fmt.Sprintf("%s/%d.jpg", imagenet.IDs()[classes[i%2]], i), datatest.EncodeJPEG(t, datatest.Image(uint64(i), 16, 16)))
	}
	readHead := func(t *testing.T, path string) (*checkpoint.State, []float32) {
		state, err := checkpoint.Read(path)
		if err != nil {
			t.Fatal(err)
		}
		head, _ := checkpoint.Find(state.Model, model.Head("resnet8", nil)+".weight")
		return state, head.Float32s()
	}
	for name, names := range map[string][]string{"English names": imagenet.Names(), "no names": nil} {
		t.Run(name, func(t *testing.T) {
			state, pretrained := readHead(t, cmdtest.UntrainedNetwork(t, t.TempDir(), "resnet8", imagenet.Classes))
			state.Meta.Images = checkpoint.Images{Classes: names}.WithInput(input.Default(16))
			file, err := checkpoint.Write(t.TempDir(), "pretrained", state)
			if err != nil {
				t.Fatal(err)
			}
			run := cmdtest.Train(t, "train", dir, "--init", file, "--recipe", "best", "--lr", "1e-9", "--epochs", "1", "--batch-size", "4", "--runs", t.TempDir(),
				"--cpu", "--shards", "1", "--threads", "1", "--workers", "1", "--pictures=false", "--http", "none", "--json")
			_, trained := readHead(t, run.Directory)
			width := len(pretrained) / imagenet.Classes
			for i := range len(classes) * width {
				if got, want := trained[i], pretrained[classes[i/width]*width+i%width]; math.Abs(float64(got-want)) > 1e-6 {
					t.Fatalf("weight %d of the head is %g, want %g", i, got, want)
				}
			}
		})
	}
}
