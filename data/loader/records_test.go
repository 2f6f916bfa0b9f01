package loader

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"mp/data"
	"mp/data/augment"
	"mp/data/input"
)

// fakePhotos presents the records of fakeImages as files of 256 x 64 pixels.
type fakePhotos struct{ *fakeImages }

func (fakePhotos) Records() []byte      { return nil }
func (fakePhotos) HasWholeImages() bool { return true }
func (p fakePhotos) ImageFile(i int) augment.File {
	return augment.File{Bytes: append([]byte("P6 256 64 255\n"), p.records[i*data.RecordBytes:][:data.RecordBytes]...)}
}

func photoConfig(t *testing.T, recipe augment.Recipe) Config {
	t.Helper()
	sampler, err := data.NewSequentialSampler(21, 18)
	if err != nil {
		t.Fatal(err)
	}
	return Config{
		Images: fakePhotos{newFakeImages(21, 3)}, Sampler: sampler, Recipe: recipe, Shards: 2, Epochs: 2,
		Size: func(epoch int) int { return 24 + 8*epoch }, MaxSize: 32,
	}
}

func TestWholeImagesLoadAlikeInEveryForm(t *testing.T) {
	rendered := mustRecipe(t, "strong")
	rendered.RandAugment, rendered.ColorJitter, rendered.MixPerShard = 9, 0.1, true
	for _, recipe := range []augment.Recipe{mustRecipe(t, "crop"), mustRecipe(t, "flip"), rendered} {
		c := photoConfig(t, recipe)
		want := drainAll(t, mustLoader(t, withWorkers(c, 1, 0)), 1)
		for _, c.Form = range []Form{FormNormalized, FormRecords} {
			t.Run(fmt.Sprint(recipe.Name, " in form ", c.Form), func(t *testing.T) {
				l := mustLoader(t, withWorkers(c, 128, 0))
				if got := len(l.slots); got != 2*c.Shards {
					t.Errorf("got %d buffers, want those of two steps", got)
				}
				if !slices.Equal(drainAll(t, l, 1), want) {
					t.Error("128 threads load other batches than one")
				}
			})
		}
	}
}

func loadFirstRecords(t *testing.T, c Config) []byte {
	t.Helper()
	c.Form = FormRecords
	b, err := mustLoader(t, c).Next(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return b.Records
}

// Runs resume and verify only if their crops never change.
func TestCropsOfWholeImagesAreUnchanged(t *testing.T) {
	const want = "b9e408fd395a99b2"
	if got := fmt.Sprintf("%.8x", sha256.Sum256(loadFirstRecords(t, photoConfig(t, mustRecipe(t, "crop"))))); got != want {
		t.Errorf("got the checksum %s, want %s", got, want)
	}
}

func TestWholeImagesAreValidatedLikeFiles(t *testing.T) {
	view := augment.EvalTransform{Input: input.Spec{Size: 24, Resize: 30}.WithDefaults(input.Default(0))}
	recipe, err := view.Recipe()
	if err != nil {
		t.Fatal(err)
	}
	c := photoConfig(t, recipe)
	want, err := view.Decode(c.Images.(fakePhotos).ImageFile(0).Bytes, 0)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.HasPrefix(loadFirstRecords(t, c), want) {
		t.Error("the pixels differ")
	}
}
