package datasets

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mp/app/eval"
	"mp/data/datatest"
	"mp/data/input"
	"mp/data/pack"
	"mp/internal/exitcode"
	"mp/run"
	"mp/test/cmdtest"
)

const (
	// sidewaysTag is a JPEG segment with the Exif orientation 6.
	sidewaysTag = "\xff\xe1\x00\x22Exif\x00\x00MM\x00*\x00\x00\x00\x08\x00\x01\x01\x12\x00\x03\x00\x00\x00\x01\x00\x06\x00\x00\x00\x00\x00\x00"
	// wordNetPrefix and a digit make a WordNet ID.
	wordNetPrefix = "n0144076"
)

// writeTaggedPhotos writes two classes of JPEGs, whose stored pixels do not depend on the arguments.
func writeTaggedPhotos(t *testing.T, classPrefix, tag string) string {
	dir := t.TempDir()
	for i := range 12 {
		file := datatest.EncodeJPEG(t, datatest.Image(uint64(i), 32, 32))
		name := fmt.Sprintf("%s/%s%d/%d.jpg", []string{"train", "val"}[i/8], classPrefix, i%2, i)
		datatest.WriteFile(t, dir, name, slices.Insert(file, 2, []byte(tag)...))
	}
	return dir
}

func listPhotoTrainArgs(runs string, args ...string) []string {
	return append([]string{"train", "--cpu", "--model", "simplenet", "--batch-size", "4", "--epochs", "1", "--workers", "1",
		"--threads", "1", "--http", "none", "--pictures=false", "--runs", runs, "--json"}, args...)
}

func packFirstPhoto(t *testing.T, args ...string) []byte {
	out := t.TempDir()
	cmdtest.RunData(t, 0, append([]string{"pack", "--split", "train", "--out", out}, args...)...)
	p, err := pack.Open(cmdtest.OnlyMatch(t, filepath.Join(out, "*.pack")))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	return bytes.Clone(p.Record(0))
}

func TestOrientationOfPacks(t *testing.T) {
	imageNet := writeTaggedPhotos(t, wordNetPrefix, sidewaysTag)
	other := writeTaggedPhotos(t, "class", sidewaysTag)
	untagged := writeTaggedPhotos(t, "class", "")

	for _, store := range []string{"--store=raw", "--store=jpeg", "--store=whole"} {
		stored := packFirstPhoto(t, untagged, store)
		for name, c := range map[string]struct {
			args     []string
			isStored bool
		}{
			"ImageNet":       {[]string{imageNet, store}, true},
			"ImageNet, exif": {[]string{imageNet, store, "--orientation=exif"}, false},
			"other":          {[]string{other, store}, false},
			"other, stored":  {[]string{other, store, "--orientation=stored"}, true},
		} {
			t.Run(name+" "+store, func(t *testing.T) {
				if got := bytes.Equal(packFirstPhoto(t, c.args...), stored); got != c.isStored {
					t.Errorf("has the stored pixels: got %t, want %t", got, c.isStored)
				}
			})
		}
	}
}

func TestOrientationOfEvaluations(t *testing.T) {
	t.Parallel()
	imageNet := writeTaggedPhotos(t, wordNetPrefix, sidewaysTag)
	other := writeTaggedPhotos(t, "class", sidewaysTag)
	untagged := writeTaggedPhotos(t, "class", "")
	foreign := cmdtest.UntrainedNetwork(t, t.TempDir(), "simplenet", 2)
	trained := cmdtest.Train(t, listPhotoTrainArgs(t.TempDir(), other, "--orientation=stored")...).Directory
	converted := filepath.Join(t.TempDir(), "model.pth")
	cmdtest.RunJSON(t, new(any), "checkpoint", "convert", trained, converted, "--weights", "best")
	exifPacks := t.TempDir()
	cmdtest.RunData(t, 0, "pack", imageNet, "--orientation=exif", "--out", exifPacks)

	for name, c := range map[string]struct {
		checkpoint string
		args       []string
		want       string
	}{
		"ImageNet":       {foreign, []string{imageNet}, input.Stored},
		"ImageNet, exif": {foreign, []string{imageNet, "--orientation=exif"}, input.Exif},
		"rotated packs":  {foreign, []string{exifPacks}, input.Exif},
		"other":          {foreign, []string{other}, input.Exif},
		"run":            {trained, []string{other}, input.Stored},
		"PyTorch file":   {converted, []string{other}, input.Stored},
	} {
		t.Run(name, func(t *testing.T) {
			var got, stored eval.Result
			cmdtest.RunJSON(t, &got, append([]string{"evaluate", "--checkpoint", c.checkpoint}, c.args...)...)
			cmdtest.RunJSON(t, &stored, "evaluate", "--checkpoint", c.checkpoint, untagged)
			if got.EffectiveOrientation() != c.want {
				t.Errorf("got orientation %q, want %q", got.Orientation, c.want)
			}
			if (got.Loss == stored.Loss) != (c.want == input.Stored) {
				t.Errorf("got loss %g, and %g without the tags", got.Loss, stored.Loss)
			}
		})
	}

	t.Run("conflict with packs", func(t *testing.T) {
		code, _, stderr := cmdtest.Run("evaluate", exifPacks, "--checkpoint", foreign, "--orientation=stored")
		cmdtest.WantAll(t, stderr, "packed with --orientation exif, not stored")
		if code != exitcode.BadInput {
			t.Errorf("got code %d", code)
		}
	})
}

func TestImageNetRunWithoutOrientationKeepsExif(t *testing.T) {
	t.Parallel()
	imageNet := writeTaggedPhotos(t, wordNetPrefix, sidewaysTag)
	runs := t.TempDir()
	files := t.TempDir()
	datatest.WriteFile(t, files, "seeds.yaml", []byte("grid:\n  seed: [1]\n"))
	trainGrid := func(t *testing.T, dataset string) {
		cmdtest.RunJSON(t, new(any), listPhotoTrainArgs(runs, dataset, "--job", filepath.Join(files, "seeds.yaml"))...)
	}

	// A job on rotated packs records no orientation, like those of the releases up to b4f0a12.
	dataset := filepath.Join(files, "dataset")
	cmdtest.RunData(t, 0, "pack", imageNet, "--orientation=exif", "--out", dataset)
	trainGrid(t, dataset)
	earlier := run.List(runs)[0].Dir
	if err := os.CopyFS(dataset, os.DirFS(imageNet)); err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"new":      {[]string{dataset}, input.Stored},
		"resumed":  {[]string{"--resume", earlier, "--epochs", "2"}, ""},
		"repeated": {[]string{"--job", filepath.Join(earlier, "job.yaml")}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			var got struct{ Job struct{ Orientation string } }
			cmdtest.RunJSON(t, &got, listPhotoTrainArgs(runs, append(c.args, "--dry-run")...)...)
			if got.Job.Orientation != c.want {
				t.Errorf("got orientation %q, want %q", got.Job.Orientation, c.want)
			}
		})
	}
	t.Run("evaluated", func(t *testing.T) {
		var got eval.Result
		cmdtest.RunJSON(t, &got, "evaluate", dataset, "--checkpoint", earlier)
		if got.Orientation != "" {
			t.Errorf("got orientation %q, want none", got.Orientation)
		}
	})
	t.Run("reported", func(t *testing.T) {
		out := t.TempDir()
		cmdtest.RunJSON(t, new(any), "report", earlier, "--no-compute", "--out", out)
		cmdtest.WantAll(t, string(datatest.ReadFile(t, filepath.Join(out, "report.html"))), "--orientation exif")
	})
	t.Run("grid", func(t *testing.T) {
		trainGrid(t, dataset)
		if got := len(run.List(runs)); got != 1 {
			t.Errorf("got %d runs, want 1", got)
		}
	})
}
