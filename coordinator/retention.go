package coordinator

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/ctxtime"
	"mp/protocol/client"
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
func (c *Coordinator) expireCheckpoints(ctx context.Context) {
	interval := min(max(c.cfg.Retention/10, time.Second), time.Minute)
	expired := map[string]bool{}
	for c.cfg.Retention > 0 && ctxtime.Sleep(ctx, interval) == nil {
		for _, j := range append(c.Archive(), c.Jobs()...) {
			isDue := !client.IsActive(j.State) && time.Since(time.Unix(0, j.Ended)) >= c.cfg.Retention
			if !isDue || expired[j.Id] || c.isReplaying() || ctx.Err() != nil {
				continue
			}
			err := c.deleteIntermediate(ctx, j.Id)
			expired[j.Id] = err == nil
			if err != nil {
				c.log.Debug("intermediate checkpoints were not deleted", "job", j.Id, "error", err)
			}
		}
	}
}

// deleteIntermediate deletes a job's intermediate checkpoints, but only while its latest one is intact.
// The leader does so for all nodes, unless the job is archived.
func (c *Coordinator) deleteIntermediate(ctx context.Context, job string) error {
	var names []string
	var archived *membership.JobRecord
	directory := ""
	latest := ""
	err := c.withJob(job, func(s *membership.State, j *membership.Job) {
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
	loop := c.leading.Load()
	if archived == nil && loop == nil {
		return c.notLeader()
	}
	for _, f := range c.checkpointFiles(job, latest) {
		if err := c.mirror.ensureLocal(ctx, job, directory, f); err != nil {
			return err
		}
	}
	if archived != nil {
		return c.deleteArchivedCheckpoints(archived, names)
	}
	for _, name := range names {
		if err := loop.discardCheckpoint(ctx, job, name); err != nil {
			return err
		}
	}
	c.log.Info("deleted intermediate checkpoints", "job", job, "checkpoints", names)
	return nil
}

// deleteArchivedCheckpoints deletes checkpoints from this node's disk, and then from its record of their job.
func (c *Coordinator) deleteArchivedCheckpoints(r *membership.JobRecord, names []string) error {
	j := r.Job
	for _, name := range names {
		if err := c.files.RemoveCheckpoint(j.Directory, name); err != nil {
			return err
		}
	}
	j.Checkpoints = slices.DeleteFunc(j.Checkpoints, func(s membership.StoredCheckpoint) bool { return slices.Contains(names, s.Name) })
	j.Files = slices.DeleteFunc(j.Files, func(f membership.FileState) bool { return slices.Contains(names, files.CheckpointOf(f.Path)) })
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return c.files.Put(j.Directory, jobRecordPath(j.ID), text)
}
