package training

import (
	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// atLeastFloat32 returns logits in float32 if their dtype is narrower.
func atLeastFloat32(s *ops.Scope, x torch.Tensor) torch.Tensor {
	if s.Err() == nil && ops.Defined(x) && ops.SizeOf(x.Dtype()) == 2 {
		return s.To(x, ops.Float32)
	}
	return x
}

// tradesLoss returns the mean of CE(clean, y) + beta KL(p(clean) || p(attacked)) (Zhang et al.,
// 2019, equation 5). As in the reference implementation, the gradient flows through both sets of
// logits.
func tradesLoss(s *ops.Scope, z Logits, classes torch.Tensor, beta, smoothing float64) torch.Tensor {
	clean := atLeastFloat32(s, z.Clean)
	attacked := atLeastFloat32(s, z.Attacked)
	natural := s.CrossEntropy(clean, classes, smoothing, ops.ReduceMean)
	logRatio := s.Sub(s.LogSoftmax(clean, 1), s.LogSoftmax(attacked, 1))
	kl := s.Sum(s.Mul(s.Softmax(clean, 1), logRatio), 1) // [N]
	return s.Add(natural, s.Scale(s.Mean(kl), beta))
}

// Constants from MART's reference implementation, which keep its logarithms and weights away from
// zero.
const (
	martMarginOffset = 1.0001
	martLogEps       = 1e-12
	martWeightOffset = 1.0000001
)

// martLoss returns the mean of BCE(p(attacked), y) + lambda KL(p(clean) || p(attacked)) (1 -
// p_y(clean)), where BCE is -log p_y - log(1 - max_{k != y} p_k). It follows Wang et al., 2020,
// equations 8 and 12, and their reference implementation.
func martLoss(s *ops.Scope, z Logits, classes torch.Tensor, lambda float64) torch.Tensor {
	clean := atLeastFloat32(s, z.Clean)
	attacked := atLeastFloat32(s, z.Attacked)
	column := s.Reshape(classes, -1, 1)
	p := s.Softmax(attacked, 1)
	top, _ := s.TopK(p, 2)
	first := s.Narrow(top, 1, 0, 1)
	second := s.Narrow(top, 1, 1, 1)
	bestWrong := s.Where(s.Less(s.Pick(p, column), first), first, second) // [N 1]
	margin := s.Log(s.Offset(s.Scale(bestWrong, -1), martMarginOffset+martLogEps))
	boosted := s.Sub(s.CrossEntropy(attacked, classes, 0, ops.ReduceMean), s.Mean(margin))
	q := s.Softmax(clean, 1)
	logRatio := s.Sub(s.LogSoftmax(clean, 1), s.Log(s.Offset(p, martLogEps)))
	kl := s.Sum(s.Mul(q, logRatio), 1)                                                  // [N]
	weight := s.Offset(s.Scale(s.Reshape(s.Pick(q, column), -1), -1), martWeightOffset) // [N]
	return s.Add(boosted, s.Scale(s.Mean(s.Mul(kl, weight)), lambda))
}
