package train

import (
	"context"

	"mp/metrics"
	"mp/ops"
)

// Weights are those that training goes on with, not their running average.
func (r *Replica) Weights(ctx context.Context) ([]metrics.Histogram, error) {
	var out []metrics.Histogram
	err := r.Device.Do(ctx, func(*ops.Scope) error {
		for _, p := range r.Model.Params.Params() {
			bytes, err := r.Model.Params.ReadParam(p)
			if err != nil {
				return err
			}
			out = append(out, metrics.NewHistogram(p.Name, floatsOf(bytes)))
		}
		return nil
	})
	return out, err
}
