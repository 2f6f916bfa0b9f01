package cli

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strconv"

	"mp/data"
	"mp/data/input"
	"mp/data/layout"
	"mp/data/pack"
	"mp/internal/plain"
	"mp/job"
)

// PackOptions say how a command wants the packs of a folder of images. The zero value is what suits the recipes.
type PackOptions struct {
	Wanted    int    // the largest side at which the images are used
	StoreSize string // as in the options of a job, and so are the others; empty: their defaults
	Store     string
	SkipBad   string
	ValSplit  string
	input.Conversion
	Choices layout.Choices

	Out  string // folder for the packs; empty: that of the images, or where it cannot be written to one in the user's cache
	Anew bool   // make packs even where there are some
	Jobs int    // goroutines that decode; 0: one for each processor
}

// PacksFor are the options of a job. Without an image size they suit the recipes.
func PacksFor(s job.Spec) (PackOptions, error) {
	o := PackOptions{StoreSize: s.StoreSize, Store: s.Store, SkipBad: s.SkipBad, ValSplit: s.ValSplit, Choices: layout.Choices(s.Reading), Conversion: s.Conversion()}
	o.Background, o.PixelRange = cmp.Or(o.Background, input.None), cmp.Or(o.PixelRange, input.None)
	if s.ImageSize == "" || s.ImageSize == job.Auto {
		return o, nil
	}
	sizes, err := job.ParseSizes(s.ImageSize)
	o.Wanted = sizes.Max()
	return o, err
}

// PacksOfJob finds a job's images, resolves what its input specification leaves to them, and returns the packs that it trains on.
func PacksOfJob(ctx context.Context, e *Env, s *job.Spec) (pack.Packs, error) {
	o, err := PacksFor(*s)
	if err != nil {
		return pack.Packs{}, err
	}
	packs, err := PacksOf(ctx, e, s.Data, o)
	if err != nil {
		return packs, err
	}
	if packs.Conversion, err = packs.Resolve(ctx); err != nil {
		return packs, err
	}
	if packs.Root == nil {
		p, err := packs.Open(ctx, data.Train)
		if err != nil {
			return packs, err
		}
		defer p.Close()
		if *s, err = s.ForPack(p.Conversion()); err != nil {
			return packs, err
		}
		packs.Conversion = s.Conversion()
	} else if s.PixelRange == job.Auto {
		s.PixelRange = packs.Conversion.PixelRange
	}
	d, err := packs.Data(data.Train)
	if err != nil {
		return packs, err
	}
	if stored := packs.Side; stored != 0 || s.ValFrom == job.ValFromPack { // as a worker of a cluster sees them
		d.Side, d.Uniform = min(d.Side, cmp.Or(stored, max(o.Wanted, data.ImageSize))), true
	}
	*s = s.ForData(d)
	if o, err = PacksFor(*s); err != nil {
		return packs, err
	}
	if packs.Wanted = o.Wanted; s.ValFrom == job.ValFromFiles && !s.Legacy().ValSizeFromPack {
		packs.Val = s.Input()
	}
	return packs, s.Validate()
}

// OpenPack opens the pack of a split of dir. What is missing, or older than its images, is packed first.
func OpenPack(ctx context.Context, e *Env, dir string, split data.Split, o PackOptions) (*pack.Pack, error) {
	packs, err := PacksOf(ctx, e, dir, o)
	if err != nil {
		return nil, err
	}
	return packs.Open(ctx, split)
}

// OpenBoth opens the packs of training and validation images as OpenPack does.
func OpenBoth(ctx context.Context, e *Env, dir string, o PackOptions) (train, val *pack.Pack, err error) {
	packs, err := PacksOf(ctx, e, dir, o)
	if err != nil {
		return nil, nil, err
	}
	return packs.OpenBoth(ctx)
}

// PacksOf finds the images and packs of dir, and opens none.
func PacksOf(ctx context.Context, e *Env, dir string, o PackOptions) (pack.Packs, error) {
	p := pack.Packs{
		Folders: PackFolders(dir), Wanted: o.Wanted, Store: o.Store, Anew: o.Anew, Workers: o.Jobs,
		Conversion: o.Or(input.Conversion{Fit: input.Crop, Background: input.White, PixelRange: input.Auto}),
		Begin: func(title string) (func(done, total int), func()) {
			report, end := Follow(title, e.Progress)
			return Counted(report), end
		},
		Tell: func(text string) { fmt.Fprintln(e.barOut(), plain.EscapeLines(text)) },
	}
	if o.Out != "" {
		p.Folders = []string{o.Out}
	}
	var err error
	if p.SkipBad, err = pack.ParseSkipBad(cmp.Or(o.SkipBad, job.SkipBadShare)); err != nil {
		return p, fmt.Errorf("--skip-bad %w", err)
	}
	if err := p.Conversion.Validate(); err != nil {
		return p, err
	}
	if err := p.Validate(); err != nil {
		return p, fmt.Errorf("--store: %w", err)
	}
	if o.StoreSize != "" && o.StoreSize != job.StoreAuto {
		if p.Side, err = strconv.Atoi(o.StoreSize); err != nil || p.Side < data.MinSide || p.Side > data.MaxSide {
			return p, fmt.Errorf("%w: --store-size %q: must be auto, or %d to %d pixels", job.ErrConfig, o.StoreSize, data.MinSide, data.MaxSide)
		}
	}
	p.Root, p.NoRoot = OpenRoot(ctx, e, dir, layout.Options{ValSplit: o.ValSplit, Choices: o.Choices})
	return p, ctx.Err()
}

// PackFolders lists where the packs of dir may lie: in dir, else in the user's cache under a name made of dir's path.
func PackFolders(dir string) []string {
	folders := []string{dir}
	cache, err := os.UserCacheDir()
	absolute, err2 := filepath.Abs(dir)
	if err == nil && err2 == nil {
		sum := sha256.Sum256([]byte(absolute))
		folders = append(folders, filepath.Join(cache, "mp", filepath.Base(absolute)+"-"+hex.EncodeToString(sum[:4])))
	}
	return folders
}
