package bench

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"mp/data"
	"mp/data/augment"
	"mp/data/layout/reading"
	"mp/data/loader"
	"mp/data/pack"
	"mp/internal/median"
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

// photoPass is the argument of photosScript.
type photoPass struct {
	List  string `json:"list"` // a JSON file with the paths of the images
	Size  int    `json:"size"`
	Batch int    `json:"batch"`
	Timm  bool   `json:"timm"` // the augmentation of singh2023 instead of crop and flip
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
	if err := o.Python.locatePeers("torchvision and timm"); err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "mp-bench-")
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
	var rows []Row
	for _, c := range []struct{ name, peer string }{{"random crop", "torchvision"}, {"singh2023", "timm"}} {
		pass := photoPass{List: list, Size: photoSize, Batch: photoBatch, Timm: c.peer == "timm"}
		ours, theirs, err := o.comparePasses(ctx, pass, files, packed)
		if err != nil {
			return nil, err
		}
		for i, source := range []string{"originals", "pack"} {
			rate := median.Of(ours[i])
			rows = append(rows, Row{Name: c.name + ": " + source, Value: rate, Unit: "images/s/core", Ratio: rate / median.Of(theirs), Baseline: c.peer})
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
		if err := os.WriteFile(paths[i], file, 0o600); err != nil {
			return "", err
		}
	}
	text, _ := json.Marshal(paths) // cannot fail for strings
	list := filepath.Join(dir, "list.json")
	return list, os.WriteFile(list, text, 0o600)
}

// comparePasses returns the images per CPU second in each repetition: the loader's for each source, and Python's.
func (o PhotoOptions) comparePasses(ctx context.Context, pass photoPass, sources ...photoFiles) (ours [][]float64, theirs []float64, err error) {
	argument, _ := json.Marshal(pass) // cannot fail for these fields
	ours, theirs = make([][]float64, len(sources)), make([]float64, o.Repetitions)
	for round := range theirs {
		for i, files := range sources {
			seconds, err := cpuSeconds(true, func() error { return files.load(ctx, pass, uint64(round)) })
			if err != nil {
				return nil, nil, err
			}
			ours[i] = append(ours[i], float64(len(files))/seconds)
		}
		out, err := runRanks([]*exec.Cmd{o.Python.command(ctx, photosScript, string(argument))})
		if err != nil {
			return nil, nil, err
		}
		if err := json.Unmarshal(out[0], &theirs[round]); err != nil {
			return nil, nil, fmt.Errorf("read the DataLoader's speed: %w", err)
		}
	}
	return ours, theirs, nil
}

// load loads one epoch in float32.
func (f photoFiles) load(ctx context.Context, pass photoPass, seed uint64) error {
	r, recipeErr := augment.NewRecipe("crop")
	sampler, samplerErr := data.NewSequentialSampler(len(f), pass.Batch)
	if err := errors.Join(recipeErr, samplerErr); err != nil {
		return err
	}
	if pass.Timm {
		r.Bicubic, r.RandAugment, r.Erase, r.EraseNoise = true, 9, 0.25, new(pixel.OutSpec{}.ImageNet())
		r.Mixup, r.Cutmix, r.MixPerShard = 0.8, 1, true
	}
	l, err := loader.New(loader.Config{
		Images: f, Sampler: sampler, Recipe: r, Seed: seed, Epochs: 1, Workers: 1, Size: func(int) int { return pass.Size }, MaxSize: pass.Size,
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
