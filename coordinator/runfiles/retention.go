package runfiles

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/ctxtime"
)

// listIntermediate returns the names of a job's checkpoints other than its latest and best, including
// those whose upload was abandoned.
func listIntermediate(j *membership.Job) (names []string) {
	latest := j.LatestCheckpoint()
	for _, f := range j.Files {
		name := files.CheckpointOf(f.Path)
		isResult := slices.ContainsFunc(j.Checkpoints, func(s membership.StoredCheckpoint) bool {
			if s.Name != name {
				return false
			}
			return s.Best || s.Name == latest.Name
		})
		if name != "" && !isResult && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// expireCheckpoints applies Config.Retention until ctx is done.
func (svc *Service) expireCheckpoints(ctx context.Context) {
	interval := min(max(svc.cfg.Retention/10, time.Second), time.Minute)
	expired := map[string]bool{}
	for svc.cfg.Retention > 0 && ctxtime.Sleep(ctx, interval) == nil {
		current, archived := svc.listJobs()
		for _, j := range append(archived, current...) {
			isDue := j.hasEnded && time.Since(j.ended) >= svc.cfg.Retention
			if !isDue || expired[j.id] || svc.isReplaying() || ctx.Err() != nil {
				continue
			}
			err := svc.deleteIntermediate(ctx, j.id)
			expired[j.id] = err == nil
			if err != nil {
				svc.log.Debug("intermediate checkpoints were not deleted", "job", j.id, "error", err)
			}
		}
	}
}

// deleteIntermediate deletes a job's intermediate checkpoints, but only while its latest one is intact.
// The leader does so for all nodes, unless the job is archived.
func (svc *Service) deleteIntermediate(ctx context.Context, job string) error {
	var names []string
	var archived *membership.JobRecord
	directory := ""
	latest := ""
	err := svc.WithJob(job, func(s *membership.State, j *membership.Job) {
		names = listIntermediate(j)
		directory = j.Directory
		latest = newestOther(j, "")
		if s.Job(job) == nil { // j was read from its record, and is not shared
			archived = &membership.JobRecord{Job: j, Events: s.Events}
		}
	})
	if err != nil || len(names) == 0 {
		return err
	}
	isLeader := svc.node.Status().IsLeader
	if archived == nil && !isLeader {
		return svc.notLeader()
	}
	for _, f := range svc.checkpointFiles(job, latest) {
		if err := svc.mirror.ensureLocal(ctx, job, directory, f); err != nil {
			return err
		}
	}
	if archived != nil {
		return svc.deleteArchivedCheckpoints(archived, names)
	}
	for _, name := range names {
		if err := svc.discardCheckpoint(ctx, job, name); err != nil {
			return err
		}
	}
	svc.log.Info("deleted intermediate checkpoints", "job", job, "checkpoints", names)
	return nil
}

// deleteArchivedCheckpoints deletes checkpoints from this node's disk, and then from its record of their job.
func (svc *Service) deleteArchivedCheckpoints(r *membership.JobRecord, names []string) error {
	j := r.Job
	for _, name := range names {
		if err := svc.files.RemoveCheckpoint(j.Directory, name); err != nil {
			return err
		}
	}
	j.Checkpoints = slices.DeleteFunc(j.Checkpoints, func(s membership.StoredCheckpoint) bool { return slices.Contains(names, s.Name) })
	j.Files = slices.DeleteFunc(j.Files, func(f membership.FileState) bool { return slices.Contains(names, files.CheckpointOf(f.Path)) })
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return svc.files.Put(j.Directory, jobRecordPath(j.ID), text)
}
