package measure

import (
	"math"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/ops"
)

// Legend: N images, C channels, S size, K classes.

// Smoothing turns the networks into smoothed classifiers (Cohen et al., 2019), which predict the
// majority class of noisy copies of an image.
type Smoothing struct {
	Sigma         float64 `json:"sigma"`          // standard deviation of the noise, for pixels in [0, 1]
	AttackSamples int     `json:"attack_samples"` // noisy copies in each pass of the attack
	Votes         int     `json:"votes"`          // noisy copies in a prediction
}

// noisyLogits returns the logits of one noisy copy of x, in the dtype of x. The caller keys the noise; see ops.Scope.KeyNoise.
func (c Smoothing) noisyLogits(s *ops.Scope, net attack.Victim, x torch.Tensor) torch.Tensor {
	if s.Err() != nil {
		return torch.Tensor{}
	}
	return s.To(net.Logits(s, s.Add(x, s.Scale(s.Normal(x, s.FreshKeys(x.Shape()[0])), c.Sigma))), x.Dtype())
}

// softSmoothed is the differentiable form of a smoothed classifier that SmoothAdv attacks (Salman et
// al., 2019, equation 6).
type softSmoothed struct {
	Smoothing
	net attack.Victim
}

// Logits returns the logarithm of the mean probabilities [N K].
func (v softSmoothed) Logits(s *ops.Scope, x torch.Tensor) torch.Tensor {
	return s.Run(func(c *ops.Scope) torch.Tensor {
		logSum := c.LogSoftmax(v.noisyLogits(c, v.net, x), 1)
		for range v.AttackSamples - 1 {
			logSum = c.Call("logaddexp", logSum, c.LogSoftmax(v.noisyLogits(c, v.net, x), 1))
		}
		return c.Offset(logSum, -math.Log(float64(v.AttackSamples)))
	})
}

// majorityVote is a smoothed classifier that never abstains.
type majorityVote struct {
	Smoothing
	net attack.Victim
}

// Logits returns the votes, float64 [N K], plus less than one for the mean probability, which breaks ties and keeps a NaN.
func (v majorityVote) Logits(s *ops.Scope, x torch.Tensor) (scores torch.Tensor) {
	for range v.Votes {
		before := scores
		scores = s.Run(func(c *ops.Scope) torch.Tensor {
			p := c.To(c.Softmax(v.noisyLogits(c, v.net, x), 1), ops.Float64)
			vote := c.Call("scatter.value", c.Call("zeros_like", p), 1, c.Call("argmax", p, 1, true), 1.)
			vote = c.Add(vote, c.Scale(p, .5/float64(v.Votes)))
			if ops.Defined(before) {
				return c.Add(before, vote)
			}
			return vote
		})
		s.Drop(before)
	}
	return scores
}
