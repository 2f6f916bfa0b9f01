package launch

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/job"
)

// extraFolder is the subfolder for the packs of extra data. These packs have no validation split,
// so they must not replace those that the same images have as a main dataset.
const extraFolder = ".mp-extra"

// openExtraData opens the pack of --extra-data, if any, as b.Data.Extra, checks it against the
// training pack and prints a summary line. A resumed run (b.previous) needs the same images as
// before, unless the user specifies another path.
func (b *builder) openExtraData(ctx context.Context) (err error) {
	s, train := b.Spec, b.Data.Train
	if s.ExtraData == "" {
		return nil
	}
	var usedBefore func(*pack.Pack) bool
	if b.previous != nil && isSamePath(b.previous.spec.ExtraData, s.ExtraData) {
		usedBefore = b.previous.usedPack
	}
	if b.Data.Extra, err = b.poolExtraData(ctx, usedBefore); err != nil {
		return fmt.Errorf("--extra-data: %w", err)
	}
	extra := b.Data.Extra
	joined, err := pack.Join(train, extra)
	if err != nil {
		return err
	}
	// The sampler is built only to validate the options.
	sampler, err := data.NewSampler(s.Seed, train.Len()-s.AdvWatchImages, s.BatchSize, false)
	if err != nil {
		return err
	}
	if _, err := sampler.WithExtra(extra.Len(), s.ExtraFraction); err != nil {
		return err
	}
	if usedBefore != nil && !usedBefore(extra) {
		return data.Errorf("--extra-data %s has changed since the run used it: restore it, or pass the new images under another path",
			s.ExtraData)
	}
	text := fmt.Sprintf("%s: %d images, %.4g%% of each batch", s.ExtraData, extra.Len(), 100*s.ExtraFraction)
	if names := train.Classes(); joined.ByIndex {
		text += fmt.Sprintf("; label 0 is %s, %d is %s", names[0], len(names)-1, names[len(names)-1])
	}
	fmt.Fprint(b.host.Out, job.SummaryLine("extra data", text))
	return nil
}

// poolExtraData returns one open pack with the images of all sources of --extra-data. A pack of
// several is stored in the user's cache.
func (b *builder) poolExtraData(ctx context.Context, keep func(*pack.Pack) bool) (*pack.Pack, error) {
	paths := job.SplitPaths(b.Spec.ExtraData)
	if len(paths) == 1 {
		return b.packExtraData(ctx, paths[0], keep)
	}
	var sources []*pack.Pack
	for _, path := range paths {
		p, err := b.packExtraData(ctx, path, nil)
		if err != nil {
			return nil, err
		}
		defer p.Close()
		if i := slices.IndexFunc(sources, func(other *pack.Pack) bool { return other.Hash() == p.Hash() }); i >= 0 {
			return nil, data.Errorf("%s and %s have the same images: pass one of them", paths[i], path)
		}
		if _, err := pack.Join(b.Data.Train, p); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
		sources = append(sources, p)
	}
	folders := PackFolders(b.Spec.Data)
	return pack.Concat(ctx, b.Data.Train, sources, filepath.Join(folders[len(folders)-1], extraFolder))
}

// packExtraData packs the extra images in path at the size of the training pack, and returns the open pack.
// keep selects existing packs to use even if they are out of date, and may be nil.
func (b *builder) packExtraData(ctx context.Context, path string, keep func(*pack.Pack) bool) (*pack.Pack, error) {
	s := b.Spec
	source, err := os.Stat(path)
	if err != nil {
		return nil, data.Errorf("%w", err)
	}
	if dataset, err := os.Stat(s.Data); err == nil && os.SameFile(source, dataset) {
		return nil, data.Errorf("%s is the dataset itself", path)
	}
	if pack.IsPack(path) {
		return pack.Open(path)
	}
	o, err := PackOptionsFor(s)
	if err != nil {
		return nil, err
	}
	// Pack uncompressed, without a validation split, and without the main dataset's layout
	// overrides.
	o.StoreSize, o.Store, o.ValSplit, o.Choices = strconv.Itoa(b.Data.Train.ImageSize()), pack.StoreRaw, "none", reading.Choices{}
	if keep != nil {
		o.Mode = reading.RecordedMode(b.previous.spec.RevisedReading)
	}
	// Listing an .npz takes time and memory for every image, so a stamp file, which has the hash
	// and name of its pack, lets later runs skip that.
	stamp := npzStampPath(path, o)
	if p := openStampedPack(stamp); p != nil {
		return p, nil
	}
	o.Force = stamp != "" && keep == nil
	packs, err := b.host.FindPacks(ctx, path, o)
	if err != nil {
		return nil, err
	}
	if question, ok := errors.AsType[*reading.AmbiguityError](packs.RootErr); ok {
		packs.RootErr = question.WithoutFlags()
	}
	isRevised := packs.Root != nil && packs.Root.DiffersFromLegacy()
	b.Spec.RevisedReading = b.Spec.RevisedReading || isRevised
	// Root is nil if the source has packs but no image files.
	if packs.KeepStale = keep; packs.Root != nil {
		for i, folder := range packs.Folders {
			packs.Folders[i] = filepath.Join(folder, extraFolder)
		}
	}
	p, err := packs.Open(ctx, data.Train)
	if err == nil && o.Force && !isRevised { // a stamp does not record the reading
		// Without the stamp, the next run packs again.
		_ = os.WriteFile(stamp, fmt.Appendf(nil, "%x %s", p.Hash(), filepath.Base(p.Path())), 0o644)
	}
	return p, err
}

// npzStampPath returns the path of the stamp file for an .npz. The name is a hash of the options
// and of the source files' sizes and modification times. It returns "" for other sources.
func npzStampPath(path string, o PackOptions) string {
	folders := PackFolders(path)
	if filepath.Ext(path) != ".npz" || len(folders) < 2 {
		return ""
	}
	h := sha256.New()
	fmt.Fprintln(h, o.StoreSize, o.SkipBad, o.Conversion)
	files, err := os.ReadDir(filepath.Dir(path))
	if err != nil {
		return ""
	}
	for _, f := range files {
		name := filepath.Join(filepath.Dir(path), f.Name())
		if info, err := os.Stat(name); err == nil && container.BelongsTo(f.Name(), filepath.Base(path)) {
			fmt.Fprintln(h, f.Name(), info.Size(), info.ModTime().UnixNano())
		}
	}
	return filepath.Join(folders[1], extraFolder, fmt.Sprintf("%.8x.stamp", h.Sum(nil)))
}

// openStampedPack opens the pack that a stamp file names. It returns nil if that is missing or was
// replaced.
func openStampedPack(stamp string) *pack.Pack {
	text, _ := os.ReadFile(stamp)
	hash, name, _ := strings.Cut(string(text), " ")
	p, err := pack.Open(filepath.Join(filepath.Dir(stamp), name))
	if err == nil && fmt.Sprintf("%x", p.Hash()) != hash {
		p.Close()
		return nil
	}
	return p
}
