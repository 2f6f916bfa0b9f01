package coordinator

import (
	"slices"
	"strings"

	"mp/coordinator/membership"
	"mp/internal/cudalibs"
	"mp/protocol/mppb"
)

// This file converts between protobuf messages and the types of package membership: toX converts a
// message to a membership type (the replicated state and the scheduler's inputs), and fromX does
// the reverse.

func toDataset(d *mppb.Dataset) membership.Dataset {
	if d == nil {
		return membership.Dataset{}
	}
	return membership.Dataset{
		TrainSHA256: d.TrainSha256,
		ValSHA256:   d.ValSha256,
		TrainImages: d.TrainImages,
		ValImages:   d.ValImages,
		Classes:     d.Classes,
		Directory:   d.Directory,
		LeftOut:     d.LeftOut,
		ExtraSHA256: d.ExtraSha256,
		ExtraImages: d.ExtraImages,
	}
}

func fromDataset(d membership.Dataset) *mppb.Dataset {
	if d == (membership.Dataset{}) {
		return nil
	}
	return &mppb.Dataset{
		TrainSha256: d.TrainSHA256,
		ValSha256:   d.ValSHA256,
		TrainImages: d.TrainImages,
		ValImages:   d.ValImages,
		Classes:     d.Classes,
		Directory:   d.Directory,
		LeftOut:     d.LeftOut,
		ExtraSha256: d.ExtraSHA256,
		ExtraImages: d.ExtraImages,
	}
}

// fromNeeds converts needs to their message. packing returns the JSON options with which a job's
// packs are built.
func fromNeeds(needs []membership.Need, packing func(job string) []byte) *mppb.Needs {
	m := &mppb.Needs{}
	for _, n := range needs {
		m.Jobs = append(m.Jobs, &mppb.Need{
			Job:        n.Job,
			Data:       fromDataset(n.Data),
			Arithmetic: n.Binding.Arithmetic,
			TestVector: n.Binding.TestVector,
			Attack:     n.Attack,
			Part:       n.Part,
			Packing:    packing(n.Job),
		})
	}
	return m
}

// toHello converts the message with which a worker opens its session.
func toHello(h *mppb.Hello) membership.Hello {
	return membership.Hello{
		Version:      h.Version,
		Host:         h.Host,
		Machine:      h.Machine,
		Device:       h.Device,
		Address:      h.Address,
		Data:         toDataset(h.Data),
		Previous:     h.Previous,
		PID:          h.Pid,
		Name:         h.Name,
		Arithmetic:   h.Arithmetic,
		Processor:    h.Processor,
		Cores:        h.Cores,
		MachineCores: h.MachineCores,
		DeviceUUID:   h.DeviceUuid,
		Versions:     cudalibs.Versions{CuDNN: h.Cudnn, CuBLAS: h.Cublas},
	}
}

// toStatus converts a worker's heartbeat.
func toStatus(s *mppb.Status) membership.Status {
	st := membership.Status{
		Job:             s.Job,
		View:            s.View,
		Phase:           membership.Phase(s.Phase),
		Update:          s.Update,
		Progress:        s.Progress,
		CaughtUp:        s.CaughtUp,
		ShardSeconds:    s.ShardSeconds,
		StepSeconds:     s.StepSeconds,
		ImagesPerSecond: s.ImagesPerSecond,
		MemoryBytes:     s.MemoryBytes,
		Validated:       s.Validated,
		Leaving:         s.Leaving,
		Finished:        s.Finished,
		Failure:         s.Failure,
		ArrivalSkew:     s.ArrivalSkew,
		InboundDelay:    s.InboundDelay,
		DiskFault:       s.DiskFault,
		Outcome:         toOutcome(s.Outcome),
		Replica:         membership.Replica{Update: s.Replica.GetUpdate(), SHA256: s.Replica.GetSha256()},
	}
	for _, p := range s.Prepared {
		st.Prepared = append(st.Prepared, membership.Prepared{
			Job:     p.Job,
			Data:    toDataset(p.Data),
			Waiting: p.Waiting,
			Delay:   membership.Delay(p.Delay),
			Part:    p.Part,
		})
	}
	if t := s.StepTime; t != nil {
		st.StepTime = membership.StepTime{Data: t.Data, Compute: t.Compute, Communication: t.Communication, Stragglers: t.Stragglers}
	}
	for _, e := range s.Ledger {
		st.Ledger = append(st.Ledger, membership.LedgerEntry{Epoch: e.Epoch, From: e.From, To: e.To, Images: e.Images, Hash: e.Hash})
	}
	if f := s.Fault; f != nil {
		st.Fault = &membership.Fault{View: f.View, Suspect: f.Suspect, Kind: f.Kind, Text: f.Text}
	}
	return st
}

// toOutcome converts the final result of a job.
func toOutcome(o *mppb.Outcome) *membership.Outcome {
	if o == nil {
		return nil
	}
	return &membership.Outcome{
		BestTop1:        o.BestTop1,
		BestTop5:        o.BestTop5,
		BestEpoch:       o.BestEpoch,
		Epochs:          o.Epochs,
		Checkpoint:      o.Checkpoint,
		SHA256:          o.Sha256,
		OptimizerSHA256: o.OptimizerSha256,
	}
}

func fromOutcome(o *membership.Outcome) *mppb.Outcome {
	if o == nil {
		return nil
	}
	return &mppb.Outcome{
		BestTop1:        o.BestTop1,
		BestTop5:        o.BestTop5,
		BestEpoch:       o.BestEpoch,
		Epochs:          o.Epochs,
		Checkpoint:      o.Checkpoint,
		Sha256:          o.SHA256,
		OptimizerSha256: o.OptimizerSHA256,
	}
}

// fromRefusal converts the reason for which the leader rejects or dismisses a worker.
func fromRefusal(r *membership.Refusal) *mppb.Refusal {
	kinds := map[membership.RefusalKind]mppb.Refusal_Kind{
		membership.RefuseConfiguration: mppb.Refusal_CONFIGURATION,
		membership.RefuseFenced:        mppb.Refusal_FENCED,
		membership.RefuseDrained:       mppb.Refusal_DRAINED,
		membership.RefuseFinished:      mppb.Refusal_FINISHED,
	}
	return &mppb.Refusal{Kind: kinds[r.Kind], Text: r.Text, Advice: r.Advice, Unsaved: r.Unsaved}
}

// fromView converts a current view to its message. It adds the job's specification, the members'
// addresses and the heartbeat interval.
func fromView(s *membership.State, v *membership.View, t membership.TimeoutConfig) *mppb.View {
	m := &mppb.View{
		Job:              v.Job,
		Number:           v.Number,
		Reason:           v.Reason,
		Committed:        v.Committed,
		Checkpoint:       v.Checkpoint,
		CheckpointUpdate: v.CheckpointUpdate,
		Save:             v.Save,
		HeartbeatMs:      milliseconds(t.HeartbeatInterval(len(s.Workers))),
	}
	if j := s.Job(v.Job); j != nil {
		m.JobUid = j.UID()
		m.Spec = j.Spec
		m.Directory = j.Directory
		m.Data = fromDataset(j.Data)
		m.MixedDevices = j.MixedDevices
	}
	for _, member := range v.Members {
		w := s.Worker(member.Worker)
		if w == nil { // it has left; the next view omits it
			w = &membership.Worker{}
		}
		m.Members = append(m.Members, &mppb.Member{
			Worker:    member.Worker,
			Name:      s.Name(member.Worker),
			Address:   w.Hello.Address,
			Machine:   w.Hello.Machine,
			Shards:    member.Shards,
			ValShards: member.ValShards,
		})
	}
	return m
}

func fromEvent(e membership.Event) *mppb.Event {
	return &mppb.Event{
		Sequence:       e.Sequence,
		Time:           e.Time,
		Job:            e.Job,
		Topic:          e.Topic,
		Text:           e.Text,
		Advice:         e.Advice,
		Warning:        e.Warning,
		View:           e.View,
		Worker:         e.Worker,
		Update:         e.Update,
		DetectSeconds:  e.DetectSeconds,
		RecoverSeconds: e.RecoverSeconds,
		JobState:       string(e.JobState),
		Waiting:        string(e.Waiting),
		OutageSeconds:  e.OutageSeconds,
	}
}

// fromJob converts a job, and adds its current view and workers from s. The message's Files are
// those submitted with the job; Whole marks the ones whose upload is complete.
func fromJob(s *membership.State, j *membership.Job) *mppb.Job {
	m := &mppb.Job{
		Id:              j.ID,
		State:           mppb.JobStateOf(string(j.State)),
		Spec:            j.Spec,
		Directory:       j.Directory,
		Update:          j.Update,
		Updates:         j.Updates(),
		EpochsDone:      j.EpochsDone,
		Key:             j.Key,
		Submitted:       j.Submitted,
		Started:         j.Started,
		Ended:           j.Ended,
		Reason:          j.Reason,
		Outcome:         fromOutcome(j.Outcome),
		ImagesPerSecond: j.ImagesPerSecond,
		Decided:         j.Resolution,
		MinWorkers:      j.MinWorkers,
		MaxWorkers:      j.MaxWorkers,
		Priority:        j.Priority,
		MixedDevices:    j.MixedDevices,
		Arithmetic:      j.Binding.Arithmetic,
		Libtorch:        j.Binding.Libtorch,
		Data:            fromDataset(j.Data),
		Waiting:         s.Waiting(j),
		Uid:             j.UID(),
		Fingerprint:     j.Fingerprint,
		Explicit:        j.Explicit,
		Open:            slices.Clone(j.AutoOptions),
	}
	if j.Uncopied != "" {
		m.Uncopied = true
		m.Reason = strings.TrimPrefix(j.Reason+"; "+j.Uncopied, "; ") // a summary has no reason
	}
	for _, d := range s.DeliveriesOf(j.ID) {
		m.Deliveries = append(m.Deliveries, &mppb.Delivery{Target: string(d.Target), Since: d.Since, Error: d.Failure})
	}
	if j.AutoShards {
		m.Open = append(m.Open, "shards")
	}

	if v := s.ViewOf(j.ID); v != nil {
		m.View = v.Number
		if j.State == membership.JobRunning && v.Waiting == membership.WaitWorkers {
			m.Reason = v.Reason
		}
		for _, member := range v.Members {
			m.WorkerIds = append(m.WorkerIds, member.Worker)
		}
	} else if j.Attack != nil {
		m.Kind = "attack"
		m.WorkerIds = s.AttackWorkers(j)
	}
	for _, id := range m.WorkerIds {
		m.Workers++
		m.WorkerNames = append(m.WorkerNames, s.Name(id))
	}

	missing := j.MissingInputs()
	for _, f := range j.Inputs {
		complete := !slices.ContainsFunc(missing, func(o membership.FileState) bool { return o.Path == f.Path })
		m.Files = append(m.Files, &mppb.FileState{Job: j.ID, Path: f.Path, Size: f.Size, Sha256: f.SHA256, Whole: complete})
	}
	return m
}

// fromLedger returns a job's ledger, with one entry for each epoch.
func fromLedger(j *membership.Job) []*mppb.Ledger {
	var out []*mppb.Ledger
	for _, l := range j.Ledger() {
		out = append(out, &mppb.Ledger{
			Epoch:          l.Epoch,
			Images:         l.Images,
			ExpectedImages: l.ExpectedImages,
			Missing:        l.Missing,
			Repeated:       l.Repeated,
			Hash:           l.Hash,
			ExpectedHash:   l.ExpectedHash,
			Whole:          l.Complete,
			LeftOut:        uint64(j.Data.LeftOut),
		})
	}
	return out
}

// fromFile describes a file as complete: the receiver is told that this node has all its bytes.
func fromFile(job string, f membership.FileState) *mppb.FileState {
	return &mppb.FileState{Job: job, Path: f.Path, Size: f.Size, Sha256: f.SHA256, Have: f.Size, Whole: true}
}

func fromCheckpoints(j *membership.Job) []*mppb.Checkpoint {
	files := map[string]membership.FileState{}
	for _, f := range j.Files {
		files[f.Path] = f
	}
	var out []*mppb.Checkpoint
	for _, c := range j.Checkpoints {
		m := &mppb.Checkpoint{Name: c.Name, Update: c.Update, Time: c.Time, Best: c.Best}
		for _, p := range c.Files {
			m.Files = append(m.Files, fromFile(j.ID, files[p]))
		}
		out = append(out, m)
	}
	return out
}

// fromWorker combines a worker's replicated state with the status known only to the leader.
func fromWorker(s *membership.State, w *membership.Worker, info membership.WorkerInfo) *mppb.WorkerInfo {
	st := info.Status
	m := &mppb.WorkerInfo{
		Worker:          w.ID,
		Name:            s.Name(w.ID),
		Host:            w.Hello.Host,
		Device:          w.Hello.Device,
		Address:         w.Hello.Address,
		Joined:          w.Joined,
		Phase:           mppb.Phase(st.Phase),
		Update:          st.Update,
		ShardSeconds:    st.ShardSeconds,
		ImagesPerSecond: st.ImagesPerSecond,
		MemoryBytes:     st.MemoryBytes,
		ArrivalSkew:     st.ArrivalSkew,
		State:           info.State,
		Standby:         info.Standby,
		SetAside:        st.DescribeFault(),
		Machine:         w.Hello.Machine,
		Arithmetic:      w.Hello.Arithmetic,
	}
	if t := st.StepTime; t.Compute > 0 {
		m.StepTime = &mppb.StepTime{Data: t.Data, Compute: t.Compute, Communication: t.Communication, Stragglers: t.Stragglers}
	}
	if v := s.ViewWith(w.ID); v != nil {
		rank := slices.IndexFunc(v.Members, func(member membership.Member) bool { return member.Worker == w.ID })
		m.Job = v.Job
		m.View = v.Number
		m.Shards = v.Members[rank].Shards
	} else if j := s.AttackWith(w.ID); j != nil {
		m.Job = j.ID
		m.State = "attacking"
	}
	return m
}
