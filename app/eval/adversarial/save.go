package adversarial

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"image"
	"image/png"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"mp/app/eval"
	"mp/attack/measure"
	"mp/data"
	"mp/internal/atomicfile"
	"mp/internal/lists"
	"mp/internal/outputs"
	"mp/internal/perm"
)

// combineOutcomes returns the first attack's outcome, in which each image that has resisted is replaced by that of the
// next attack that succeeds, as in AutoAttack. Only what Config.Save needs is replaced.
func (ev *evaluation) combineOutcomes() *outcome {
	if len(ev.Attacks) <= 1 {
		return ev.outcomes[0]
	}
	combined := *ev.outcomes[0]
	combined.Images = slices.Clone(combined.Images)
	combined.Attacked = slices.Clone(combined.Attacked)
	combined.Quantized = slices.Clone(combined.Quantized)

	n := len(combined.labels)
	for _, o := range ev.outcomes[1:len(ev.Attacks)] {
		for i := range n {
			if !combined.hasSucceeded(i) && o.hasSucceeded(i) {
				copy(eval.Row(combined.Images, n, i), eval.Row(o.Images, n, i))
				combined.Attacked[i] = o.Attacked[i]
				combined.Quantized[i] = o.Quantized[i]
			}
		}
	}
	return &combined
}

// hasSucceeded reports whether an image is classified as its target, or wrongly if it has none.
func (o *outcome) hasSucceeded(image int) bool {
	predicted := int64(o.Attacked[image][0])
	if len(o.Targets) > 0 {
		return predicted == o.Targets[image]
	}
	return predicted != o.labels[image]
}

// saveTensors writes the adversarial images without quantisation.
func (ev *evaluation) saveTensors() error {
	s := ev.session
	p := ev.plans[0]
	o := ev.combineOutcomes()
	in := ev.measureConfig(p).Images()
	names := lists.Map(ev.plans[:max(len(ev.Attacks), 1)], plan.label)
	saved := eval.AdversarialSet{
		Meta: eval.AdversarialSetMeta{
			Attack: strings.Join(names, ","), Norm: p.options.Norm.String(), Eps: p.options.Eps, Steps: p.options.Steps, Seed: ev.AttackSeed,
			Split: s.Split, Classes: s.Classes, Resolution: s.Resolution(),
		},
		Size: in.Size, Channels: in.Channels, Images: o.Images, Clean: measure.SelectChannels(o.clean, in.Channels), Labels: o.labels,
	}
	for _, m := range s.Images {
		saved.IDs = append(saved.IDs, int64(m.ID))
	}
	return saved.Write(ev.Save)
}

// checkImageFolder rejects a path for PNG files that is not a new or empty folder.
func checkImageFolder(path string) error {
	entries, err := os.ReadDir(path)
	otherFormats := []string{".pt", ".pth", ".npz", ".npy", ".png", ".jpg", ".zip", ".tar", ".json"}
	switch {
	case slices.Contains(otherFormats, strings.ToLower(filepath.Ext(path))):
		return eval.Invalid("--save %s: must be a .safetensors file, or a new folder for PNG files", path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return eval.Invalid("--save %s: must be a new folder for PNG files, or a .safetensors file", path)
	case len(entries) > 0:
		return eval.Invalid("--save %s: the folder is not empty: choose a new one", path)
	}
	return nil
}

// savePNGs writes the adversarial images as a dataset with the layout val/CLASS/NAME.png. The
// folder is created atomically.
func (ev *evaluation) savePNGs(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("save the adversarial images: %w", err)
		}
	}()

	path := outputs.Follow(ev.Save)
	if err := os.MkdirAll(filepath.Dir(path), perm.Dir); err != nil {
		return err
	}
	tmp, err := perm.MkdirTemp(filepath.Dir(path), "."+filepath.Base(path)+"-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(tmp) }() // no-op after the rename

	o := ev.combineOutcomes()
	in := ev.measureConfig(ev.plans[0]).Images()
	classes := ev.session.ClassNames()
	var files []string
	for i, m := range ev.session.Images {
		file, err := encodePNG(ev.quantizedImage(ev.plans[0], o, i), in.Size, in.Channels)
		if err != nil {
			return err
		}
		if ev.session.OriginalSize == 0 {
			file = eval.MarkAsInput(file)
		}
		folder := filepath.Join(tmp, string(data.Val), strings.ReplaceAll(strings.Trim(classes[o.labels[i]], "/."), "/", "-"))
		if err := os.MkdirAll(folder, perm.Dir); err != nil {
			return err
		}
		name := fmt.Sprintf("%06d-%s.png", m.ID, eval.Stem(m.Name)) // images in different folders may have the same name
		if err := os.WriteFile(filepath.Join(folder, name), file, perm.File); err != nil {
			return err
		}
		files = append(files, filepath.Join(folder, name))
	}

	predicted := o.Quantized
	if ev.session.OriginalSize > 0 && ev.Smoothing == 0 { // a file is rounded again after its resize
		if predicted, err = ev.session.ClassifyFiles(ctx, files, ev.Batch); err != nil {
			return err
		}
	}
	ev.warnOfUndoneImages(o, predicted)

	_ = syscall.Rmdir(path) // it may exist, but is empty
	return atomicfile.Rename(tmp, path)
}

// warnOfUndoneImages reports the PNG files that are classified correctly, although the attack had fooled the network.
func (ev *evaluation) warnOfUndoneImages(o *outcome, predicted []int) {
	const advice = "save a .safetensors file to keep them exact"
	if ev.measureConfig(ev.plans[0]).MaxLevels() == 0 {
		ev.session.Warn(fmt.Sprintf("the images in %s equal the clean images, because 8 bits cannot store less than 1/255; %s", ev.Save, advice))
		return
	}

	if undone := o.countUndone(predicted); undone > 0 {
		ev.session.Warn(fmt.Sprintf("rounding to 8 bits undoes the attack on %d of the %d images in %s; %s", undone, len(predicted), ev.Save, advice))
	}
}

// countUndone returns the number of images that fool the network only before rounding.
func (o *outcome) countUndone(predicted []int) (undone int) {
	for i, class := range predicted {
		if label := int(o.labels[i]); class == label && o.Attacked[i][0] != label {
			undone++
		}
	}
	return undone
}

// encodePNG encodes RGB bytes [S S 3], in greyscale for one channel.
func encodePNG(rgb []byte, size, channels int) ([]byte, error) {
	bounds := image.Rect(0, 0, size, size)
	var m image.Image = &image.Gray{Pix: measure.SelectChannels(rgb, 1), Stride: size, Rect: bounds}
	if channels == 3 {
		m = eval.RGBA(rgb, size)
	}
	var file bytes.Buffer
	err := png.Encode(&file, m)
	return file.Bytes(), err
}
