package membership

import (
	"cmp"
	"slices"
)

// Crew is who may bring files of a job: the workers of its views since its newest checkpoint. Whoever was in none of them has no
// state of the job that anybody needs.
type Crew struct {
	// Members are of the newest view that had any. They stay when the job pauses or ends: its last checkpoint may be on its way.
	Members []uint64 `json:"members,omitempty"`
	Former  []Former `json:"former,omitempty"`
}

// Former is a worker that was in a view of the job, and is in its newest no more.
type Former struct {
	Worker uint64 `json:"worker"`
	Update uint64 `json:"update"` // of the job when it left
}

// MayBring says whether a worker may bring files of the job.
func (s *State) MayBring(j *Job, worker uint64) bool {
	return slices.Contains(s.members(j), worker) || slices.ContainsFunc(j.Crew.Former, func(f Former) bool { return f.Worker == worker })
}

// members are those of the job's newest view. The state of an earlier version knows them from the view in force only.
func (s *State) members(j *Job) []uint64 {
	if v := s.ViewOf(j.ID); len(j.Crew.Members) == 0 && v != nil {
		return workersOf(v.Members)
	}
	return j.Crew.Members
}

func workersOf(members []Member) []uint64 {
	all := make([]uint64, len(members))
	for i, m := range members {
		all[i] = m.Worker
	}
	return all
}

// relieve makes the members of a new view the job's crew.
func (a *apply) relieve(j *Job, members []Member) {
	in := make(map[uint64]bool, len(members))
	for _, m := range members {
		in[m.Worker] = true
	}
	for _, w := range a.members(j) {
		if !in[w] {
			j.Crew.Former = append(j.Crew.Former, Former{w, j.Update})
		}
	}
	j.Crew.Former = slices.DeleteFunc(j.Crew.Former, func(f Former) bool { return in[f.Worker] })
	j.Crew.Former = slices.Clone(j.Crew.Former[max(0, len(j.Crew.Former)-maxFormer):])
	j.Crew.Members = workersOf(members)
}

// forgetFormer forgets those who left before a checkpoint that is recorded now: what they have is older.
func (j *Job) forgetFormer(update uint64) {
	j.Crew.Former = slices.DeleteFunc(j.Crew.Former, func(f Former) bool { return f.Update < update })
}

// forgetCrews forgets the crews of jobs that ended, but for the last ones.
func (a *apply) forgetCrews() {
	var ended []*Job
	for _, j := range a.Jobs {
		if j.State.Ended() && len(j.Crew.Members) > 0 {
			ended = append(ended, j)
		}
	}
	slices.SortStableFunc(ended, func(x, y *Job) int { return cmp.Compare(x.Ended, y.Ended) })
	for _, j := range ended[:max(0, len(ended)-maxCrews)] {
		j.Crew = Crew{}
	}
}

// passKeyBytes is the least that cannot be guessed.
const passKeyBytes = 16

func (a *apply) passKey(k *PassKey) Result {
	if len(k.Key) < passKeyBytes || len(k.Key) > maxWord {
		return fail("worker credential key of %d bytes: %w", len(k.Key), ErrCommand)
	}
	a.PassKey = k.Key
	return Result{}
}
