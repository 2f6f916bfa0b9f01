package cli

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"mp/app/launch"
	"mp/data"
	"mp/data/input"
	"mp/data/layout"
	"mp/data/pack"
	"mp/internal/plain"
	"mp/internal/tempdir"
	"mp/run/job"
)

// OpenPack opens the pack of a split of dir. It builds the pack first if it is missing or older
// than its images.
func OpenPack(ctx context.Context, e *Env, dir string, split data.Split, o launch.PackOptions) (*pack.Pack, error) {
	packs, err := FindPacks(ctx, e, dir, o)
	if err != nil {
		return nil, err
	}
	return packs.Open(ctx, split)
}

// OpenPackOrSplit opens path if it is a .pack file, and otherwise the pack of a split of the dataset at
// path.
func OpenPackOrSplit(ctx context.Context, e *Env, path string, split data.Split, o launch.PackOptions) (*pack.Pack, error) {
	if strings.HasSuffix(path, ".pack") {
		return pack.Open(path)
	}
	if !slices.Contains([]data.Split{data.Train, data.Val, data.Test}, split) {
		return nil, fmt.Errorf("%w: --split %s: must be train, val or test", data.ErrData, split)
	}
	return OpenPack(ctx, e, path, split, o)
}

// OpenTrainValPacks opens the packs of training and validation images as OpenPack does, and keeps them for runs.
func OpenTrainValPacks(ctx context.Context, e *Env, dir string, o launch.PackOptions) (train, val *pack.Pack, err error) {
	packs, err := FindPacks(ctx, e, dir, o)
	if err != nil {
		return nil, nil, err
	}
	if train, val, err = packs.OpenTrainVal(ctx); err != nil {
		return nil, nil, err
	}
	if err := launch.MarkPacksUsed(dir, train, val); err != nil {
		pack.Dataset{Train: train, Val: val}.Close()
		return nil, nil, err
	}
	return train, val, nil
}

// FindPacks validates o and locates the images and packs of dir, without opening any pack. The
// result opens or builds the packs on demand; its Root lists the dataset's classes and image files.
// An error from opening the images is returned in RootErr, since existing packs are usable without
// them.
func FindPacks(ctx context.Context, e *Env, dir string, o launch.PackOptions) (pack.Packs, error) {
	defer launch.RecordCachedDataset(dir, "") // for an index, or the packs of an earlier release
	p, err := configurePacks(e, dir, o)
	if err != nil {
		return p, err
	}

	options := o.ReadingOptions()
	options.IndexFolders = p.Folders
	options.SaveIndex = true
	options.Reindex = o.Force
	if p.Root, p.RootErr = OpenDataset(ctx, e, dir, options); p.RootErr == nil {
		WarnOfDatasetFlags(e, p.Root, options)
		if text := p.Root.FormatRoundingWarning(); text != "" {
			e.printNote(e.Stderr, "warning: "+text)
		}
	}

	if o.Orientation == "" {
		p.Conversion.Orientation = p.ChooseOrientation(data.Train, o.KeepsOrientation)
	}
	return p, ctx.Err()
}

// configurePacks validates o, and returns the packs of dir without its images.
func configurePacks(e *Env, dir string, o launch.PackOptions) (pack.Packs, error) {
	// Store is the encoding of the packed images (raw, jpeg or auto), and StoreSize their size in
	// pixels.
	p := pack.Packs{
		Folders: launch.PackFolders(dir), MaxInputSize: o.MaxImageSize, Store: o.Store, Rebuild: o.Force, Workers: o.Jobs,
		Conversion: o.WithDefaults(input.Conversion{Fit: input.Crop, Background: input.White, PixelRange: input.Auto}),
		StartProgress: func(title string) (func(done, total int), func()) {
			report, end := TrackProgress(title, e.Progress)
			return IntProgress(report), end
		},
		Log: func(text string) { e.printNote(e.progressWriter(), plain.EscapeLines(text)) },
	}

	p.Name = cmp.Or(o.Out, dir)
	pack.Migrate(p.Name)
	p.TracksUse = true
	if o.ComparesInBackground {
		p.StaleCheckTimeout = 2 * time.Second
	}
	p.OnBuilt = func(path string) {
		if launch.RecordCachedDataset(dir, path) {
			p.Log(fmt.Sprintf("note: the pack is in the cache, as %s", path))
		}
	}
	if o.Out != "" {
		p.Folders = []string{o.Out}
	}

	var err error
	if p.SkipBad, err = pack.ParseSkipBad(cmp.Or(o.SkipBad, job.DefaultSkipBad)); err != nil {
		return p, fmt.Errorf("--skip-bad %w", err)
	}
	if err := p.Conversion.Validate(); err != nil {
		return p, err
	}
	if err := p.Validate(); err != nil {
		return p, fmt.Errorf("--store: %w", err)
	}
	if o.StoreSize != "" && o.StoreSize != job.StoreAuto {
		p.ImageSize, err = strconv.Atoi(o.StoreSize)
		if err != nil || p.ImageSize < data.MinImageSize || p.ImageSize > data.MaxImageSize {
			return p, fmt.Errorf("%w: --store-size %q: must be auto, or %d to %d pixels", job.ErrConfig, o.StoreSize, data.MinImageSize, data.MaxImageSize)
		}
	}

	return p, nil
}

// HashPack packs the training images of root in a temporary folder, with the options of a job, and returns the pack's hash.
func HashPack(ctx context.Context, e *Env, spec job.Spec, root *layout.Root) (string, error) {
	o, err := launch.PackOptionsFor(spec)
	if err != nil {
		return "", err
	}
	if o.Out, err = tempdir.New("pack"); err != nil {
		return "", err
	}
	defer os.RemoveAll(o.Out)

	packs, err := configurePacks(e, root.Dir(), o)
	if err != nil {
		return "", err
	}
	packs.Root = root
	packs.OnBuilt = nil
	p, err := packs.Open(ctx, data.Train)
	if err != nil {
		return "", err
	}
	defer p.Close()
	return fmt.Sprintf("%x", p.Hash()), nil
}
