package train

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/attack"
	"mp/attack/method"
	"mp/data/loader"
	"mp/model"
	"mp/ops"
	"mp/run/checkpoint"
	"mp/run/job"
)

// This file has the outputs and the metrics of a job for which job.Spec.IsUnsupervised is true.

// CountMethodOutputs returns the width of s.net's result in the job's method. classes is the dataset's number, and
// features that of the inputs of the network's head.
func CountMethodOutputs(s job.Spec, classes, features int) int {
	switch o := s.ParseOutputs(); {
	case !s.IsUnsupervised():
		return classes
	case o.Kind == checkpoint.OutputFeatures:
		return features
	default:
		return o.Count
	}
}

// CountFeatures returns the number of features of a job's network.
func CountFeatures(s job.Spec) int {
	var graph *model.Graph
	if s.Graph != "" {
		graph, _ = model.ReadGraph(s.Graph) // Resolving the job has read it.
	}
	return model.FeatureCount(s.Model, graph)
}

// newUnscoredLogits returns logits and labels for n samples that count as wrong, also in the top 5.
func newUnscoredLogits(s *ops.Scope, n int) (logits, labels torch.Tensor) {
	return s.Offset(s.Zeros(ops.Float32, int64(n), 5), math.NaN()), s.Zeros(ops.Int64, int64(n))
}

// evalMethodBatch computes the method's loss on a batch of validation images. So that the losses of all epochs are
// comparable, the method always gets the same random numbers and the position of the last step.
func (v *Validator) evalMethodBatch(ctx context.Context, b *loader.Batch) (out EvalResult, err error) {
	st := v.state
	j := st.Job
	n := len(b.IDs)
	keys := attack.Keys(j.Spec.Seed, 0, b.IDs)
	err = st.env.Device.DoWithOOMRetry(ctx, func(s *ops.Scope) error {
		st.keyNoise(s, keys)
		in := method.Inputs{
			Views:        slices.Repeat([]torch.Tensor{v.method.denormalize(s, Images(s, b))}, j.views()),
			Labels:       s.Zeros(ops.Int64, int64(n)),
			Position:     ops.From(s, j.describePosition(j.TotalSteps()-1), 3),
			Rows:         s.Offset(s.Zeros(ops.Float32, int64(n*j.method.RowWidth())), math.NaN()), // none is stored
			IsValidation: true,
		}
		if j.method.Streams() > 0 {
			in.Keys = s.Keys(j.method.Keys(keys))
		}
		result := v.method.runner.Run(ctx, s, in, s.Zeros(ops.Float32, int64(st.method.SumsLen())))
		out = EvalResult{}
		out.Val.Images = uint64(n)
		out.Val.SetLoss(s.Item(result.Loss)*float64(n), n)
		return s.Err()
	})
	return out, err
}
