package launch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/container"
	"mp/data/layout/naming"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/internal/perm"
	"mp/run/job"
)

// openExtraData opens the pack of --extra-data, if any, as b.Data.Extra, checks it against the
// training pack and prints a summary line. A resumed run (b.previous) needs the same images as
// before, unless the user specifies another path.
func (b *builder) openExtraData(ctx context.Context) (err error) {
	s := b.Spec
	train := b.Data.Train
	if s.ExtraData == "" {
		return nil
	}

	var usedBefore func(*pack.Pack) bool
	if b.previous != nil && b.previous.canIdentifyPacks() && isSamePath(b.previous.spec.ExtraData, s.ExtraData) {
		usedBefore = b.previous.usedPack
		if b.Data.Extra, err = b.openRecordedExtraData(); err != nil {
			return err
		}
	}

	paths := job.SplitPaths(s.ExtraData)
	largest, err := b.statExtraData(paths)
	switch {
	case b.Data.Extra != nil:
		err = nil // its sources may be gone
	case err != nil:
	case b.isDryRun() && largest > maxDryRunFileBytes:
		return b.checkExtraDataExists()
	case len(paths) == 1:
		b.Data.Extra, err = b.packExtraData(ctx, paths[0], usedBefore)
	default:
		b.Data.Extra, err = b.poolExtraData(ctx, paths, usedBefore)
	}
	if listed, ok := errors.AsType[notPackedError](err); ok {
		b.addNote("note: " + listed.Error())
		return b.reportExtraData(listed.images, false)
	} else if err != nil {
		return fmt.Errorf("--extra-data: %w", err)
	}

	extra := b.Data.Extra
	joined, err := pack.Join(train, extra)
	if err != nil {
		return err
	}
	if usedBefore != nil && !usedBefore(extra) {
		return data.Errorf("--extra-data %s has changed since the run used it: restore it, or pass the new images under another path",
			s.ExtraData)
	}
	return b.reportExtraData(extra.Len(), joined.ByIndex)
}

// openRecordedExtraData opens the resumed run's pack of extra data, or returns nil.
func (b *builder) openRecordedExtraData() (*pack.Pack, error) {
	if b.previous.spec.Conversion() != b.Spec.Conversion() {
		return nil, nil
	}
	for _, path := range job.SplitPaths(b.Spec.ExtraData) {
		pack.Migrate(path)
	}
	return pack.FindByHash(listJobPackFolders(b.Spec), data.Train, readPackHashes(b.previous.dir).extra)
}

// reportExtraData validates the options against the number of extra images, and prints a summary line.
func (b *builder) reportExtraData(images int, byIndex bool) error {
	s := b.Spec
	train := b.Data.Train
	sampler, err := data.NewSampler(s.Seed, train.Len()-s.AdvWatchImages, s.BatchSize, false)
	if err != nil {
		return err
	}
	if _, err := sampler.WithExtra(images, s.ExtraFraction); err != nil {
		return err
	}

	text := fmt.Sprintf("%s: %d images, %.4g%% of each batch", s.ExtraData, images, 100*s.ExtraFraction)
	names := train.Classes()
	if byIndex {
		text += fmt.Sprintf("; label 0 is %s, %d is %s", names[0], len(names)-1, names[len(names)-1])
	}
	fmt.Fprint(b.host.Out, job.SummaryLine("extra data", text))
	return nil
}

// statExtraData checks that the sources exist and are not the dataset. It returns the size of the
// largest file that would have to be listed.
func (b *builder) statExtraData(paths []string) (largest int64, err error) {
	for _, path := range paths {
		source, err := os.Stat(path)
		if err != nil {
			return 0, data.Errorf("%w", err)
		}
		if dataset, err := os.Stat(b.Spec.Data); err == nil && os.SameFile(source, dataset) {
			return 0, data.Errorf("%s is the dataset itself", path)
		}
		isLonePack := func() bool { return len(paths) == 1 && pack.IsPack(path) }
		if !source.IsDir() && !isLonePack() {
			largest = max(largest, source.Size())
		}
	}
	return largest, nil
}

// extraPackOptions returns the options for extra data: uncompressed at the size of the training pack,
// without a validation split, and without the main dataset's layout overrides.
func (b *builder) extraPackOptions(keepsReading bool) (PackOptions, error) {
	o, err := PackOptionsFor(b.Spec)
	o.StoreSize = strconv.Itoa(b.Data.Train.ImageSize())
	o.Store = pack.StoreRaw
	o.ValSplit = "none"
	o.Choices = reading.Choices{}
	o.PrefersTest = true
	o.Legacy = reading.LabelsFromZero
	if numbers := naming.ParseIndices(b.Data.Train.Classes()); numbers != nil && numbers[0] > 0 { // numeric labels start where the dataset's do
		o.Legacy = 0
	}
	o.ForPackingOnly = true
	o.ComparesInBackground = b.comparesInBackground()
	o.IsRecorded = keepsReading
	return o, err
}

// findExtraSource lists the images in path. If it is a pack or has only packs, it opens the pack instead.
func (b *builder) findExtraSource(ctx context.Context, path string, o PackOptions, keep func(*pack.Pack) bool) (packs pack.Packs, p *pack.Pack, err error) {
	if pack.IsPack(path) {
		p, err = pack.Open(path)
		return packs, p, err
	}
	if packs, err = b.findExtraPacks(ctx, path, o); err != nil {
		return packs, nil, err
	}
	if question, ok := errors.AsType[*reading.AmbiguityError](packs.RootErr); ok {
		packs.RootErr = question.WithoutFlags()
	}

	packs.KeepStale = keep
	if packs.Root != nil {
		packs = packs.AsExtraData()
		if _, err := packs.Root.Count(data.Train); err == nil {
			return packs, nil, nil
		}
	}
	p, err = packs.Open(ctx, data.Train)
	return packs, p, err
}

// findExtraPacks lists the images in path, and names their numeric labels as the dataset does. If its numbers
// are the positions of its classes, a source that matches by position keeps its numbers, and so the hash of its pack.
func (b *builder) findExtraPacks(ctx context.Context, path string, o PackOptions) (pack.Packs, error) {
	classes := b.Data.Train.Classes()
	named := b.Spec.ClassOfNumber(classes)
	skipsNumbers := named != nil && slices.Max(slices.Collect(maps.Keys(named))) >= len(classes)
	if !skipsNumbers {
		packs, err := b.host.FindPacks(ctx, path, o)
		if err != nil {
			return packs, err
		}
		if packs.Root != nil {
			_, byPosition, err := pack.MatchClasses(classes, packs.Root.Classes())
			if byPosition && !container.Exists(path) {
				return b.preferOwnClassFile(ctx, path, o, packs)
			} else if err == nil {
				return packs, nil
			}
		}
		if named == nil {
			return packs, nil
		}
	}

	o.ClassOfNumber = named
	return b.host.FindPacks(ctx, path, o)
}

// preferOwnClassFile returns numbered, the images in path with their numeric labels, unless a file among them gives
// the numbers other classes than their positions. Only the dataset's class names identify such a file.
func (b *builder) preferOwnClassFile(ctx context.Context, path string, o PackOptions, numbered pack.Packs) (pack.Packs, error) {
	o.ClassOfNumber = maps.Collect(slices.All(b.Data.Train.Classes()))
	named, err := b.host.FindPacks(ctx, path, o)
	if err != nil || named.Root == nil {
		return named, err
	}
	if own := named.Root.ClassOfNumber(); own != nil && !maps.Equal(own, o.ClassOfNumber) {
		return named, nil
	}
	return numbered, nil
}

// packExtraData packs the extra images in path, and returns the open pack.
// keep selects existing packs to use even if they are out of date, and may be nil.
func (b *builder) packExtraData(ctx context.Context, path string, keep func(*pack.Pack) bool) (*pack.Pack, error) {
	o, err := b.extraPackOptions(keep != nil)
	if err != nil {
		return nil, err
	}

	// Listing an .npz takes time and memory for every image, so a stamp file, which has the hash
	// and name of its pack, lets later runs skip that.
	stamp := npzStampPath(path, o)
	if p := openStampedPack(stamp, path); p != nil {
		return p, nil
	}

	o.Force = stamp != "" && keep == nil
	packs, p, err := b.findExtraSource(ctx, path, o, keep)
	if p != nil || err != nil {
		return p, err
	}
	if images, _ := packs.Root.Count(data.Train); b.exceedsDryRun(images) {
		_, _, err := pack.MatchClasses(b.Data.Train.Classes(), packs.Root.Classes())
		return nil, cmp.Or[error](err, notPackedError{images})
	}

	p, err = packs.Open(ctx, data.Train)
	if err == nil && o.Force {
		writeStamp(stamp, p)
	}
	return p, err
}

// writeStamp makes a stamp file name p. If that fails, the next run packs again.
func writeStamp(stamp string, p *pack.Pack) {
	_ = os.WriteFile(stamp, fmt.Appendf(nil, "%x %s", p.Hash(), filepath.Base(p.Path())), perm.File)
}

// npzStampPath returns the path of the stamp file for an .npz. The name is a hash of the options
// and of the source files' sizes and modification times. It returns "" for other sources.
func npzStampPath(path string, o PackOptions) string {
	folders := PackFolders(path)
	if filepath.Ext(path) != ".npz" || len(folders) < 2 {
		return ""
	}

	h := sha256.New()
	fmt.Fprintf(h, "%s %s {%s %s %s}\n", o.StoreSize, o.SkipBad, o.Fit, o.Background, o.PixelRange)
	if o.IgnoresExif() {
		fmt.Fprintln(h, o.Orientation)
	}
	fmt.Fprintln(h, o.Legacy)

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
	return filepath.Join(folders[1], pack.ExtraFolder, fmt.Sprintf("%.8x.stamp", h.Sum(nil)))
}

// openStampedPack opens the pack that a stamp file names. It returns nil if that is missing or was
// replaced, or if one of the sources has changed since, even with its size and modification time kept.
func openStampedPack(stamp string, sources ...string) *pack.Pack {
	info, err := os.Stat(stamp)
	if err != nil || slices.ContainsFunc(sources, func(path string) bool { return hasChangedSince(path, info.ModTime()) }) {
		return nil
	}

	text, _ := os.ReadFile(stamp)
	hash, name, _ := strings.Cut(string(text), " ")
	p, err := pack.Open(filepath.Join(filepath.Dir(stamp), name))
	if err == nil && fmt.Sprintf("%x", p.Hash()) != hash {
		p.Close()
		return nil
	}
	return p
}

// hasChangedSince compares the change times of an .npz and its companions with t. A pack has its hash instead.
func hasChangedSince(path string, t time.Time) bool {
	files, _ := os.ReadDir(filepath.Dir(path)) // npzStampPath has read it
	return !pack.IsPack(path) && slices.ContainsFunc(files, func(f os.DirEntry) bool {
		var s unix.Stat_t
		isPart := container.BelongsTo(f.Name(), filepath.Base(path))
		return isPart && unix.Stat(filepath.Join(filepath.Dir(path), f.Name()), &s) == nil && s.Ctim.Nano() > t.UnixNano()
	})
}
