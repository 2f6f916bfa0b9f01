package evaluation

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mp/data/datatest"
	"mp/run/checkpoint"
	"mp/test/cmdtest"
)

func TestMiniPlacesWithoutCategoriesHasFolderNames(t *testing.T) {
	names := []string{"abbey", "apartment/outdoor", "beach"}
	numbers := []string{"0", "7", "94"} // unlike 0 to 2, these cannot be matched by position

	images := datatest.MiniPlaces(t, 12, 6)
	if err := os.Remove(filepath.Join(images, "categories.txt")); err != nil {
		t.Fatal(err)
	}
	for _, list := range []string{"train.txt", "val.txt"} {
		text := string(datatest.ReadFile(t, filepath.Join(images, list)))
		datatest.WriteFile(t, images, list, []byte(strings.NewReplacer(" 1\n", " 7\n", " 2\n", " 94\n").Replace(text)))
	}

	train := func(t *testing.T, flags ...string) *checkpoint.State {
		common := strings.Fields("--cpu --model simplenet --image-size 32 --batch-size 6 --epochs 1 --workers 1 --shards 1 --threads 1 " +
			"--http none --pictures=false --fail-after 60s --json")
		run := cmdtest.Train(t, slices.Concat([]string{"train", images, "--runs", t.TempDir()}, common, flags)...)
		state, err := checkpoint.Read(run.Directory)
		if err != nil {
			t.Fatal(err)
		}
		return state
	}
	first := train(t, "--class-weights", `{"abbey": 1, "apartment/outdoor": 2, "beach": 1}`)
	if got := first.Meta.Images.Classes; !slices.Equal(got, names) {
		t.Fatalf("a new run has the classes %v, want %v", got, names)
	}

	writeWithClasses := func(classes []string) string {
		first.Meta.Images.Classes = classes
		path, err := checkpoint.Write(t.TempDir(), "network", first)
		if err != nil {
			t.Fatal(err)
		}
		return path
	}
	named := writeWithClasses(names)
	numbered := writeWithClasses(numbers) // as earlier releases wrote it

	t.Run("a resumed run keeps its classes", func(t *testing.T) {
		for path, want := range map[string][]string{named: names, numbered: numbers} {
			if got := train(t, "--resume", path, "--epochs", "2").Meta.Images.Classes; !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		}
	})

	t.Run("init keeps the head", func(t *testing.T) {
		got := checkpoint.Digest(train(t, "--init", named).Model)
		want := checkpoint.Digest(train(t, "--init", numbered).Model)
		if got != want {
			t.Errorf("got the weights %s from names, and %s from numbers", got, want)
		}
	})

	t.Run("an ensemble may mix them", func(t *testing.T) {
		for _, source := range []string{images, cmdtest.OnlyMatch(t, filepath.Join(images, "val*.pack"))} {
			got := cmdtest.Evaluate(t, source, "--checkpoint", named, "--checkpoint", numbered)
			want := cmdtest.Evaluate(t, source, "--checkpoint", numbered, "--checkpoint", named)
			if got.Loss != want.Loss {
				t.Errorf("%s: got the loss %g with names, and %g with numbers", source, got.Loss, want.Loss)
			}
		}
	})
}
