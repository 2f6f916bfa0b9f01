package runfiles

import (
	"fmt"
	"maps"
	"path"
	"path/filepath"
	"slices"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/fspath"
	"mp/internal/plain"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// This file backs up and restores the runs of jobs that have ended. Users may have moved, continued or
// deleted those, so a problem with one fails neither operation.

// maxOmissionBytes keeps BackupOmissions within one chunk.
const maxOmissionBytes = 32 << 10

// listFinished returns the newest ended job of each run directory that no unfinished job uses.
// Archived jobs are summaries.
func listFinished(s *membership.State) map[string]*membership.Job {
	jobs := map[string]*membership.Job{}
	for _, a := range s.Archive {
		jobs[a.Directory] = a.Job()
	}
	for _, j := range s.Jobs {
		jobs[j.Directory] = j
	}
	for _, j := range s.Jobs {
		if !j.State.Ended() {
			delete(jobs, j.Directory)
		}
	}
	return jobs
}

// sendFinishedRuns adds the runs of the ended jobs in s to a backup, and then names what they lack.
func (svc *Service) sendFinishedRuns(stream mppb.Cluster_BackupServer, s *membership.State) error {
	var omissions []byte
	jobs := listFinished(s)
	for _, directory := range slices.Sorted(maps.Keys(jobs)) {
		j := jobs[directory]
		var extra []string
		if s.Job(j.ID) == nil {
			extra = []string{jobRecordPath(j.ID)}
			_ = svc.WithJob(j.ID, func(_ *membership.State, full *membership.Job) { j = full }) // or else the record is reported as omitted
		}
		omitted, err := svc.sendFinishedRun(stream, j, extra)
		if err != nil {
			return err
		}
		if len(omitted) > 0 && len(omissions) < maxOmissionBytes {
			omissions = fmt.Appendf(omissions, "%s of %s\n", plain.JoinTruncated(omitted, maxNamedFiles), j.ID)
		}
	}
	if omissions == nil {
		return nil
	}
	return svc.sendBytes(stream, BackupOmissions, omissions)
}

// sendFinishedRun sends a job's extra files and then its run. It returns the files that it could not read.
func (svc *Service) sendFinishedRun(stream mppb.Cluster_BackupServer, j *membership.Job, extra []string) (omitted []string, err error) {
	paths, err := svc.listUnrecorded(j)
	if err != nil {
		return []string{j.Directory}, nil
	}
	var units [][]membership.FileState // each is sent completely or not at all
	for _, p := range append(extra, paths...) {
		size, sum, _ := svc.files.Digest(j.Directory, p) // addFileToBackup reports an error
		units = append(units, []membership.FileState{{Path: p, Size: uint64(size), SHA256: sum}})
	}
	for _, saved := range j.Checkpoints {
		units = append(units, slices.DeleteFunc(slices.Clone(j.Files), func(f membership.FileState) bool { return files.CheckpointOf(f.Path) != saved.Name }))
	}
	for _, f := range j.Files {
		if rundir.KindOf(f.Path) != rundir.Other && files.CheckpointOf(f.Path) == "" {
			units = append(units, []membership.FileState{f})
		}
	}
	for _, unit := range units {
		var opened backupContents
		slices.SortStableFunc(unit, func(a, b membership.FileState) int { return CompareUploadOrder(a.Path, b.Path) })
		for _, f := range unit {
			if svc.addFileToBackup(stream.Context(), &opened, j, f) != nil {
				omitted = append(omitted, f.Path)
			}
		}
		err = stream.Context().Err()
		if err == nil && len(opened.files) == len(unit) {
			err = svc.sendFiles(stream, opened.files)
		}
		closeAll(opened.files)
		if err != nil {
			return nil, err
		}
	}
	return omitted, nil
}

// isRestorable reports whether the run of an ended job may be written to dir: that is missing, or
// still the job's and unused.
func isRestorable(s *membership.State, j *membership.Job, dir string) bool {
	if empty, _ := files.IsMissingOrEmpty(dir); empty {
		return true
	}
	owner := ownerOf(s, j.Directory)
	if isArchived := s.Job(j.ID) == nil; isArchived {
		owner, _ = checkpoint.ReadRunInfo(dir)
		if !fspath.Exists(filepath.Join(dir, jobRecordPath(j.ID))) {
			return false
		}
	}
	return checkpoint.CheckOwner(dir, owner) == nil && !checkpoint.IsLocked(dir)
}

func isJobRecord(p string) bool {
	matches, _ := path.Match(jobRecordPath("job-*"), p)
	return matches
}
