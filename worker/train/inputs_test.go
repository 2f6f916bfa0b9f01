package train_test

import (
	"bytes"
	"context"
	"testing"

	"mp/data"
	"mp/data/augment"
	"mp/data/loader"
	"mp/ops"
	"mp/test/testjob"
	"mp/worker/train"
)

// The model gets the same images whether the loader or the device preprocesses them.
func TestImagesAreTheSameInEveryForm(t *testing.T) {
	p := testjob.Images(t)
	device, err := ops.OpenDevice(ops.DeviceConfig{GPU: ops.CPU, Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	recipe, err := augment.NewRecipe("strong")
	if err != nil {
		t.Fatal(err)
	}
	sampler, err := data.NewSampler(1, p[0].Len(), 8, true)
	if err != nil {
		t.Fatal(err)
	}
	seen := func(form loader.Form) []byte {
		l, err := loader.New(loader.Config{Images: p[0], Sampler: sampler, Recipe: recipe, Epochs: 1, BFloat16: true, ChannelsLast: true, Form: form})
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		var all []byte
		for range 2 {
			b, err := l.Next(context.Background())
			if err != nil {
				t.Fatal(err)
			}
			err = device.Do(context.Background(), func(s *ops.Scope) error {
				memory, err := ops.Bytes(train.Images(s, b))
				all = append(all, memory...)
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
			b.Release()
		}
		return all
	}
	want := seen(loader.FormNormalized)
	for _, form := range []loader.Form{loader.FormRecords, loader.FormIndices} {
		if got := seen(form); len(want) == 0 || !bytes.Equal(got, want) {
			t.Errorf("form %d: the images differ from those of loader.Finished", form)
		}
	}
}
