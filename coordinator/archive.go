package coordinator

import (
	"slices"
	"time"

	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// Archive lists the archived jobs in order, with only their ID, state, directory, end time and deliveries.
func (c *Coordinator) Archive() (jobs []*mppb.Job) {
	c.fsm.read(func(s *membership.State) {
		for _, a := range s.Archive {
			jobs = append(jobs, fromJob(s, a.Job()))
		}
	})
	return jobs
}

// recordFetchTime is how long a page fetches missing job records from peers, which may hang or lack them too.
const recordFetchTime = 2 * time.Second

// archivePage returns the newest archived jobs with numbers below page that fit into one message,
// in ascending order. NextPage is set if older ones remain.
func (c *Coordinator) archivePage(page uint64) *mppb.JobsReply {
	var before []membership.Archived
	c.fsm.read(func(s *membership.State) {
		end, _ := s.ArchiveIndex(page)
		before = slices.Clone(s.Archive[:end])
	})
	reply := &mppb.JobsReply{}
	size := 0
	start := time.Now()
	for _, a := range slices.Backward(before) {
		if size > mppb.MaxMessageBytes/4 {
			reply.NextPage = a.Number + 1
			break
		}
		j := a.Job()
		if r, err := c.Files.ReadJobRecord(j); err == nil {
			j = r.Job
		} else if time.Since(start) < recordFetchTime {
			_ = c.Files.WithJob(j.ID, func(_ *membership.State, full *membership.Job) { j = full }) // or else the summary is listed
		}
		c.fsm.read(func(s *membership.State) { reply.Jobs = append(reply.Jobs, fromJob(s, j)) })
		size += len(j.Spec) + 2<<10
	}
	slices.Reverse(reply.Jobs)
	return reply
}
