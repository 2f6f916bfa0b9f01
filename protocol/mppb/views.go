package mppb

import (
	"fmt"

	"google.golang.org/protobuf/proto"
)

// Since is the view as it is sent to whoever has the one before: with Base, the ranks as numbers, and of the members only
// those that are other than there. It shares what it points to with v. Of a thousand members one that goes changes two: a
// view is 3 kB then instead of 130.
func (v *View) Since(before *View) *View {
	d := &View{
		Base: before.Number, Job: v.Job, JobUid: v.JobUid, Number: v.Number, Reason: v.Reason, Directory: v.Directory, Committed: v.Committed, Checkpoint: v.Checkpoint,
		CheckpointUpdate: v.CheckpointUpdate, Save: v.Save, HeartbeatMs: v.HeartbeatMs, MixedDevices: v.MixedDevices,
	}
	if v.Job != before.Job {
		d.Spec, d.Data = v.Spec, v.Data
	}
	known := membersOf(before)
	for _, m := range v.Members {
		d.Ranks = append(d.Ranks, m.Worker)
		if !proto.Equal(m, known[m.Worker]) {
			d.Members = append(d.Members, m)
		}
	}
	return d
}

// After is the whole view, of one that came as Since made it, and the one before. It shares what it points to with both. An
// error says that it does not follow.
func (v *View) After(before *View) (*View, error) {
	if v.Base == 0 {
		return v, nil
	}
	if v.Base != before.GetNumber() {
		return nil, fmt.Errorf("view %d is based on view %d, but the latest known view is %d", v.Number, v.Base, before.GetNumber())
	}
	w := &View{
		Job: v.Job, JobUid: v.JobUid, Number: v.Number, Reason: v.Reason, Spec: v.Spec, Data: v.Data, Directory: v.Directory, Committed: v.Committed, Checkpoint: v.Checkpoint,
		CheckpointUpdate: v.CheckpointUpdate, Save: v.Save, HeartbeatMs: v.HeartbeatMs, MixedDevices: v.MixedDevices,
	}
	if v.Job == before.Job {
		w.Spec, w.Data = before.Spec, before.Data
	}
	known, changed := membersOf(before), membersOf(v)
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

func membersOf(v *View) map[uint64]*Member {
	all := make(map[uint64]*Member, len(v.Members))
	for _, m := range v.Members {
		all[m.Worker] = m
	}
	return all
}
