package submit

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"image"
	"image/color"
	"image/draw"
	"image/png"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mp/app/launch"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/protocol/mppb"
	"mp/run/job"
)

func TestKeyMatchesAfterDefaultsChange(t *testing.T) {
	t.Parallel()
	was, err := job.Default(job.Spec{Model: job.ModelSimpleNet, Epochs: 3})
	if err != nil {
		t.Fatal(err)
	}
	was.Data = "photos"
	now := was
	now.LR *= 2
	text, err := json.Marshal(was)
	if err != nil {
		t.Fatal(err)
	}
	dataset := &mppb.Dataset{TrainSha256: "t", ValSha256: "v"}
	existing := &mppb.Job{Id: "job-1", Uid: "u", Spec: text, Data: dataset, Fingerprint: "earlier", Explicit: []string{"epochs", "model"}}
	for explicit, matches := range map[string]bool{"epochs model": true, "epochs lr model": false, "model": false} {
		request := &mppb.SubmitRequest{Data: dataset, Fingerprint: "later", Explicit: strings.Fields(explicit)}
		if err := (&submission{spec: now, request: request}).checkSameJob(t.Context(), existing); (err == nil) != matches {
			t.Errorf("with the options %s: got %v, want a match: %t", explicit, err, matches)
		}
	}
}

// An upgrade may change a default that affects packing. The images are then still the job's.
func TestKeyMatchesAfterPackingDefaultsChange(t *testing.T) {
	t.Parallel()
	host := launch.Host{
		Out: io.Discard, Warnings: io.Discard,
		Machine: func() launch.Machine { return launch.Machine{Cores: 1} },
		FindPacks: func(ctx context.Context, dir string, o launch.PackOptions) (pack.Packs, error) {
			root, err := layout.Open(ctx, dir, reading.Options{})
			return pack.Packs{Root: root, Folders: []string{t.TempDir()}, Conversion: o.Conversion, Store: o.Store}, err
		},
	}
	prepare := func(dir, store string) *submission {
		flags := launch.Flags{Values: job.Spec{Store: store}, Set: map[string]bool{"store": true}}
		plan, err := launch.Prepare(t.Context(), host, launch.Request{Data: dir, Flags: flags, Cluster: &launch.Cluster{}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(plan.Data.Close)
		plan.ExplicitNames = nil // as if store were a default
		s, err := newSubmission(t.Context(), Config{Host: host, Key: "k"}, plan)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	images, other := writeImages(t, 1), writeImages(t, 2)
	first := prepare(images, job.StoreRaw).request
	existing := &mppb.Job{Id: "job-1", Uid: "u", Spec: first.Spec, Data: first.Data, Fingerprint: first.Fingerprint}
	for dir, matches := range map[string]bool{images: true, other: false} {
		s := prepare(dir, job.StoreJPEG)
		if s.request.Data.TrainSha256 == first.Data.TrainSha256 {
			t.Fatal("the packs do not differ")
		}
		if err := s.checkSameJob(t.Context(), existing); (err == nil) != matches {
			t.Errorf("got %v, want a match: %t", err, matches)
		}
	}
}

// writeImages writes a dataset of two classes with uniform gray images.
func writeImages(t *testing.T, seed uint8) string {
	t.Helper()
	dir := t.TempDir()
	for i := range uint8(8) {
		img := image.NewGray(image.Rect(0, 0, 32, 32))
		draw.Draw(img, img.Rect, image.NewUniform(color.Gray{Y: 20*i + seed}), image.Point{}, draw.Src)
		var file bytes.Buffer
		folder := filepath.Join(dir, []string{"train", "val"}[i/4], []string{"a", "b"}[i%2])
		err := errors.Join(png.Encode(&file, img), os.MkdirAll(folder, 0o755))
		if err = errors.Join(err, os.WriteFile(filepath.Join(folder, fmt.Sprint(i, ".png")), file.Bytes(), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
