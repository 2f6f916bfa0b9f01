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
	"mp/internal/atomicfile"
	"mp/internal/share"
	"mp/ops/pixel"
)

// The words for how packs keep their images.
const (
	StoreAuto = "auto" // pixels where there is room for them
	StoreRaw  = "raw"
	StoreJPEG = "jpeg"
)

// Packs are those of a data set: where they lie, and how they are made where there are none, or some that are older than the images.
type Packs struct {
	Root       *layout.Root     // nil: there are only packs
	NoRoot     error            // why there is no Root
	Folders    []string         // where they may lie; a new one goes to the first that can be written to
	Side       int              // of their images in pixels; 0: Wanted, or what the images have where that is less
	Wanted     int              // the largest side at which the images are used; 0, and everything below: 128
	Val        input.Spec       // OpenBoth opens the validation images for it: see OpenFor. Zero: they are stored like the training images
	Conversion input.Conversion // of the image files; its pixel range may be auto
	Store      string           // raw, jpeg, or auto, also for the empty word
	SkipBad    share.Allowance  // images that may be left out
	Anew       bool             // make packs even where there are some
	Keep       func(*Pack) bool // selects the packs to use even if they are older than their images; nil: none
	Memory     uint64           // of this machine in bytes, by which auto decides; 0: as much as the system says

	Workers int // goroutines that read and decode; 0 means one for each processor
	// Begin is called when work of that title begins; it returns who is told how far it is, and that it has ended. Nil: nobody.
	Begin func(title string) (report func(done, total int), end func())
	Tell  func(text string) // what people should know, in a line or a few; nil: nobody is told

	patience time.Duration // 0: patience
}

// patience is how long an opening waits for the files to be looked at. On a slow disk, or with millions of images, that goes on beside
// the use of the pack.
const patience = 2 * time.Second

// Validate refuses what cannot be, before anything is opened.
func (s Packs) Validate() error {
	switch s.Store {
	case "", StoreAuto, StoreRaw, StoreJPEG:
		return s.Conversion.Validate()
	}
	return data.Errorf("unknown storage format %q: choose %s, %s or %s", s.Store, StoreAuto, StoreRaw, StoreJPEG)
}

// Open opens the pack of a split, after it was made or made again where that was necessary. Without images it opens the pack that is
// there. Errors of what is asked for or of the images are ErrData.
func (s Packs) Open(ctx context.Context, split data.Split) (*Pack, error) {
	if err := s.Validate(); err != nil {
		return nil, err
	}
	if s.Root == nil {
		p, err := s.openAlone(split, s.NoRoot)
		if err == nil && errors.Is(s.NoRoot, layout.ErrLabels) && (s.Keep == nil || !s.Keep(p)) { // it may have been made with other labels
			p.Close()
			return nil, s.NoRoot
		}
		return p, err
	}
	entries, err := s.Root.Entries(split)
	if err != nil {
		p, other := s.openAlone(split, err)
		if other == nil {
			s.tell("%s cannot be compared with its images, and is used as it is: %v", p.path, err)
		}
		return p, other
	}
	o := packOpening{Packs: s, split: split, entries: entries, window: pixel.Square(s.storeSide(entries))}
	if side := o.window.Side; side < data.MinSide || side > data.MaxSide {
		return nil, data.Errorf("invalid stored image size %d: choose %d to %d", side, data.MinSide, data.MaxSide)
	}
	if err := o.convert(ctx); err != nil {
		return nil, err
	}
	return o.open(ctx)
}

// storeSide is the side of the records that Open makes of some images.
func (s Packs) storeSide(entries []data.Entry) int {
	if s.Side != 0 {
		return s.Side
	}
	return s.imageSide(entries, max(s.Wanted, data.ImageSize))
}

// OpenBoth opens the packs of training and validation images.
func (s Packs) OpenBoth(ctx context.Context) (train, val *Pack, err error) {
	if train, err = s.Open(ctx, data.Train); err != nil {
		return nil, nil, err
	}
	if s.Val.Size == 0 {
		val, err = s.Open(ctx, data.Val)
	} else {
		val, err = s.OpenFor(ctx, data.Val, s.Val)
	}
	if err != nil {
		train.Close()
		return nil, nil, err
	}
	return train, val, nil
}

// openAlone opens a pack whose images are not there: the one of the side asked for, or else the largest. Where there is none, why not
// is the error.
func (s Packs) openAlone(split data.Split, why error) (*Pack, error) {
	wanted := s.Side
	if wanted == 0 {
		wanted = max(s.Wanted, data.ImageSize)
	}
	for _, folder := range s.Folders {
		paths := List(folder, split)
		if len(paths) == 0 {
			continue
		}
		if fitting := slices.DeleteFunc(slices.Clone(paths), s.conflicts); len(fitting) > 0 {
			paths = fitting
		}
		path := paths[len(paths)-1]
		if i := slices.IndexFunc(paths, func(p string) bool {
			return strings.HasPrefix(p, strings.TrimSuffix(PathOf(folder, split, wanted), "pack"))
		}); i >= 0 {
			path = paths[i]
		}
		if p, err := Open(path); err != nil || s.Side == 0 || p.Side() == s.Side {
			return p, err
		} else {
			p.Close()
			return nil, data.Errorf("%s has image size %d, not %d, and the source images are missing: omit --store-size", path, p.Side(), s.Side)
		}
	}
	if why == nil {
		why = data.Errorf("open dataset: no images and no pack of %s images in %s", split, strings.Join(s.Folders, " or "))
	}
	return nil, why
}

// conflicts reports whether a pack was converted otherwise than is wanted.
func (s Packs) conflicts(path string) bool {
	p, err := Open(path)
	if err != nil {
		return false // the caller reports it
	}
	defer p.Close()
	return s.Conversion.Conflict(p.Conversion()) != ""
}

// List lists the packs of a split directly in a folder, by side.
func List(folder string, split data.Split) []string {
	names, err := os.ReadDir(folder)
	if err != nil {
		return nil
	}
	sides := map[string]int{}
	var paths []string
	for _, n := range names {
		between, ok := strings.CutPrefix(n.Name(), string(split))
		between, isPack := strings.CutSuffix(between, ".pack")
		if !ok || !isPack {
			continue
		}
		side := data.ImageSize
		if between = conversionWords.ReplaceAllString(between, ""); between != "" {
			if side, err = strconv.Atoi(strings.TrimPrefix(between, "-")); err != nil || between != fmt.Sprintf("-%d", side) {
				continue
			}
		}
		path := filepath.Join(folder, n.Name())
		sides[path], paths = side, append(paths, path)
	}
	slices.SortStableFunc(paths, func(a, b string) int { return cmp.Or(sides[a]-sides[b], len(b)-len(a)) }) // converted ones first
	return paths
}

// packOpening is one call of Open.
type packOpening struct {
	Packs
	split   data.Split
	entries []data.Entry
	window  pixel.Window // what a record holds of an image
	aside   bool         // the usual path is taken by a compressed pack, which workers and earlier runs may depend on
}

func (o *packOpening) open(ctx context.Context) (*Pack, error) {
	var old *Pack
	defer func() {
		if old != nil {
			old.Close()
		}
	}()
	folders := o.Folders
	for i, folder := range o.Folders {
		path := o.path(folder)
		if _, err := os.Stat(path); err != nil || o.Anew {
			continue
		}
		p, stale, err := o.look(ctx, path)
		if err != nil || stale == "" {
			return p, err
		}
		if o.Keep != nil && o.Keep(p) {
			o.tell("%s is older than its images: %s. The resumed run keeps its original images.", path, stale)
			return p, nil
		}
		o.tell("%s is older than its images: %s. Updating the pack.", path, stale)
		old, folders = p, o.Folders[i:]
		break
	}
	var last error
	for _, folder := range folders {
		p, err := o.make(ctx, folder, old)
		if err == nil || !unwritable(err) {
			return p, err
		}
		last = err
	}
	return nil, last
}

// unwritable says whether an error is that of a folder which nothing can be written to.
func unwritable(err error) bool {
	return errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EROFS) || errors.Is(err, unix.ENOTDIR)
}

// look opens a pack and says in what it is older than its images, "" where it is not. The pack is the caller's in either case.
func (o *packOpening) look(ctx context.Context, path string) (p *Pack, stale string, err error) {
	if p, err = Open(path); err != nil {
		return nil, "", err
	}
	if o.Store != StoreAuto && o.Store != "" && o.Store != p.Encoding().String() {
		return p, "it stores them as " + p.Encoding().String(), nil
	}
	if p.Conversion() != o.Conversion {
		return p, "it has another --fit, --background or --pixel-range", nil
	}
	if !p.sameList(o.Root.Classes(), o.entries) {
		return p, p.compareList(o.Root.Classes(), o.entries).String(), nil
	}
	replaced, err := o.lookBeside(ctx, p)
	switch {
	case err != nil:
		p.Close()
		return nil, "", err
	case replaced > 0:
		return p, changes{replaced: replaced}.String(), nil
	}
	if left := p.Skipped(); len(left) > o.SkipBad.Of(len(o.entries)) {
		defer p.Close()
		return nil, "", tooManyBad(o.Root, o.split, left, len(o.entries))
	}
	return p, "", nil
}

// lookBeside compares the files of the images with what the pack was made of. What takes longer than patience goes on while the pack is
// in use, and whatever it finds is packed anew by the next opening.
func (o *packOpening) lookBeside(ctx context.Context, p *Pack) (replaced int, err error) {
	beside, cancel := context.WithCancel(context.WithoutCancel(ctx))
	found := make(chan fileCheck, 1)
	done := make(chan struct{})
	late := make(chan struct{})
	go func() {
		defer close(done)
		c, err := p.compareFiles(beside, o.Root)
		if err != nil {
			return
		}
		if c.replaced > 0 || c.moved {
			_ = writeMade(p.path, c.now) // where nothing can be written, the next opening looks again
		}
		found <- c
		select {
		case <-late:
			if c.replaced > 0 {
				o.tell("%s is older than its images: %s. This run continues with the existing pack; the next run updates it.", p.path, changes{replaced: c.replaced})
			}
		case <-beside.Done():
		}
	}()
	p.beside = func() { cancel(); <-done }
	var enough <-chan time.Time
	if p.made.changed == 0 { // else it is known that they changed
		enough = time.After(cmp.Or(o.patience, patience))
	}
	select {
	case c := <-found:
		p.beside()
		return c.replaced, nil
	case <-enough:
		close(late)
		return 0, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// make makes the pack in a folder, or waits for another process that does.
func (o *packOpening) make(ctx context.Context, folder string, old *Pack) (*Pack, error) {
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return nil, data.Errorf("create the pack folder: %w; pack elsewhere with `mp data pack --out DIR`, and pass DIR instead of the image folder", err)
	}
	path := o.path(folder)
	f, waited, err := o.claim(ctx, path)
	if err != nil {
		return nil, err
	}
	if waited { // the other one may have made what is wanted
		if _, err := os.Stat(path); err == nil {
			if p, stale, err := o.look(ctx, path); err != nil || stale == "" {
				atomicfile.DropPart(f)
				return p, err
			} else if old == nil {
				defer p.Close()
				old = p
			} else {
				p.Close()
			}
		}
	}
	report, end := o.begin("pack " + string(o.split))
	defer end()
	c := Config{Root: o.Root, Split: o.split, Path: path, Side: o.window.Side, Decoder: ownDecoder{augment.Converted(o.window, o.Conversion)}, conversion: o.Conversion, SkipBad: o.SkipBad, Workers: o.Workers, Progress: report, old: old}
	if c.Encoding, err = o.encoding(folder); err != nil {
		atomicfile.DropPart(f)
		return nil, err
	}
	if err := writePack(ctx, c, o.entries, f); err != nil {
		return nil, err
	}
	end()
	p, err := Open(path)
	if err != nil {
		return nil, err
	}
	if left := p.Skipped(); len(left) > 0 {
		o.tell("%s", describeSkipped(o.split, left, len(o.entries)))
	}
	return p, nil
}

// claim opens the file that becomes the pack, and waits for another process that writes it.
func (o *packOpening) claim(ctx context.Context, path string) (f *os.File, waited bool, err error) {
	report, end := func(int, int) {}, func() {}
	defer func() { end() }()
	for {
		f, err := atomicfile.OpenPart(path)
		if !errors.Is(err, atomicfile.ErrBusy) {
			return f, waited, err
		}
		if !waited {
			waited = true
			o.tell("Another process is packing the %s images of %s; waiting for it.", o.split, o.Root.Dir())
			report, end = o.begin("pack " + string(o.split) + " (another process)")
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

func (s Packs) begin(title string) (report func(done, total int), end func()) {
	if s.Begin == nil {
		return func(int, int) {}, func() {}
	}
	report, last := s.Begin(title)
	var once bool
	return report, func() {
		if !once {
			once = true
			last()
		}
	}
}

func (s Packs) tell(format string, args ...any) {
	if s.Tell != nil {
		s.Tell(fmt.Sprintf(format, args...))
	}
}
