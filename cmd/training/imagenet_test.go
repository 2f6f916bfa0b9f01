package training

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/data/imagenet"
	"mp/data/input"
	"mp/model"
	"mp/run/checkpoint"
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

func TestInitAndTeacherWarnAsEvaluationDoes(t *testing.T) {
	t.Parallel()
	const asTeacher = "--training-method ../../worker/train/testdata/everything.json --ema 0.9 --model smallnet --teacher"
	dir := t.TempDir()
	for i := range 8 {
		datatest.WriteFile(t, dir, fmt.Sprintf("%s/%d.jpg", imagenet.IDs()[i%2], i), datatest.EncodeJPEG(t, datatest.Image(uint64(i), 140, 130)))
	}
	unnamed := cmdtest.UntrainedNetwork(t, t.TempDir(), "smallnet", 2)
	plainImageNet := cmdtest.UntrainedNetwork(t, t.TempDir(), "smallnet", imagenet.Classes)
	for name, c := range map[string]struct{ flags, file, want string }{
		"order of --init":    {"--init", unnamed, "the class order is a guess"},
		"order of --teacher": {asTeacher, unnamed, "the class order is a guess"},
		"size of --init":     {"--init", plainImageNet, "--image-size 224 --scale 256"},
		"size of --teacher":  {asTeacher, plainImageNet, "the usual 224 px"},
	} {
		t.Run(name, func(t *testing.T) {
			args := append([]string{"train", dir}, strings.Fields("--dry-run --cpu --recipe best --image-size 32 --batch-size 4 "+c.flags)...)
			code, stdout, stderr := cmdtest.Run(append(args, c.file)...)
			if code != 0 {
				t.Fatalf("exit code %d: %s", code, stderr)
			}
			cmdtest.WantAll(t, strings.Join(strings.Fields(stdout+stderr), " "), c.want, "records no normalization")
		})
	}
}
