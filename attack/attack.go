// Package attack changes images slightly so that a network misclassifies them: the course's PGD, gradient attacks, attacks
// of minimal distance, query attacks, and their ensemble.
//
// It imports ops (and gotorch's tensor type) and nothing else of this program. What is attacked is a Victim, whose weights,
// statistics and gradients no attack changes. Everything random is a function of a sample's key, never of the batch or the
// worker that the sample is in.
//
// Start reading at Attack, then names.go, the table of attacks, then ascent.go, the loop that most attacks share.
// Diagnose tells a failed attack from a robust network.
package attack

import (
	"context"
	"fmt"

	torch "github.com/wangkuiyi/gotorch"

	"mp/internal/badinput"
	"mp/ops"
)

// Legend: N images, C channels, H height, W width, K classes.

// ErrConfig is wrapped by errors that the same call would give again: an unknown attack, impossible options, labels that the
// network does not have.
var ErrConfig = badinput.New("invalid attack configuration")

// Victim is a classifier under attack. It is called on its device's thread only.
type Victim interface {
	// Logits returns [N K] for images x [N C H W] in [0, 1]: normalisation is its own, batch norms are in evaluation mode
	// unless the caller of the attack wants it otherwise, and nothing of the victim changes. Outside NoGrad the result has
	// a graph back to x. An attack asks for the gradient of x alone.
	Logits(s *ops.Scope, x torch.Tensor) torch.Tensor
}

// Batch is what is attacked. An attack neither changes nor keeps it.
type Batch struct {
	X       torch.Tensor // [N C H W] in [0, 1], float32 or float64; bfloat16 is attacked in float32
	Labels  []int64      // N: true classes
	Targets []int64      // N: target classes, for Given only
	Keys    []uint64     // N: one per sample, from Keys; may be nil for attacks without random numbers
}

// Result is an attacked batch.
type Result struct {
	X       torch.Tensor   // [N C H W], float32 or float64; belongs to the scope that the attack was given
	Queries []int          // N: how often the victim was evaluated for each sample
	Targets []int64        // N: the class that each sample was to be taken for; nil without a target
	Broken  map[string]int // autoattack: samples by the attack that fooled them

	// GradientPeak [N 1 1 1] is the largest magnitude in any input gradient of each sample: NaN or +Inf if one was not finite, and -1 if
	// none was computed. It is undefined if none was for any sample. It stays on the device, and belongs to the same scope as X.
	GradientPeak torch.Tensor
}

// Attack changes images. It holds no state: one may be used for any number of batches.
type Attack interface {
	// Perturb blocks until it is done or ctx ends, which it looks at between steps.
	Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error)
}

// Norm measures the change of an image.
type Norm int

// The norms.
const (
	Linf Norm = iota // the largest change of a value
	L2               // the Euclidean length of the change
	L1               // the sum of the changes of all values
)

func (n Norm) String() string { return [...]string{"linf", "l2", "l1"}[n] }

// ParseNorm is String's inverse.
func ParseNorm(word string) (Norm, error) {
	for _, n := range []Norm{Linf, L2, L1} {
		if n.String() == word {
			return n, nil
		}
	}
	return 0, fmt.Errorf("%w: norm %q: choose linf, l2 or l1", ErrConfig, word)
}

// Goal is what counts as a success.
type Goal int

// The goals.
const (
	Untargeted  Goal = iota // any class but the true one
	LeastLikely             // the class that is least likely before the attack
	Given                   // Batch.Targets
	Drawn                   // a wrong class for each sample, drawn by its key
)

func (g Goal) String() string {
	return [...]string{"untargeted", "least-likely", "targeted", "random"}[g]
}

// Loss is what a gradient attack maximises.
type Loss int

// The losses.
const (
	CrossEntropy Loss = iota
	DLR               // difference of logits ratio (Croce & Hein, 2020), which does not depend on the scale of the logits
	KL                // divergence from the clean image's probabilities (TRADES, Zhang et al., 2019): needs no label
)

func (l Loss) String() string { return [...]string{"ce", "dlr", "kl"}[l] }

// ParseLoss is String's inverse.
func ParseLoss(word string) (Loss, error) {
	for _, l := range []Loss{CrossEntropy, DLR, KL} {
		if l.String() == word {
			return l, nil
		}
	}
	return 0, fmt.Errorf("%w: loss %q: choose ce, dlr or kl", ErrConfig, word)
}
