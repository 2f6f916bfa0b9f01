package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"path/filepath"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/run/checkpoint"
)

// This file records a checkpoint when a worker uploads a pointer to it.

func isPointer(p string) bool { return p == files.LatestPointer || p == files.BestPointer }

// recordCheckpoint adds the checkpoint that an uploaded pointer names to the replicated state, once
// a majority has its files, so that the job can resume from it. It must be called before the
// pointer replaces the previous one on disk.
func (c *controlService) recordCheckpoint(ctx context.Context, loop *leaderLoop, job, directory string, pointer *files.Upload) error {
	text := make([]byte, files.MaxPointerBytes)
	n, err := pointer.Part.File.ReadAt(text, 0)
	if err != nil && err != io.EOF {
		return c.fileError(pointer.Descriptor.Path, err)
	}
	name := strings.TrimSuffix(string(text[:n]), "\n")
	if err := files.CheckElement(name); err != nil {
		return c.fileError(pointer.Descriptor.Path, err)
	}

	if err := c.fetchCheckpointFiles(ctx, job, directory, name); err != nil {
		return err
	}
	update, err := c.checkUploadedCheckpoint(job, directory, name)
	if err != nil {
		f, _ := c.findFile(job, files.ManifestOf(name))
		if f.sealed && c.pointerTarget(job, pointerFile(files.LatestPointer, name)) == "" {
			_ = loop.discardCheckpoint(ctx, job, name) // so that it can be uploaded again; or else the next attempt does it
		}
		return err
	}

	saved := &membership.Checkpoint{Job: job, Name: name, Update: update, Best: pointer.Descriptor.Path == files.BestPointer}
	c.fsm.read(func(s *membership.State) {
		if j := s.Job(job); j != nil {
			for _, c := range j.Checkpoints { // both pointers may refer to the same checkpoint
				if c.Name == name && c.Best {
					saved.Best = true
				}
			}
			for _, f := range j.Files {
				if files.CheckpointOf(f.Path) == name {
					saved.Files = append(saved.Files, f.Path)
				}
			}
		}
	})
	for _, p := range saved.Files { // an upload that was resumed did not wait for the replicas
		if err := c.awaitReplicas(ctx, loop, job, p); err != nil {
			return err
		}
	}
	result, err := loop.propose(ctx, membership.Command{Checkpoint: saved})
	return c.grpcError(result, err)
}

// checkUploadedCheckpoint returns the number of updates of a checkpoint that is complete, matches its manifest and belongs to the job.
func (c *Coordinator) checkUploadedCheckpoint(job, directory, name string) (update uint64, err error) {
	if !c.files.HasCheckpoint(directory, name) {
		return 0, status.Errorf(codes.FailedPrecondition,
			"checkpoint %s is incomplete on this coordinator; upload its manifest.json after its other files and before the pointer", name)
	}
	manifest, err := c.readCheckpointManifest(directory, name)
	hasChecksum := manifest.Checksum != "" || manifest.Digest != ""
	if err == nil && hasChecksum { // the worker's disk may have damaged it
		err = checkpoint.CheckManifest(filepath.Join(c.cfg.RunsDir, directory, rundir.CheckpointsFolder, name))
	}
	if err != nil {
		return 0, status.Errorf(codes.InvalidArgument, "read the manifest of %s: %v", name, err)
	}
	for file, listed := range manifest.Files {
		if f, _ := c.findFile(job, path.Join(rundir.CheckpointsFolder, name, file)); f.record.SHA256 != listed.SHA256 {
			return 0, status.Errorf(codes.DataLoss, "%s of checkpoint %s was lost or replaced during the upload; upload the checkpoint again", file, name)
		}
	}

	j, err := c.Job(job)
	otherJob := err == nil && manifest.JobUID != "" && manifest.JobUID != j.Uid
	if otherJob && !c.cfg.Embedded { // the jobs of one mp train share checkpoints
		return 0, status.Errorf(codes.FailedPrecondition, "checkpoint %s was written by the job with the unique ID %s, not by %s (%s)",
			name, manifest.JobUID, job, j.Uid)
	}
	if err == nil && !otherJob && membership.MissedShardChange(j.Spec, manifest.Meta.Job, *manifest.Meta.Step) {
		return 0, status.Errorf(codes.FailedPrecondition, "checkpoint %s is from a worker that was cut off while %s was resharded", name, job)
	}
	return *manifest.Meta.Step, nil
}

// fetchCheckpointFiles fetches a checkpoint's missing files from peers. They may have been uploaded
// to a previous leader. If one is lost, it discards the checkpoint, so that it can be uploaded again.
func (c *Coordinator) fetchCheckpointFiles(ctx context.Context, job, directory, name string) error {
	for _, f := range c.checkpointFiles(job, name) {
		err := c.mirror.ensureLocal(ctx, job, directory, f)
		if lost, ok := errors.AsType[*lostError](err); ok {
			c.discardLostCheckpoint(ctx, lost)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkpointManifest holds the fields of a checkpoint's manifest.json that coordinators read.
type checkpointManifest struct {
	Meta struct {
		Step *uint64         `json:"step"`
		Job  json.RawMessage `json:"job"`
	} `json:"meta"`
	JobUID   string `json:"job_uid"`
	Digest   string `json:"digest"`
	Checksum string `json:"check"`
	Files    map[string]struct {
		SHA256 string `json:"sha256"`
	} `json:"files"`
}

func (c *Coordinator) readCheckpointManifest(directory, name string) (m checkpointManifest, err error) {
	f, size, err := c.files.Open(directory, files.ManifestOf(name))
	if err != nil {
		return m, err
	}
	defer f.Close()
	if size > 16<<20 {
		return m, fmt.Errorf("it is too large (%d bytes)", size)
	}
	if err := json.NewDecoder(f).Decode(&m); err != nil {
		return m, err
	}
	if m.Meta.Step == nil {
		return m, errors.New("it has no update count (meta.step)")
	}
	return m, nil
}
