package train

import (
	"context"

	"mp/ops"
	"mp/run/metrics"
)

// WeightHistograms returns a histogram of each parameter. It reads the training weights, not their EMA.
func WeightHistograms(ctx context.Context, st *State) ([]metrics.Histogram, error) {
	var out []metrics.Histogram
	err := st.env.Device.Do(ctx, func(*ops.Scope) error {
		for _, p := range st.Model.Params.Params() {
			bytes, err := st.Model.Params.ReadParam(p)
			if err != nil {
				return err
			}
			out = append(out, metrics.NewHistogram(p.Name, asFloat32s(bytes)))
		}
		return nil
	})
	return out, err
}
