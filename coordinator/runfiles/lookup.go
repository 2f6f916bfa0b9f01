package runfiles

import (
	"slices"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/protocol/mppb"
)

// fileLookup describes one file of a job. A file is recorded when the replicated state has its
// size, checksum and replicas.
type fileLookup struct {
	directory string
	record    membership.FileState // zero if the file is not recorded
	input     membership.FileState // as declared at submission; zero if the file is not an input
	fileCount int                  // number of recorded files of the job
	archived  bool                 // the job was moved to the archive of old jobs
	sealed    bool                 // the file's checkpoint has a recorded manifest
}

// conflictsWith reports whether storing m would change a complete checkpoint.
func (f fileLookup) conflictsWith(m files.Descriptor) bool {
	return f.sealed && f.record.SHA256 != m.SHA256
}

// findFile looks up the file p of a job in the replicated state. It fails for an unknown job or an
// invalid path, but not for an unrecorded file.
func (svc *Service) findFile(job, p string) (fileLookup, error) {
	var f fileLookup
	err := svc.WithJob(job, func(s *membership.State, j *membership.Job) {
		f.archived = s.Job(job) == nil
		f.directory = j.Directory
		f.fileCount = len(j.Files)
		manifest := files.ManifestOf(files.CheckpointOf(p))
		for _, r := range j.Files {
			if r.Path == manifest && files.IsManifest(manifest) {
				f.sealed = true
			}
			if r.Path == p {
				f.record = r
			}
		}
		if i := slices.IndexFunc(j.Inputs, func(r membership.FileState) bool { return r.Path == p }); i >= 0 {
			f.input = j.Inputs[i]
		}
	})
	switch {
	case err != nil:
		return f, err
	case files.CheckPath(p) != nil:
		return f, svc.FileError(p, files.CheckPath(p))
	case files.CheckElement(f.directory) != nil:
		return f, svc.FileError(p, files.CheckElement(f.directory))
	}
	return f, nil
}

// describeFile tells a receiver that this node has all bytes of a file.
func describeFile(job string, f membership.FileState) *mppb.FileState {
	return &mppb.FileState{Job: job, Path: f.Path, Size: f.Size, Sha256: f.SHA256, Have: f.Size, Whole: true}
}

// jobSummary is what the state knows of every job, even an archived one.
type jobSummary struct {
	id       string
	hasEnded bool
	ended    time.Time
}

// listJobs returns the jobs in submission order.
func (svc *Service) listJobs() (current, archived []jobSummary) {
	summarize := func(j *membership.Job) jobSummary {
		return jobSummary{id: j.ID, hasEnded: j.State.Ended(), ended: time.Unix(0, j.Ended)}
	}
	svc.node.ReadState(func(s *membership.State) {
		for _, j := range s.Jobs {
			current = append(current, summarize(j))
		}
		for _, a := range s.Archive {
			archived = append(archived, summarize(a.Job()))
		}
	})
	return current, archived
}
