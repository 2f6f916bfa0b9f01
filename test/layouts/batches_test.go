package layouts

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/augment"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/data/loader"
	"mp/data/pack"
	"mp/internal/fraction"
)

// checkRuns checks the batches of a run on root, which c has opened. It then sometimes deletes images,
// and checks those of a second run, which finds the packs of the first.
func (d *dataset) checkRuns(ctx context.Context, dir string, c command, root *layout.Root) error {
	if err := d.checkBatches(ctx, dir, root); err != nil {
		return err
	}

	deleted := d.deleteImages(root)
	if deleted == nil {
		return nil
	}
	defer func() {
		for s, restore := range deleted {
			s.excluded = false
			restore()
		}
	}()

	root, err := c.open(ctx, dir, reading.Options{})
	if _, asks := errors.AsType[*reading.AmbiguityError](err); asks {
		return nil
	}
	if err == nil {
		d.hasSecondRun = true
		if lacksAllFiles(root, data.Val) { // the held-out images are drawn from the table's rows
			return nil
		}
		err = d.checkBatches(ctx, dir, root)
	}
	if err != nil {
		return fmt.Errorf("after deleting images: %w", err)
	}
	return nil
}

func lacksAllFiles(root *layout.Root, split data.Split) bool {
	return !slices.ContainsFunc(root.Sources(split), func(s layout.Source) bool {
		_, err := s.Read()
		return err == nil
	})
}

// deleteImages sometimes deletes about a fifth of the image files. It returns a function for each that writes it again.
func (d *dataset) deleteImages(root *layout.Root) map[*sample]func() {
	if !d.chance("deletions", 50) {
		return nil
	}

	var deleted map[*sample]func()
	for _, source := range slices.Concat(root.Sources(data.Train), root.Sources(data.Val)) {
		file, err := source.Read()
		if err != nil || source.IsInContainer() {
			continue
		}
		id, _, _ := identify(file)
		if s := d.findSample(id); s.rank%5 == 1 {
			must(os.Remove(source.Path))
			s.excluded = true
			if deleted == nil {
				deleted = map[*sample]func(){}
			}
			deleted[s] = func() { must(os.WriteFile(source.Path, file, 0o644)) }
		}
	}
	return deleted
}

func (d *dataset) findSample(id int) *sample {
	if i := slices.IndexFunc(d.samples, func(s *sample) bool { return s.id == id }); i >= 0 {
		return d.samples[i]
	}
	return nil
}

var printedCount = regexp.MustCompile(`(?m)^(training|validation) +([\d,]+) image`)

// checkBatches packs root as a new run does, and compares an epoch of each split with the truth and the summary.
func (d *dataset) checkBatches(ctx context.Context, dir string, root *layout.Root) error {
	packs := pack.Packs{Root: root, Folders: []string{filepath.Join(dir, "packs")}, ImageSize: imageSize(), Store: pack.StoreRaw, Workers: 1}
	packs.SkipBad, _ = fraction.ParseAllowance(strconv.Itoa(1000 * *scale))
	train, val, err := packs.OpenTrainVal(ctx)
	if err != nil {
		return err
	}
	defer pack.Dataset{Train: train, Val: val}.Close()

	printed := map[string]int{}
	for _, m := range printedCount.FindAllStringSubmatch(strings.Join(root.Summary(), "\n"), -1) {
		printed[m[1]], _ = strconv.Atoi(strings.ReplaceAll(m[2], ",", ""))
	}

	seen := map[*sample]bool{}
	for title, p := range map[string]*pack.Pack{"training": train, "validation": val} {
		before := len(seen)
		err := forEachInEpoch(ctx, p, func(id int, kind imageKind, class string) error {
			s := d.findSample(id)
			switch {
			case s == nil || kind != original || s.excluded || seen[s]:
				return fmt.Errorf("a %s batch has the %s %d, which is not to be used, or repeated", title, kind, id)
			case !slices.Contains(d.labels[s.class], class):
				return fmt.Errorf("a %s batch labels %s as %q, want %q", title, s.path, class, d.labels[s.class][0])
			}
			seen[s] = true
			return nil
		})
		if err != nil {
			return err
		}
		if got := len(seen) - before; got != printed[title] {
			return fmt.Errorf("the %s batches have %d images, but the summary has %d", title, got, printed[title])
		}
	}

	for _, s := range d.samples {
		if !seen[s] && !s.excluded && !s.unlabeled && s.split != data.Test {
			return fmt.Errorf("no batch has the image %d (%s)", s.id, s.path)
		}
	}
	return nil
}

// forEachInEpoch calls visit with the code in the pixels, and the label, of each image that a loader delivers.
func forEachInEpoch(ctx context.Context, p *pack.Pack, visit func(id int, kind imageKind, class string) error) error {
	sampler, err := data.NewSampler(1, p.Len(), 16, false)
	must(err)
	recipe, err := augment.NewRecipe("none")
	must(err)
	batches, err := loader.New(loader.Config{
		Images: p, Sampler: sampler, Recipe: recipe, Epochs: 1, Workers: 1, Size: func(int) int { return imageSize() }, MaxSize: imageSize(),
	})
	if err != nil {
		return err
	}
	defer batches.Close()

	for range sampler.Steps() {
		b, err := batches.Next(ctx)
		if err != nil {
			return err
		}
		for n, label := range b.Labels {
			code := 0
			for bit := range codeBits() {
				at := 4 * (n*3*imageSize()*imageSize() + bit*blockSize) // in the first row of the first channel
				if math.Float32frombits(binary.NativeEndian.Uint32(b.X[at:])) > 0 {
					code |= 1 << bit
				}
			}
			if err := visit(code&(1<<idBits()-1), imageKind(code>>idBits()), p.Classes()[label]); err != nil {
				return err
			}
		}
		b.Release()
	}
	return nil
}
