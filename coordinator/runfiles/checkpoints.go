package runfiles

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
func (svc *Service) recordCheckpoint(ctx context.Context, termEnded <-chan struct{}, job, directory string, pointer *files.Upload) error {
	text := make([]byte, files.MaxPointerBytes)
	n, err := pointer.Part.File.ReadAt(text, 0)
	if err != nil && err != io.EOF {
		return svc.FileError(pointer.Descriptor.Path, err)
	}
	name := strings.TrimSuffix(string(text[:n]), "\n")
	if err := files.CheckElement(name); err != nil {
		return svc.FileError(pointer.Descriptor.Path, err)
	}

	if err := svc.fetchCheckpointFiles(ctx, job, directory, name); err != nil {
		return err
	}
	update, err := svc.checkUploadedCheckpoint(job, directory, name)
	if err != nil {
		f, _ := svc.findFile(job, files.ManifestOf(name))
		if f.sealed && svc.pointerTarget(job, pointerFile(files.LatestPointer, name)) == "" {
			_ = svc.discardCheckpoint(ctx, job, name) // so that it can be uploaded again; or else the next attempt does it
		}
		return err
	}

	saved := &membership.Checkpoint{Job: job, Name: name, Update: update, Best: pointer.Descriptor.Path == files.BestPointer}
	svc.node.ReadState(func(s *membership.State) {
		if j := s.Job(job); j != nil {
			for _, stored := range j.Checkpoints { // both pointers may refer to the same checkpoint
				if stored.Name == name && stored.Best {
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
		if err := svc.awaitReplicas(ctx, termEnded, job, p); err != nil {
			return err
		}
	}
	return svc.commit(ctx, membership.Command{Checkpoint: saved})
}

// checkUploadedCheckpoint returns the number of updates of a checkpoint that is complete, matches its manifest and belongs to the job.
func (svc *Service) checkUploadedCheckpoint(job, directory, name string) (update uint64, err error) {
	if !svc.files.HasCheckpoint(directory, name) {
		return 0, status.Errorf(codes.FailedPrecondition,
			"checkpoint %s is incomplete on this coordinator; upload its manifest.json after its other files and before the pointer", name)
	}
	manifest, err := svc.readCheckpointManifest(directory, name)
	hasChecksum := manifest.Checksum != "" || manifest.Digest != ""
	if err == nil && hasChecksum { // the worker's disk may have damaged it
		err = checkpoint.CheckManifest(filepath.Join(svc.cfg.RunsDir, directory, rundir.CheckpointsFolder, name))
	}
	if err != nil {
		return 0, status.Errorf(codes.InvalidArgument, "read the manifest of %s: %v", name, err)
	}
	for file, listed := range manifest.Files {
		if f, _ := svc.findFile(job, path.Join(rundir.CheckpointsFolder, name, file)); f.record.SHA256 != listed.SHA256 {
			return 0, status.Errorf(codes.DataLoss, "%s of checkpoint %s was lost or replaced during the upload; upload the checkpoint again", file, name)
		}
	}

	var uid string
	var spec []byte
	err = svc.WithJob(job, func(_ *membership.State, j *membership.Job) {
		uid = j.UID()
		spec = j.Spec
	})
	otherJob := err == nil && manifest.JobUID != "" && manifest.JobUID != uid
	if otherJob && !svc.cfg.Embedded { // the jobs of one mp train share checkpoints
		return 0, status.Errorf(codes.FailedPrecondition, "checkpoint %s was written by the job with the unique ID %s, not by %s (%s)",
			name, manifest.JobUID, job, uid)
	}
	if err == nil && !otherJob && membership.MissedShardChange(spec, manifest.Meta.Job, *manifest.Meta.Step) {
		return 0, status.Errorf(codes.FailedPrecondition, "checkpoint %s is from a worker that was cut off while %s was resharded", name, job)
	}
	return *manifest.Meta.Step, nil
}

// fetchCheckpointFiles fetches a checkpoint's missing files from peers. They may have been uploaded
// to a previous leader. If one is lost, it discards the checkpoint, so that it can be uploaded again.
func (svc *Service) fetchCheckpointFiles(ctx context.Context, job, directory, name string) error {
	for _, f := range svc.checkpointFiles(job, name) {
		err := svc.mirror.ensureLocal(ctx, job, directory, f)
		if lost, ok := errors.AsType[*lostError](err); ok {
			svc.discardLostCheckpoint(ctx, lost)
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

func (svc *Service) readCheckpointManifest(directory, name string) (m checkpointManifest, err error) {
	f, size, err := svc.files.Open(directory, files.ManifestOf(name))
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
