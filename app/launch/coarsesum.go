package launch

import (
	"context"

	"mp/coordinator/server"
)

// chooseSumFormat is the stage of Prepare that sets Spec.CoarseSum, unless the job repeats or resumes a run of an earlier
// version. In a cluster the coordinator sets it, so that a job never has it while older workers would ignore it.
func (b *builder) chooseSumFormat(context.Context) error {
	if b.Spec.CoarseSum || b.keepsLegacySum() {
		return nil
	}
	if b.Request.Cluster == nil {
		b.Spec.CoarseSum = b.Spec.NeedsCoarseSum()
	} else if hasOpenShards := b.Explicit.Shards == 0; hasOpenShards || b.Spec.NeedsCoarseSum() {
		b.Open = append(b.Open, server.OpenCoarseSum)
	}
	return nil
}
