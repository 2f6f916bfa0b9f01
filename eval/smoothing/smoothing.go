// Package smoothing certifies the classes of images by randomised smoothing (Cohen, Rosenfeld & Kolter, "Certified adversarial
// robustness via randomized smoothing", 2019): a network that answers most noisy copies of an image alike gives the same answer for
// every image within a radius, whatever an attack does.
//
// It sees a network through one method and must never import another package of the module than ops. What is drawn for an image is a
// function of its key.
//
// Start reading at Config.Certify.
package smoothing

import (
	"fmt"
	"math"

	torch "github.com/wangkuiyi/gotorch"
	"gonum.org/v1/gonum/mathext"

	"mp/internal/badinput"
	"mp/internal/splitmix"
	"mp/ops"
)

// Legend: N copies, H height, W width, K classes.

// ErrConfig is wrapped by errors that the same call would give again: impossible settings.
var ErrConfig = badinput.New("invalid randomized smoothing settings")

// Network is what is smoothed. It belongs to the goroutine of its device.
type Network interface {
	// Logits returns a score for each class [N K] of images x [N 3 H W] of 0 to 1. The result belongs to s; an error becomes the scope's.
	Logits(s *ops.Scope, x torch.Tensor) torch.Tensor
}

// Config says how much noise and how many copies there are. The names in brackets are the paper's.
type Config struct {
	Sigma  float64 // deviation of the noise, for colours of 0 to 1; above 0
	Choose int     // noisy copies that choose the class (n0), at least 1
	Copies int     // further ones that prove it (n), at least 1
	Alpha  float64 // probability that a certificate is wrong, between 0 and 1
	Batch  int     // copies that pass the network together, at least 1
}

// DefaultConfig has the paper's settings, but a hundredth of its copies: the radii are as safe, only smaller. Sigma is the caller's.
func DefaultConfig() Config { return Config{Choose: 100, Copies: 1000, Alpha: .001, Batch: 100} }

// Validate reports the first impossible setting.
func (c Config) Validate() error {
	switch {
	case !(c.Sigma > 0) || math.IsInf(c.Sigma, 0):
		return fmt.Errorf("%w: sigma %g: must be positive, such as 0.25 for pixel values in [0, 1]", ErrConfig, c.Sigma)
	case c.Choose < 1 || c.Copies < 1 || c.Batch < 1:
		return fmt.Errorf("%w: --smoothing-n0 %d, --smoothing-n %d, --batch-size %d: each must be at least 1", ErrConfig, c.Choose, c.Copies, c.Batch)
	case !(c.Alpha > 0 && c.Alpha < 1):
		return fmt.Errorf("%w: --smoothing-alpha %g: must be between 0 and 1, such as 0.001", ErrConfig, c.Alpha)
	}
	return nil
}

// Furthest is the greatest radius that these settings can prove: that of a network which answers all copies alike.
func (c Config) Furthest() float64 { return c.radius(Lower(c.Copies, c.Copies, c.Alpha)) }

// Abstains is the class of a certificate that proves none.
const Abstains = -1

// Certificate says that the smoothed network takes every image within a radius for one class.
type Certificate struct {
	Class  int     // Abstains where no class is likely enough
	Radius float64 // L2 norm of the change, for colours of 0 to 1
}

// Certify is the paper's CERTIFY for one image [1 3 H W] of 0 to 1. Copies that choose the class prove nothing, so that the proof does not
// depend on the choice. Equal keys give equal noise.
func (c Config) Certify(s *ops.Scope, n Network, image torch.Tensor, key uint64) (Certificate, error) {
	if err := c.Validate(); err != nil {
		return Certificate{}, err
	}
	class, most := Abstains, 0
	for k, votes := range c.votes(s, n, image, key, 0, c.Choose) {
		if votes > most {
			class, most = k, votes
		}
	}
	proof := c.votes(s, n, image, key, c.Choose, c.Copies)
	if err := s.Err(); err != nil {
		return Certificate{}, err
	}
	p := Lower(proof[class], c.Copies, c.Alpha)
	if p < .5 {
		return Certificate{Class: Abstains}, nil
	}
	return Certificate{class, c.radius(p)}, nil
}

func (c Config) radius(p float64) float64 { return c.Sigma * math.Sqrt2 * math.Erfinv(2*p-1) }

// votes counts how often the network answers each class for copies number first to first + copies - 1; nil after an error.
func (c Config) votes(s *ops.Scope, n Network, image torch.Tensor, key uint64, first, copies int) (votes []int) {
	if s.Err() != nil {
		return nil
	}
	shape := image.Shape()
	for done := 0; done < copies; done += c.Batch {
		keys := make([]uint64, min(c.Batch, copies-done))
		for i := range keys {
			keys[i] = splitmix.Mix(key + uint64(first+done+i+1)*splitmix.Gamma)
		}
		b := s.Child()
		like := b.ChannelsLast(b.Zeros(ops.Float32, int64(len(keys)), shape[1], shape[2], shape[3]))
		scores := n.Logits(b, b.Add(b.Scale(b.Normal(like, b.Keys(keys)), c.Sigma), image))
		_, answers := b.TopK(scores, 1)
		found := ops.Values[int64](b, answers)
		if b.Err() == nil && votes == nil {
			votes = make([]int, scores.Shape()[1])
		}
		b.Close()
		if s.Err() != nil {
			return nil
		}
		for _, k := range found {
			votes[k]++
		}
	}
	return votes
}

// Lower is the one-sided bound of Clopper and Pearson: what was seen so many times of so many has a probability below it with a risk of
// alpha only.
func Lower(seen, of int, alpha float64) float64 {
	if seen == 0 {
		return 0
	}
	return mathext.InvRegIncBeta(float64(seen), float64(of-seen+1), alpha)
}
