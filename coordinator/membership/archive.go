package membership

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"mp/internal/rundir"
)

// logsTimeout is how long after its end a job may stay unarchived because its logs are not recorded.
const logsTimeout = 10 * time.Minute

// Archived is the summary that State keeps of an old ended job. Its run directory has the full
// JobRecord.
type Archived struct {
	Number    uint64   `json:"n"`
	State     JobState `json:"s"`
	Directory string   `json:"d"`
	Ended     int64    `json:"e"` // Unix seconds

	// These can change after the JobRecord is written.
	Uncopied string      `json:"u,omitempty"` // see Job.Uncopied
	Results  []FileState `json:"r,omitempty"` // that arrived later, each with the coordinator that received it
}

// JobRecord is an archived job with its last events.
type JobRecord struct {
	Job    *Job    `json:"job"`
	Events []Event `json:"events"`
}

// Job expands the summary into a Job whose other fields are unset.
func (a Archived) Job() *Job {
	return &Job{
		ID: formatJobID(a.Number), State: a.State, Directory: a.Directory,
		Ended: a.Ended * 1e9, Plan: Plan{Batch: 1}, Uncopied: a.Uncopied, Files: a.Results,
	}
}

// Update adds to a record what has changed since it was written. summary is the result of Archived.Job.
func (r JobRecord) Update(summary *Job) {
	r.Job.Uncopied = summary.Uncopied
	for _, f := range summary.Files {
		if i, ok := r.Job.findFile(f.Path); !ok {
			r.Job.Files = slices.Insert(r.Job.Files, i, f)
		}
	}
}

func formatJobID(number uint64) string { return "job-" + strconv.FormatUint(number, 10) }

func jobNumber(id string) uint64 {
	n, _ := strconv.ParseUint(strings.TrimPrefix(id, "job-"), 10, 64)
	return n
}

// Number returns the number in the job's ID.
func (j *Job) Number() uint64 { return jobNumber(j.ID) }

// ArchiveIndex returns the index of a job number in Archive, or its insertion point, and whether it
// is present.
func (s *State) ArchiveIndex(number uint64) (int, bool) {
	return slices.BinarySearchFunc(s.Archive, number, func(a Archived, n uint64) int { return cmp.Compare(a.Number, n) })
}

// ArchivedJob returns the summary of an archived job as a Job, or nil.
func (s *State) ArchivedJob(id string) *Job {
	if archived := s.findArchived(id); archived != nil {
		return archived.Job()
	}
	return nil
}

// findArchived returns the summary of an archived job, or nil.
func (s *State) findArchived(id string) *Archived {
	if i, ok := s.ArchiveIndex(jobNumber(id)); ok && formatJobID(s.Archive[i].Number) == id {
		return &s.Archive[i]
	}
	return nil
}

// addArchivedResult records a result of an archived job, which accepts no other change to its files.
func (a *applier) addArchivedResult(archived *Archived, c *File) Result {
	f := c.File
	isResult := checkPath(f.Path) == nil && rundir.KindOf(f.Path).IsResult() && rundir.ResultSHA256(f.Path) == f.SHA256
	switch {
	case !isResult || c.Node == "":
		return failf("file %q of the archived %s: %w", truncate(f.Path, maxName), c.Job, ErrUnknown)
	case slices.ContainsFunc(archived.Results, func(other FileState) bool { return other.Path == f.Path }):
		return Result{}
	case len(archived.Results) >= maxFiles:
		return failf("%s already has the maximum of %d results: %w", c.Job, maxFiles, ErrState)
	}

	f.Nodes = []string{truncate(c.Node, maxName)}
	archived.Results = append(archived.Results, f)
	a.enqueue(c.Job, a.listTargetsOfFile(f.Path)...)
	return Result{}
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
		isRecent := a.time-j.Ended < int64(logsTimeout)
		if isRecent && a.awaitsLogs(j) {
			continue
		}
		a.Jobs = slices.DeleteFunc(a.Jobs, func(other *Job) bool { return other == j })
		if a.Level < archiveLevel {
			a.dropDeliveries(j.ID)
			continue
		}
		if j.Uncopied != "" && a.Level < deliveryLevel { // nothing could clear it
			j.Reason += "; " + j.Uncopied
			j.Uncopied = ""
		}
		i, _ := a.ArchiveIndex(jobNumber(j.ID))
		a.Archive = slices.Insert(a.Archive, i, Archived{
			Number: jobNumber(j.ID), State: j.State, Directory: j.Directory, Ended: j.Ended / 1e9, Uncopied: j.Uncopied,
		})
		records = append(records, JobRecord{Job: j, Events: a.LastEvents(j.ID)})
	}
	return records
}

// awaitsLogs reports whether archiving an ended job would keep its logs from the other coordinators, which fetch only
// the files in its record.
func (s *State) awaitsLogs(j *Job) bool {
	isUnrecorded := func(path string) bool {
		_, ok := j.findFile(path)
		return !ok
	}
	hasReplicas := s.Level >= deliveryLevel && s.Destinations[TargetReplicas] != ""
	return hasReplicas && j.HasTrained() && slices.ContainsFunc(rundir.LogFiles(), isUnrecorded)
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
