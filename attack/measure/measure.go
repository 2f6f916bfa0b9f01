// Package measure attacks one batch of images on a device and measures the result. It knows nothing of clusters: package remote
// distributes batches.
//
// Start reading at Networks.Attack.
package measure

import (
	"fmt"
	"slices"
	"strings"

	"mp/attack"
	"mp/data/input"
	"mp/job"
)

// Order is an attack: all that the numbers depend on but the images, the networks and how these compute.
type Order struct {
	Attack  string
	Options attack.Options
	Target  int          // class to be taken for, with the goal attack.Given
	Seed    uint64       // start of what is drawn
	Inputs  []input.Spec // of each network. Images and eps are in the pixels of the first, the measured one
	// Inspect: also run the diagnostics that need further passes, and classify the attacked images as pictures of 8 bits.
	Inspect  bool
	Smallest bool           // also search the smallest radius that suffices for each image, which takes some six attacks more
	Shared   *attack.Shared // a change for all images, which is the attack then; nil: Attack by its name
}

// Precisions of a network under attack; job's, and float64 for those who look into rounding.
const FP64 = "fp64"

// CheckPrecision rejects an unknown precision.
func CheckPrecision(word string) error {
	switch word {
	case job.FP32, job.BF16, job.FP16, FP64:
		return nil
	}
	return fmt.Errorf("%w: precision %q: choose %s", job.ErrConfig, word, strings.Join([]string{job.FP32, job.BF16, job.FP16, FP64}, ", "))
}

// Pictures says which of a part's changed images are wanted.
type Pictures struct {
	All   bool
	First int // of those that the measured network recognises before the attack
}

// Batch are images that are attacked together.
type Batch struct {
	IDs    []int32
	Labels []int64 // Unknown: what the measured network says of the image before the attack
	Pixels []byte  // preprocessed for the measured network: RGB, [N S S 3]
}

// Part is one attack on one batch.
type Part struct {
	Order Order
	Batch
	Pictures Pictures
}

// Unknown is the label of an image without one.
const Unknown int64 = -1

// Found is what became of a batch. Lists are in its order.
type Found struct {
	Clean       [][]int   // the likeliest classes of each image before, at most five,
	After       [][]int   // and after the attack
	Linf        []float64 // of the change of each
	L2          []float64
	L1          []float64
	Queries     int // of all
	Diagnostics attack.Diagnostics
	Rounded     []int     // the likeliest class of each attacked image as a picture of 8 bits; nil where the order does not ask
	Targets     []int64   // the class that each was to be taken for; nil without a target
	Smallest    []float64 // the smallest radius that suffices for each: 0 where none is needed, Resists where the order's does not; nil where it does not ask
	Seconds     float64   // of the device
	Kept        []int     // positions of the changed images that were wanted
	Images      []float32 // these, [N C S S]
}

// Labels are those of the batch that was attacked, with the network's own answers where there were none.
func (f Found) Labels(b Batch) []int64 {
	out := slices.Clone(b.Labels)
	for i, label := range out {
		if label == Unknown {
			out[i] = int64(f.Clean[i][0])
		}
	}
	return out
}
