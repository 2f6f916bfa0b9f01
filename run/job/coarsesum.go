package job

import "mp/allreduce"

// NeedsCoarseSum reports whether CoarseSum can have an effect. Other jobs omit it, so that earlier versions can resume them.
func (s Spec) NeedsCoarseSum() bool { return s.MayReshard() || s.hasManyShards() }

func (s Spec) hasManyShards() bool { return s.Shards > allreduce.MaxFineShards }
