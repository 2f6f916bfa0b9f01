package mppb

import (
	"bytes"
	"fmt"

	"google.golang.org/protobuf/proto"
)

// DeltaFrom returns v encoded as a delta against base. The delta sets Base, lists the worker IDs in
// Ranks, and includes only the members that differ from base. It shares memory with v.
//
// When one of 1,000 members leaves, two members change, and the delta is 3 kB instead of 130 kB.
func (v *View) DeltaFrom(base *View) *View {
	d := &View{
		Base: base.Number, Job: v.Job, JobUid: v.JobUid, Number: v.Number, Reason: v.Reason, Directory: v.Directory,
		Committed: v.Committed, Checkpoint: v.Checkpoint, CheckpointUpdate: v.CheckpointUpdate,
		Save: v.Save, HeartbeatMs: v.HeartbeatMs, MixedDevices: v.MixedDevices,
	}
	if v.Job != base.Job || !bytes.Equal(v.Spec, base.Spec) { // resharding changes the spec
		d.Spec, d.Data = v.Spec, v.Data
	}
	known := membersByID(base)
	for _, m := range v.Members {
		d.Ranks = append(d.Ranks, m.Worker)
		if !proto.Equal(m, known[m.Worker]) {
			d.Members = append(d.Members, m)
		}
	}
	return d
}

// ApplyTo returns the full view for the delta v and its base, inverting DeltaFrom. A full view is
// returned unchanged. The result shares memory with both views. It returns an error if v was not
// encoded against base.
func (v *View) ApplyTo(base *View) (*View, error) {
	if v.Base == 0 {
		return v, nil
	}
	if v.Base != base.GetNumber() {
		return nil, fmt.Errorf("view %d is based on view %d, but the latest known view is %d", v.Number, v.Base, base.GetNumber())
	}
	w := &View{
		Job: v.Job, JobUid: v.JobUid, Number: v.Number, Reason: v.Reason, Spec: v.Spec, Data: v.Data, Directory: v.Directory,
		Committed: v.Committed, Checkpoint: v.Checkpoint, CheckpointUpdate: v.CheckpointUpdate,
		Save: v.Save, HeartbeatMs: v.HeartbeatMs, MixedDevices: v.MixedDevices,
	}
	if v.Job == base.Job && len(v.Spec) == 0 {
		w.Spec, w.Data = base.Spec, base.Data
	}
	known, changed := membersByID(base), membersByID(v)
	for _, id := range v.Ranks {
		m := changed[id]
		if m == nil {
			m = known[id]
		}
		if m == nil {
			return nil, fmt.Errorf("view %d does not describe worker %d", v.Number, id)
		}
		w.Members = append(w.Members, m)
	}
	return w, nil
}

func membersByID(v *View) map[uint64]*Member {
	all := make(map[uint64]*Member, len(v.Members))
	for _, m := range v.Members {
		all[m.Worker] = m
	}
	return all
}
