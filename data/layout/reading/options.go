package reading

import (
	"mp/data"
	"mp/internal/fraction"
)

// Options control how a dataset is opened. The zero value is the default.
type Options struct {
	Choices // flags that override how labels and splits are found
	// ValSplit is the fraction of each class to hold out if the dataset has no validation split:
	// 0.2, 20% or none. Empty selects a labelled test split, or else 0.1.
	ValSplit string
	Progress func(done, total int64) // bytes of an archive that is being unpacked; may be nil
	ReadOnly bool                    // write nothing; an archive that is not unpacked yet gives archive.ErrNotUnpacked

	// PrefersTest validates on a labelled test split despite ValSplit, which a job always has.
	PrefersTest bool
	// IsSplitDefault tells that the user has not asked for ValSplit.
	IsSplitDefault bool
	Legacy         Legacy
	IsRecorded     bool   // the reading is that of an existing run, so the findings of the check are notes
	Description    string // if set, it replaces the dataset's dataset.yaml

	// IsModelClass is set if a model is evaluated on the dataset, which then need not be fit for training.
	IsModelClass func(name string) bool
	ModelClasses []string // the names of that model's outputs, or of the classes for which the dataset is embedded

	// ClassOfNumber names numeric labels, unless the dataset names them itself or has other numbers.
	ClassOfNumber map[int]string

	// ForPackingOnly means that the caller uses only Root.List of the training split, and holds out nothing.
	// Arrays then take four bytes of memory per image.
	ForPackingOnly bool

	// IndexFolders may have the index of a large dataset of shards, which replaces reading them.
	IndexFolders []string
	SaveIndex    bool // write a missing or stale index to the first writable folder
	Reindex      bool // ignore an existing index

	SpoolBytes int64 // see container.Options

	Unpacked   bool // the folder's content comes from archives
	IsEmbedded bool // the dataset provides the validation images of another
}

// IsForEvaluation reports whether the requirements of training are waived.
func (o Options) IsForEvaluation() bool { return o.IsModelClass != nil }

// ValFraction parses ValSplit.
func (o Options) ValFraction() (float64, error) {
	if o.ValSplit == "" {
		return DefaultValFraction, nil
	}
	value, err := fraction.Parse(o.ValSplit)
	if err != nil || value == 1 {
		return 0, data.Errorf("invalid validation fraction %q: use 0.1, 10%% or none", o.ValSplit)
	}
	return value, nil
}

// ReservesTest reports whether training images are held out although there is a labelled test split.
func (o Options) ReservesTest() bool { return o.ValSplit != "" && !o.PrefersTest }

// WithDescription returns o for reading a dataset as a complete description specifies. That includes the effect of all
// flags, except for one that has no key.
func (o Options) WithDescription(text string) Options {
	holdsOut := o.ValData == None
	o.Choices = Choices{}
	if holdsOut {
		o.ValData = None
	}
	o.Description = text
	return o
}

// DefaultValFraction is the fraction of each class that is held out if a dataset has no validation
// split.
const DefaultValFraction = .1
