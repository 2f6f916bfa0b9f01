package membership

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// archiveLevel is the Level from which old jobs are archived. Below it they are discarded.
const archiveLevel = 4

// Archived is the summary that State keeps of an old ended job. Its run directory has the full
// JobRecord.
type Archived struct {
	Number    uint64   `json:"n"`
	State     JobState `json:"s"`
	Directory string   `json:"d"`
	Ended     int64    `json:"e"` // Unix seconds
}

// JobRecord is an archived job with its last events.
type JobRecord struct {
	Job    *Job    `json:"job"`
	Events []Event `json:"events"`
}

// Job expands the summary into a Job whose other fields are unset.
func (a Archived) Job() *Job {
	return &Job{
		ID: "job-" + strconv.FormatUint(a.Number, 10), State: a.State, Directory: a.Directory,
		Ended: a.Ended * 1e9, Plan: Plan{Batch: 1},
	}
}

func jobNumber(id string) uint64 {
	n, _ := strconv.ParseUint(strings.TrimPrefix(id, "job-"), 10, 64)
	return n
}

// ArchiveIndex returns the index of a job number in Archive, or its insertion point, and whether it
// is present.
func (s *State) ArchiveIndex(number uint64) (int, bool) {
	return slices.BinarySearchFunc(s.Archive, number, func(a Archived, n uint64) int { return cmp.Compare(a.Number, n) })
}

// ArchivedJob returns the summary of an archived job as a Job, or nil.
func (s *State) ArchivedJob(id string) *Job {
	if i, ok := s.ArchiveIndex(jobNumber(id)); ok && s.Archive[i].Job().ID == id {
		return s.Archive[i].Job()
	}
	return nil
}

// archiveEndedJobs moves all but the last maxEndedJobs ended jobs from Jobs to Archive (below
// archiveLevel it discards them), and revokes the workers' right to upload files of older ended jobs.
// It returns the JobRecords that the coordinator must store.
func (a *applier) archiveEndedJobs() (records []JobRecord) {
	a.pruneUploaders()
	ended := slices.DeleteFunc(slices.Clone(a.Jobs), func(j *Job) bool { return !j.State.Ended() })
	if a.Level >= archiveLevel { // an old job that has just ended may still receive files
		slices.SortStableFunc(ended, func(x, y *Job) int { return cmp.Compare(x.Ended, y.Ended) })
	}
	for _, j := range ended[:max(0, len(ended)-maxEndedJobs)] {
		a.Jobs = slices.DeleteFunc(a.Jobs, func(other *Job) bool { return other == j })
		if a.Level < archiveLevel {
			continue
		}
		if j.Uncopied != "" { // nothing could clear it in a record
			j.Reason += "; " + j.Uncopied
			j.Uncopied = ""
		}
		i, _ := a.ArchiveIndex(jobNumber(j.ID))
		a.Archive = slices.Insert(a.Archive, i, Archived{Number: jobNumber(j.ID), State: j.State, Directory: j.Directory, Ended: j.Ended / 1e9})
		records = append(records, JobRecord{Job: j, Events: a.LastEvents(j.ID)})
	}
	return records
}

// LastEvents returns the newest hundred events of a job, in order.
func (s *State) LastEvents(job string) (events []Event) {
	for i := len(s.Events) - 1; i >= 0 && len(events) < 100; i-- {
		if s.Events[i].Job == job {
			events = append(events, s.Events[i])
		}
	}
	slices.Reverse(events)
	return events
}
