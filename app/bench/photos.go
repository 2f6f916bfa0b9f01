package bench

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"mp/data"
	"mp/data/augment"
	"mp/data/layout/reading"
	"mp/data/loader"
	"mp/data/pack"
	"mp/internal/median"
	"mp/internal/perm"
	"mp/internal/tempdir"
	"mp/ops/pixel"
)

//go:embed photos.py
var photosScript string

// The batches of `mp bench data`.
const (
	photoSize  = 224
	photoBatch = 8
)

// PhotoOptions configures `mp bench data`.
type PhotoOptions struct {
	DataOptions
	Python Python
}

// photoSpec is the argument of photosScript.
type photoSpec struct {
	List  string `json:"list"` // a JSON file with the paths of the images
	Size  int    `json:"size"`
	Batch int    `json:"batch"`
}

// The tasks of photosScript. timm augments as singh2023 does, and the others crop and flip.
const (
	peerTorchvision = "torchvision"
	peerTimm        = "timm"
	peerDALI        = "DALI"
)

// photoPass loads all images once, and returns the CPU seconds that it took.
type photoPass struct {
	name string
	run  func(round int) (float64, error)
}

// photoFiles implements loader.Images for image files in memory.
type photoFiles [][]byte

func (f photoFiles) Len() int                     { return len(f) }
func (f photoFiles) Classes() []string            { return make([]string, 1000) }
func (f photoFiles) Label(int) int                { return 0 }
func (f photoFiles) Records() []byte              { return nil }
func (f photoFiles) Check([]int32) error          { return nil }
func (f photoFiles) HasWholeImages() bool         { return true }
func (f photoFiles) ImageFile(i int) augment.File { return augment.File{Bytes: f[i]} }

// Photos measures the loader from image files to normalised batches, in turns with torchvision and timm on the same files.
func Photos(ctx context.Context, h Host, o PhotoOptions) ([]Row, error) {
	if err := o.validate(); err != nil {
		return nil, err
	}
	files, err := o.readPhotos(ctx, h)
	if err != nil {
		return nil, err
	}
	if err := o.Python.selectInterpreter(h, "pretrained", "torchvision", "timm"); err != nil {
		return nil, err
	}

	dir, err := tempdir.New("bench")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	list, err := files.write(dir)
	if err != nil {
		return nil, err
	}

	packed := make(photoFiles, len(files))
	for i, file := range files {
		if packed[i], err = pack.CapTrainingFile(file); err != nil {
			return nil, err
		}
	}

	argument, _ := json.Marshal(photoSpec{List: list, Size: photoSize, Batch: photoBatch}) // cannot fail for these fields
	python, err := startResidentProcess(o.Python.command(ctx, photosScript, string(argument)))
	if err != nil {
		return nil, err
	}
	defer python.stop() // receive reports its errors
	var peers []string
	if err := python.receive(&peers); err != nil {
		return nil, err
	}

	var rows []Row
	for _, c := range []struct{ name, peer string }{{"random crop", peerTorchvision}, {"singh2023", peerTimm}} {
		passes := []photoPass{newPeerPass(python, c.peer), {"originals", files.newTimer(ctx, c.peer)}, {"pack", packed.newTimer(ctx, c.peer)}}
		if c.peer == peerTorchvision && slices.Contains(peers, peerDALI) {
			passes = append(passes, newPeerPass(python, peerDALI))
		}

		seconds, err := o.timePasses(passes)
		if err != nil {
			return nil, err
		}
		for i := 1; i < len(passes); i++ {
			rows = append(rows, Row{
				Name: c.name + ": " + passes[i].name, Value: float64(len(files)) / seconds[i], Unit: "images/s/core",
				Ratio: seconds[0] / seconds[i], Baseline: c.peer,
			})
		}
	}
	return rows, nil
}

// readPhotos reads evenly spaced files of the split, as many as fill whole batches.
func (o PhotoOptions) readPhotos(ctx context.Context, h Host) (photoFiles, error) {
	root, err := h.OpenDataset(ctx, o.Dir, reading.Options{Choices: o.Choices})
	if err != nil {
		return nil, err
	}
	entries, err := root.Entries(data.Split(o.Split))
	if err != nil {
		return nil, err
	}

	n := min(len(entries), o.Images)
	if n < photoBatch {
		return nil, data.Errorf("measuring needs %d images, not %d: choose another --split or more --images", photoBatch, n)
	}
	files := make(photoFiles, n-n%photoBatch)
	for i := range files {
		name := entries[i*len(entries)/len(files)].Name
		if files[i], err = root.Source(name).Append(nil); err != nil {
			return nil, err
		}
		if _, err := pixel.DecodeFile(files[i]); err != nil {
			return nil, fmt.Errorf("%s: %w", root.Path(name), err)
		}
	}
	return files, nil
}

// write copies the files, which may come from a container, to dir and returns the path of their list.
func (f photoFiles) write(dir string) (string, error) {
	var paths []string
	for i, file := range f {
		paths = append(paths, filepath.Join(dir, fmt.Sprint(i)))
		if err := os.WriteFile(paths[i], file, perm.PrivateFile); err != nil {
			return "", err
		}
	}
	text, _ := json.Marshal(paths) // cannot fail for strings
	list := filepath.Join(dir, "list.json")
	return list, os.WriteFile(list, text, perm.PrivateFile)
}

// timePasses runs the passes in turns, and returns the median time of each.
func (o PhotoOptions) timePasses(passes []photoPass) (medians []float64, err error) {
	seconds := make([][]float64, len(passes))
	for round := range o.Repetitions {
		for i, pass := range passes {
			s, err := pass.run(round)
			if err != nil {
				return nil, err
			}
			seconds[i] = append(seconds[i], s)
		}
	}
	for _, s := range seconds {
		medians = append(medians, median.Of(s))
	}
	return medians, nil
}

func newPeerPass(python *residentProcess, peer string) photoPass {
	return photoPass{peer, func(int) (seconds float64, err error) {
		_, _ = fmt.Fprintln(python.tasks, peer) // if the process has exited, receive reports why
		err = python.receive(&seconds)
		return seconds, err
	}}
}

// newTimer returns the photoPass.run of load.
func (f photoFiles) newTimer(ctx context.Context, peer string) func(round int) (float64, error) {
	return func(round int) (float64, error) {
		return cpuSeconds(true, func() error {
			return f.load(ctx, photoLoad{peer: peer, seed: uint64(round), batch: photoBatch, threads: 1})
		})
	}
}

// photoLoad configures photoFiles.load.
type photoLoad struct {
	peer           string // whose augmentation is used
	seed           uint64
	batch, threads int
}

// load loads one epoch in float32.
func (f photoFiles) load(ctx context.Context, o photoLoad) error {
	r, recipeErr := augment.NewRecipe("crop")
	sampler, samplerErr := data.NewSequentialSampler(len(f), o.batch)
	if err := errors.Join(recipeErr, samplerErr); err != nil {
		return err
	}

	if o.peer == peerTimm {
		r.Bicubic = true
		r.RandAugment = 9
		r.Erase = 0.25
		r.EraseNoise = new(pixel.OutSpec{}.ImageNet())
		r.Mixup = 0.8
		r.Cutmix = 1
		r.MixPerShard = true
	}

	l, err := loader.New(loader.Config{
		Images: f, Sampler: sampler, Recipe: r, Seed: o.seed, Epochs: 1, Workers: o.threads, Size: func(int) int { return photoSize }, MaxSize: photoSize,
	})
	if err != nil {
		return err
	}
	defer l.Close()
	for range sampler.Steps() {
		b, err := l.Next(ctx)
		if err != nil {
			return err
		}
		b.Release()
	}
	return nil
}
