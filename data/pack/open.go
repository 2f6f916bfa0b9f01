package pack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mp/data"
	"mp/data/augment"
	"mp/data/input"
	"mp/data/layout"
	"mp/data/layout/reading"
	"mp/internal/atomicfile"
	"mp/internal/fraction"
	"mp/internal/perm"
	"mp/internal/shell"
	"mp/ops/pixel"
)

// The values of Packs.Store, which selects the encoding of a new pack's records.
const (
	StoreAuto  = "auto"  // raw if there is enough space
	StoreRaw   = "raw"   // uncompressed pixels
	StoreJPEG  = "jpeg"  // a JPEG file per record
	StoreWhole = "whole" // image files of any shape
)

// Packs locates the packs of a dataset, and builds those that are missing or stale.
type Packs struct {
	Name         string             // the dataset's path in suggested commands; may be empty
	Root         *layout.Root       // source images; nil if there are only packs
	RootErr      error              // the reason why Root is nil
	Folders      []string           // searched in order; a new pack goes to the first writable one
	ImageSize    int                // stored image size in pixels; 0: the smaller of MaxInputSize and the source images' size
	MaxInputSize int                // largest input size at which the images are used; at least 128 is assumed
	Val          input.Spec         // if set, the validation pack is resized for this model input; see OpenForEval
	Conversion   input.Conversion   // applied to the source files; its pixel range may be auto
	Store        string             // raw, jpeg, whole or auto; empty means auto
	SkipBad      fraction.Allowance // number of unusable images that may be skipped
	Rebuild      bool               // rebuild existing packs
	KeepStale    func(*Pack) bool   // selects stale packs to use anyway; nil: none
	Recorded     []string           // hexadecimal hashes of packs to prefer, even if they are stale or replaced
	TracksUse    bool               // the caller calls MarkUsed before a run, so a new pack without that call is deleted when it is replaced
	Memory       uint64             // RAM in bytes, for StoreAuto; 0: query the system

	// StaleCheckTimeout is how long Open waits for the comparison with the source files; 0 means until it ends.
	// After that, the comparison continues in the background, and Dataset.AwaitChanges has its result.
	StaleCheckTimeout time.Duration

	Workers int // goroutines that read and decode; 0 means one per CPU
	// StartProgress is called when a task starts. It returns callbacks for the task's progress and its end.
	// It may be nil.
	StartProgress func(title string) (report func(done, total int), end func())
	Log           func(text string) // receives messages for the user; may be nil
	OnBuilt       func(path string) // called with each new pack; may be nil

	extraDataset string       // see AsExtraData
	laterSplits  []data.Split // those that the caller will read next
}

// Validate checks the options without opening any file.
func (s Packs) Validate() error {
	switch s.Store {
	case "", StoreAuto, StoreRaw, StoreJPEG:
		return s.Conversion.Validate()
	case StoreWhole:
		if fit := s.Conversion.Canonical().Fit; fit != "" {
			return data.Errorf("whole images cannot be used with --fit %s: choose --store raw or jpeg", fit)
		}
		return s.Conversion.Validate()
	}
	return data.Errorf("unknown storage format %q: choose %s, %s, %s or %s", s.Store, StoreAuto, StoreRaw, StoreJPEG, StoreWhole)
}

// Open opens the pack of a split, first building it if it is missing or stale. If the source images
// are unavailable, it opens the existing pack. Errors caused by the options or the images match
// ErrData.
func (s Packs) Open(ctx context.Context, split data.Split) (*Pack, error) {
	if err := s.Validate(); err != nil {
		return nil, err
	}
	if s.Root == nil {
		p, err := s.openWithoutSources(split, s.RootErr)
		if err == nil && s.isContradictedBySources(p) && !s.keepsStale(p) {
			p.Close()
			return nil, s.RootErr
		}
		if err == nil && s.RootErr != nil && split == data.Train {
			s.noteNewerTables(p)
		}
		return p, err
	}

	count, err := s.Root.Count(split)
	if err != nil {
		p, openErr := s.openWithoutSources(split, err)
		if openErr == nil {
			s.logf("%s cannot be compared with its images, and is used as it is: %v", p.path, err)
		}
		return p, openErr
	}

	o := opener{Packs: s, split: split, count: count, window: pixel.Square(s.storedImageSize(split))}
	if size := o.window.Size; size < data.MinImageSize || size > data.MaxImageSize {
		return nil, data.Errorf("invalid stored image size %d: choose %d to %d", size, data.MinImageSize, data.MaxImageSize)
	}
	return o.openConverted(ctx, o.open)
}

// isContradictedBySources reports whether a dataset that cannot be opened still has the images of p. Its labels
// are then invalid, ambiguous or gone, so p may have other labels or deleted images.
func (s Packs) isContradictedBySources(p *Pack) bool {
	if errors.Is(s.RootErr, reading.ErrLabels) {
		return true
	}
	return layout.NeedsChoices(s.RootErr) && slices.ContainsFunc(s.Folders, p.hasSourceIn)
}

// keepsStale reports whether p is to be used even if it is stale.
func (s Packs) keepsStale(p *Pack) bool { return s.KeepStale != nil && s.KeepStale(p) }

// storedImageSize returns the record size of a new pack of a split.
func (s Packs) storedImageSize(split data.Split) int {
	if s.Store == StoreWhole {
		return s.sizeCap()
	}
	if s.ImageSize != 0 {
		return s.ImageSize
	}
	return s.limitToSourceSize(split, max(s.MaxInputSize, data.ImageSize))
}

// openWithoutSources opens an existing pack when the source images are unavailable. It prefers a recorded one, then the
// requested kind (whole images or squares) and image size, then the largest. If there is no pack, it returns sourceErr, or a generic
// error if that is nil.
func (s Packs) openWithoutSources(split data.Split, sourceErr error) (*Pack, error) {
	wanted := s.ImageSize
	if wanted == 0 {
		wanted = max(s.MaxInputSize, data.ImageSize)
	}
	wantsWhole := s.Store == StoreWhole
	if wantsWhole {
		wanted = s.sizeCap()
	}

	for _, folder := range s.Folders {
		paths := listPrefixed(folder, s.prefixIn(folder), split)
		if len(s.Recorded) > 0 && s.ImageSize == 0 {
			if p, err := openFirst(paths, s.isRecorded); p != nil || err != nil {
				return p, err
			}
		}
		if sameKind := slices.DeleteFunc(slices.Clone(paths), func(p string) bool { return isWholePack(p) != wantsWhole }); len(sameKind) > 0 {
			paths = sameKind
		} else if len(paths) > 0 && wantsWhole && split == data.Train {
			sourceErr = data.Errorf("%s has squares, not whole images, and the source images are missing: omit --store whole", paths[0])
			continue
		}
		if len(paths) == 0 {
			continue
		}

		if compatible := slices.DeleteFunc(slices.Clone(paths), s.hasConversionConflict); len(compatible) > 0 {
			paths = compatible
		}
		path := paths[len(paths)-1]
		if i := slices.IndexFunc(paths, func(p string) bool {
			return strings.HasPrefix(p, strings.TrimSuffix(PathForSize(folder, split, wanted), "pack"))
		}); i >= 0 {
			path = paths[i]
		}

		p, err := Open(path)
		if err != nil || s.ImageSize == 0 || p.ImageSize() == s.ImageSize {
			return p, err
		}
		p.Close()
		return nil, data.Errorf("%s has image size %d, not %d, and the source images are missing: omit --store-size", path, p.ImageSize(), s.ImageSize)
	}

	if sourceErr == nil {
		sourceErr = data.Errorf("open dataset: no images and no pack of %s images in %s", split, strings.Join(s.Folders, " or "))
	}
	return nil, sourceErr
}

// hasConversionConflict reports whether the pack at path was built with a conversion that conflicts
// with s.Conversion.
func (s Packs) hasConversionConflict(path string) bool {
	p, err := Open(path)
	if err != nil {
		return false // the caller reports it
	}
	defer p.Close()
	return s.Conversion.Conflict(p.Conversion()) != ""
}

// List returns the paths of a split's packs in folder, sorted by image size.
func List(folder string, split data.Split) []string { return listPrefixed(folder, "", split) }

func listPrefixed(folder, prefix string, split data.Split) []string {
	names, err := os.ReadDir(folder)
	if err != nil {
		return nil
	}

	sizes := map[string]int{}
	var paths []string
	for _, n := range names {
		infix, ok := strings.CutPrefix(n.Name(), prefix+string(split))
		infix, isPack := strings.CutSuffix(infix, ".pack")
		if !ok || !isPack {
			continue
		}
		size := data.ImageSize
		infix = conversionSuffix.ReplaceAllString(infix, "")
		if infix != "" {
			if size, err = strconv.Atoi(strings.TrimPrefix(infix, "-")); err != nil || infix != fmt.Sprintf("-%d", size) {
				continue
			}
		}
		path := filepath.Join(folder, n.Name())
		sizes[path] = size
		paths = append(paths, path)
	}

	// At equal size, names with conversion options come first.
	slices.SortStableFunc(paths, func(a, b string) int { return cmp.Or(sizes[a]-sizes[b], len(b)-len(a)) })
	return paths
}

// opener holds the state of opening one split's pack.
type opener struct {
	Packs
	split  data.Split
	count  int          // images in the split
	window pixel.Window // resize and crop from a source image to its record
	// forceEvaluationPath selects a file name that spells out the resize and crop, even if window
	// is a plain square. A JPEG pack then occupies the default path, and workers or earlier runs
	// may depend on it.
	forceEvaluationPath bool

	inspect func(i int, file []byte) error // see decodeTask
}

// open returns the first existing pack if it is up to date, and otherwise builds one. A stale pack
// is returned as it is if KeepStale selects it.
func (o *opener) open(ctx context.Context) (*Pack, error) {
	if p, err := o.openRecorded(); p != nil || err != nil {
		return p, err
	}

	var old *Pack
	defer func() {
		if old != nil {
			old.Close()
		}
	}()
	folders := o.Folders
	for i, folder := range o.Folders {
		path := o.packPath(folder)
		if _, err := os.Stat(path); err != nil || o.Rebuild || checkOwn(path, packMagic, deltaMagic) != nil {
			continue
		}

		p, stale, err := o.openAndCheckStale(ctx, path)
		if err != nil || stale == "" {
			return p, err
		}
		if o.keepsStale(p) {
			o.logf("%s is older than its images: %s. The resumed run keeps its original images.", path, stale)
			return p, nil
		}
		if current := o.openCurrentIn(ctx, o.Folders[i+1:]); current != nil { // this user could not replace the stale one
			p.Close()
			return current, nil
		}
		o.logf("%s differs from the selected images: %s. Updating the pack.", path, stale)
		old = p
		folders = o.Folders[i:]
		break
	}

	if old == nil && !o.Rebuild {
		if p := o.openIfSourcesAreDeleted(); p != nil {
			return p, nil
		}
	}

	var lastErr error
	for _, folder := range folders {
		p, err := o.buildPack(ctx, folder, old)
		if errors.Is(err, errForeign) && folder != folders[len(folders)-1] {
			o.logf("note: %v", errors.Unwrap(err))
		} else if err == nil || !isUnwritable(err) {
			return p, err
		}
		lastErr = err
	}
	return nil, lastErr
}

// openIfSourcesAreDeleted returns a pack of the listed images if none of their files exists, or nil. Its
// size may differ from o.window, which depends on those files.
func (o *opener) openIfSourcesAreDeleted() *Pack {
	images, err := o.Root.List(o.split)
	if err != nil || !areAllDeleted(images) {
		return nil
	}
	p, err := o.openWithoutSources(o.split, nil)
	if err != nil {
		return nil // packing reports the missing files
	}
	if !p.HasEntriesOf(o.Root) || o.Conversion.Conflict(p.Conversion()) != "" {
		p.Close()
		return nil
	}

	o.noteDeletedSources(p)
	return p
}

func (s Packs) noteDeletedSources(p *Pack) {
	s.logf("%s is used as it is, because all of its image files are missing.", p.path)
}

// openCurrentIn returns the first pack in folders that is up to date, or nil.
func (o *opener) openCurrentIn(ctx context.Context, folders []string) *Pack {
	for _, folder := range folders {
		p, stale, err := o.openAndCheckStale(ctx, o.packPath(folder))
		if err == nil && stale == "" {
			return p
		} else if err == nil {
			p.Close()
		}
	}
	return nil
}

// isUnwritable reports whether err means that a folder cannot be written to.
func isUnwritable(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.ENOTDIR)
}

// openAndCheckStale opens a pack and returns the reason why it is stale, or "" if it is up to date.
// In both cases the caller must close the pack. It returns an error for an up-to-date pack that
// omits more images than o.SkipBad allows.
func (o *opener) openAndCheckStale(ctx context.Context, path string) (p *Pack, stale string, err error) {
	if p, err = Open(path); err != nil {
		return nil, "", err
	}
	if o.Store != StoreAuto && o.Store != "" && o.Store != p.Encoding().String() {
		return p, "it stores them as " + p.Encoding().String(), nil
	}
	if p.Conversion() != o.Conversion {
		return p, "it has another --fit, --background, --pixel-range or --orientation", nil
	}
	if stale, err = o.DescribeChanges(ctx, p); err != nil {
		p.Close()
		return nil, "", err
	} else if stale != "" {
		return p, stale, nil
	}
	if skipped := p.Skipped(); len(skipped) > o.SkipBad.Limit(o.count) {
		defer p.Close()
		return nil, "", skipLimitError(o.Root, o.split, skipped, o.count)
	}
	return p, "", nil
}

// buildPack builds the pack in folder, reusing unchanged records of old, which may be nil. If
// another process is building it, buildPack waits and uses that result if it is up to date.
func (o *opener) buildPack(ctx context.Context, folder string, old *Pack) (*Pack, error) {
	if err := os.MkdirAll(folder, perm.Dir); err != nil {
		return nil, data.Errorf("create the pack folder: %w; pack elsewhere with `mp data pack --out DIR`, "+
			"and pass DIR instead of the image folder", err)
	}
	images, err := o.Root.List(o.split)
	if err != nil {
		return nil, err
	}

	path := o.packPath(folder)
	if err := checkReplaceable(path); err != nil {
		return nil, fmt.Errorf("%w; move it, or pack elsewhere with `mp data pack --out DIR`", err)
	}
	f, waited, err := o.lockTempFile(ctx, path)
	if err != nil {
		return nil, err
	}

	if waited { // the other process may have built a suitable pack
		if _, err := os.Stat(path); err == nil {
			if p, stale, err := o.openAndCheckStale(ctx, path); err != nil || stale == "" {
				discardPart(f, path)
				return p, err
			} else if old == nil {
				defer p.Close()
				old = p
			} else {
				p.Close()
			}
		}
	}

	report, end := o.startProgress("pack " + string(o.split))
	defer end()
	isOldKept := false
	c := Config{
		Root: o.Root, Split: o.split, Path: path, ImageSize: o.window.Size,
		Decoder: defaultDecoder{augment.WithConversion(o.window, o.Conversion)},
		SkipBad: o.SkipBad, Workers: o.Workers, Progress: report,
		tracksUse: o.TracksUse, conversion: o.Conversion, inspect: o.inspect, old: old, log: o.logf, onKept: func() { isOldKept = true },
	}
	if c.Encoding, err = o.selectEncoding(folder); err != nil {
		discardPart(f, path)
		return nil, err
	}

	o.keepLaterSplits(images)
	if err := writePack(ctx, c, images, f); err != nil {
		return nil, err
	}
	end()

	if o.OnBuilt != nil {
		o.OnBuilt(path)
	}
	if isOldKept && o.Name != "" {
		o.logf("The previous pack is kept for the runs that used it; `%s` shows what can be freed.", shell.Command("mp data packs {}", o.Name))
	}

	p, err := Open(path)
	if err != nil {
		return nil, err
	}
	_, _ = o.rememberStaleness(p, func() (string, error) { return "", nil })
	if skipped := p.Skipped(); len(skipped) > 0 {
		o.logf("%s", describeSkipped(o.split, skipped, o.count))
	}
	return p, nil
}

// lockTempFile opens and locks the temporary file to which the pack at path is written. While
// another process holds the lock, it reports that process's progress and waits, and then sets
// waited.
func (o *opener) lockTempFile(ctx context.Context, path string) (f *os.File, waited bool, err error) {
	report := func(int, int) {}
	end := func() {}
	defer func() { end() }()
	for {
		f, err := atomicfile.OpenPart(path)
		if !errors.Is(err, atomicfile.ErrBusy) {
			return f, waited, err
		}
		if !waited {
			waited = true
			o.logf("Another process is packing the %s images of %s; waiting for it.", o.split, o.Root.Dir())
			report, end = o.startProgress("pack " + string(o.split) + " (another process)")
		}
		if p := readProgress(path); p.total > 0 {
			report(int(p.done), int(p.total))
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil, waited, ctx.Err()
		}
	}
}

// startProgress starts a progress report. end may be called more than once.
func (s Packs) startProgress(title string) (report func(done, total int), end func()) {
	if s.StartProgress == nil {
		return func(int, int) {}, func() {}
	}
	report, finish := s.StartProgress(title)
	var finished bool
	return report, func() {
		if !finished {
			finished = true
			finish()
		}
	}
}

func (s Packs) logf(format string, args ...any) {
	if s.Log != nil {
		s.Log(fmt.Sprintf(format, args...))
	}
}
