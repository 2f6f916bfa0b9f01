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

// countUncopied counts the runs of ended jobs that a backup without them omits, although the leader has no --checkpoints.
func (svc *Service) countUncopied(s *membership.State) (n int) {
	if svc.cfg.OpenCopy != nil {
		return 0
	}
	for _, j := range listFinished(s) {
		if j.Attack == nil && !isUndelivered(s, j) {
			n++
		}
	}
	return n
}

// isUndelivered reports whether --checkpoints or MLflow lacks a part of an ended job.
func isUndelivered(s *membership.State, j *membership.Job) bool {
	isExternal := func(d membership.Delivery) bool { return d.Target != membership.TargetReplicas }
	return j.Uncopied != "" || slices.ContainsFunc(s.DeliveriesOf(j.ID), isExternal)
}

// sendFinishedRuns adds the runs of the ended jobs in s to a backup, and then names what they lack. Without wantsAll, it
// adds only those that a destination may lack, the records of archived jobs, which are never copied, and logs that are not
// recorded yet: without their checksums, a restored cluster could not notice their loss.
func (svc *Service) sendFinishedRuns(stream mppb.Cluster_BackupServer, s *membership.State, wantsAll bool) error {
	var omissions []byte
	probe := copyProbe{Config: &svc.cfg}
	jobs := listFinished(s)
	for _, directory := range slices.Sorted(maps.Keys(jobs)) {
		j := jobs[directory]
		needsRun := wantsAll || isUndelivered(s, j)

		var units []backupUnit
		if s.Job(j.ID) == nil {
			_ = svc.WithJob(j.ID, func(_ *membership.State, full *membership.Job) { j = full }) // or else the record is reported as omitted
			units = append(units, svc.describeUnrecorded(directory, jobRecordPath(j.ID)))
		}
		var copied checkpoint.CopyListing
		if !needsRun {
			copied, needsRun = probe.inspect(stream.Context(), directory, j.Files)
		}

		var omitted []string
		if needsRun || HasGrowingLogs(j) {
			paths, err := svc.listUnrecorded(j)
			if err != nil {
				omitted = append(omitted, directory)
				needsRun = false
			}
			for _, p := range paths {
				units = append(units, svc.describeUnrecorded(directory, p))
			}
		}
		if needsRun {
			units = append(units, listRecordedUnits(j)...)
		} else {
			units = append(units, svc.listUncopiedUnits(j, copied)...)
		}

		unreadable, err := svc.sendUnits(stream, j, units)
		if err != nil {
			return err
		}
		omitted = append(omitted, unreadable...)
		if len(omitted) > 0 && len(omissions) < maxOmissionBytes {
			omissions = fmt.Appendf(omissions, "%s of %s\n", plain.JoinTruncated(omitted, maxNamedFiles), j.ID)
		}
	}
	if omissions == nil {
		return nil
	}
	return svc.sendBytes(stream, BackupOmissions, omissions)
}

// backupUnit is a set of files that is sent completely or not at all.
type backupUnit []membership.FileState

// describeUnrecorded returns the unit of a file that only this node's disk lists.
func (svc *Service) describeUnrecorded(directory, p string) backupUnit {
	size, sum, _ := svc.files.Digest(directory, p) // addFileToBackup reports an error
	return backupUnit{{Path: p, Size: uint64(size), SHA256: sum}}
}

// listUncopiedUnits returns what a restore cannot take from the copy of a run. copied is nil if there is no store.
func (svc *Service) listUncopiedUnits(j *membership.Job, copied checkpoint.CopyListing) (units []backupUnit) {
	if f, ok := svc.findIntactJobFile(j); ok { // a run that is resumed from the copy replaces it there
		units = append(units, backupUnit{f})
	}
	for _, f := range j.Files {
		if isLog(f.Path) && f.Size == 0 { // empty files are not copied
			units = append(units, backupUnit{f})
		}
	}
	if copied == nil {
		return units
	}

	// The copy may be behind, and earlier releases copied only the latest checkpoint.
	isLacking := func(f membership.FileState) bool { return lacksCheckpointFile(copied, f.Path, int64(f.Size)) }
	intermediate := listIntermediate(j)
	for _, saved := range j.Checkpoints {
		unit := listCheckpointUnit(j, saved.Name)
		if slices.Contains(intermediate, saved.Name) && slices.ContainsFunc(unit, isLacking) {
			units = append(units, unit)
		}
	}
	return units
}

func listCheckpointUnit(j *membership.Job, name string) backupUnit {
	return slices.DeleteFunc(slices.Clone(j.Files), func(f membership.FileState) bool { return files.CheckpointOf(f.Path) != name })
}

// findIntactJobFile returns the record of a job's JobFile, if this node has that version.
func (svc *Service) findIntactJobFile(j *membership.Job) (membership.FileState, bool) {
	for _, f := range j.Files {
		if f.Path == rundir.JobFile {
			return f, svc.mirror.verifyLocal(j.Directory, f) == nil
		}
	}
	return membership.FileState{}, false
}

// listRecordedUnits returns the recorded files of an ended job's run.
func listRecordedUnits(j *membership.Job) (units []backupUnit) {
	for _, saved := range j.Checkpoints {
		units = append(units, listCheckpointUnit(j, saved.Name))
	}
	for _, f := range j.Files {
		if rundir.KindOf(f.Path) != rundir.Other && files.CheckpointOf(f.Path) == "" {
			units = append(units, backupUnit{f})
		}
	}
	return units
}

// sendUnits sends files of a job, and returns those that it could not read.
func (svc *Service) sendUnits(stream mppb.Cluster_BackupServer, j *membership.Job, units []backupUnit) (omitted []string, err error) {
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
