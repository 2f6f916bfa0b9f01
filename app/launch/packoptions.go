package launch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"

	"mp/data"
	"mp/data/input"
	"mp/data/layout/reading"
	"mp/data/pack"
	"mp/run/job"
)

// PackOptions specify how a dataset is packed. The zero value suits the default recipes.
type PackOptions struct {
	MaxImageSize int    // the largest size at which the images are used
	StoreSize    string // image size in the pack; this and the next three are job options, for which empty selects the default
	Store        string // image encoding: raw, jpeg, whole or auto
	SkipBad      string // how many unreadable images are tolerated
	ValSplit     string // fraction of each class for validation, if there is no such split
	// how image files become RGB squares
	input.Conversion
	// overrides of the detected dataset layout
	Choices        reading.Choices
	PrefersTest    bool           // see reading.Options
	IsSplitDefault bool           // likewise
	Legacy         reading.Legacy // likewise
	IsRecorded     bool           // likewise
	Description    string         // likewise
	// KeepsOrientation prefers the orientation of existing packs.
	KeepsOrientation bool
	ForPackingOnly   bool           // see reading.Options
	ClassOfNumber    map[int]string // likewise
	// ComparesInBackground lets the caller use a pack before all files have been compared with it, which
	// takes long on a slow disk or with millions of images.
	ComparesInBackground bool

	Out   string // folder for the packs; empty: the first writable one of PackFolders
	Force bool   // repack even if the packs are current
	Jobs  int    // decoding goroutines; 0: one per CPU
}

// ReadingOptions returns the options with which the dataset is opened.
func (o PackOptions) ReadingOptions() reading.Options {
	return reading.Options{
		Choices: o.Choices, ValSplit: o.ValSplit, PrefersTest: o.PrefersTest, Legacy: o.Legacy, IsRecorded: o.IsRecorded,
		Description: o.Description, ForPackingOnly: o.ForPackingOnly, ClassOfNumber: o.ClassOfNumber, IsSplitDefault: o.IsSplitDefault,
	}
}

// PackOptionsFor returns the packing options of a job.
func PackOptionsFor(s job.Spec) (PackOptions, error) {
	o := PackOptions{
		StoreSize: s.StoreSize, Store: s.Store, SkipBad: s.SkipBad, ValSplit: s.ValSplit,
		Choices: reading.Choices(s.DatasetOverrides), Conversion: s.Conversion(), IsSplitDefault: !hasOwnValSplit(s),
	}
	o.Legacy, o.PrefersTest = reading.ParseRecord(s.ReadingRevisions)
	// input.None explicitly disables an option: transparency is dropped, and 16-bit values are not
	// rescaled.
	o.Background = cmp.Or(o.Background, input.None)
	o.PixelRange = cmp.Or(o.PixelRange, input.None)
	o.Orientation = o.EffectiveOrientation()

	if s.ImageSize == "" || s.ImageSize == job.Auto {
		return o, nil
	}
	sizes, err := job.ParseSizes(s.ImageSize)
	o.MaxImageSize = sizes.Max()
	return o, err
}

// findJobPacks locates the packs of a job whose dataset is read with r. It also sets the options that depend on the images, such
// as the image size. The pixel range of a new run stays auto until its images are packed.
func (b *builder) findJobPacks(ctx context.Context, r reading.Options) (pack.Packs, error) {
	s := &b.Spec
	o, err := PackOptionsFor(*s)
	if err != nil {
		return pack.Packs{}, err
	}
	o.Choices = r.Choices
	o.PrefersTest = r.PrefersTest
	o.Legacy = r.Legacy
	o.IsRecorded = r.IsRecorded
	o.Description = r.Description
	o.ComparesInBackground = b.comparesInBackground()
	if b.leavesOrientationOpen() {
		o.Orientation = ""
	}

	packs, err := b.host.FindPacks(ctx, s.Data, o)
	if err != nil {
		return packs, err
	}
	if err := b.adoptOrientation(&packs); err != nil {
		return packs, err
	}

	if packs.Root != nil {
		b.recordReading(packs.Root, r)
	}

	if b.previous != nil || b.isDryRun() { // otherwise packing measures the pixel range, without a pass of its own
		if packs.Conversion, err = packs.ResolveConversion(ctx); err != nil {
			return packs, err
		}
	}
	b.chooseStorage(&packs)

	// The job then takes its conversion from the existing pack.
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
		packs.Conversion.Orientation = p.Conversion().EffectiveOrientation()
	} else if s.PixelRange == job.Auto {
		s.PixelRange = packs.Conversion.PixelRange
	}

	d, err := packs.DatasetInfo(data.Train)
	if err != nil {
		return packs, err
	}
	// ValFrom selects whether validation reads the pack or the original files. Uniform means that
	// all images are squares of ImageSize.
	stored := packs.ImageSize
	usesStoredSize := stored != 0 || s.ValFrom == job.ValFromPack // as cluster workers do
	if s.Store != job.StoreWhole && usesStoredSize {
		d.ImageSize = min(d.ImageSize, cmp.Or(stored, max(o.MaxImageSize, data.ImageSize)))
		d.Uniform = true
	}
	*s = s.ForData(d)

	if o, err = PackOptionsFor(*s); err != nil {
		return packs, err
	}
	// When validating from files, build the validation pack at the model's input size: packs.Val is
	// the input specification that it is resized for.
	packs.MaxInputSize = o.MaxImageSize
	if s.ValFrom == job.ValFromFiles {
		packs.Val = s.Input()
	}
	return packs, s.Validate()
}

// PackFolders lists where the packs of dir may be stored: in dir, and in a folder of the user's
// cache that is named after dir's path.
func PackFolders(dir string) []string {
	folders := []string{dir}
	cache, cacheErr := os.UserCacheDir()
	absolute, absErr := filepath.Abs(dir)
	if cacheErr == nil && absErr == nil {
		sum := sha256.Sum256([]byte(absolute))
		folders = append(folders, filepath.Join(cache, "mp", filepath.Base(absolute)+"-"+hex.EncodeToString(sum[:4])))
	}
	return folders
}
