package runfiles

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/rundir"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// FindDamagedResults hashes a job's inputs and its final and best checkpoints, and repairs them from
// other replicas. An earlier release or an earlier `mp train` may have lost files that training
// does not need; those are only warnings.
func (svc *Service) FindDamagedResults(ctx context.Context, j *mppb.Job, outcome membership.Outcome) (findings membership.ResultFindings, err error) {
	var promised []membership.FileState
	latest := ""
	wasUpgraded := false
	err = svc.WithJob(j.Id, func(_ *membership.State, j *membership.Job) {
		latest = newestOther(j, "")
		hasOtherVersion := j.Version != "" && j.Version != svc.cfg.Version
		wasUpgraded = len(j.FormerVersions) > 0 || hasOtherVersion
		promised = listFinalFiles(j)
	})
	if err != nil {
		return findings, err
	}

	isBestInherited := svc.cfg.ResumedEpochs > 0 && int(outcome.BestEpoch) <= svc.cfg.ResumedEpochs
	toleratesLoss := wasUpgraded || isBestInherited
	var damage []string
	for _, f := range promised {
		svc.mirror.forget(j.Directory, f.Path)
		err := svc.mirror.ensureLocal(ctx, j.Id, j.Directory, f)
		isTolerated := toleratesLoss && files.CheckpointOf(f.Path) != latest
		isDispensable := rundir.IsSplitRecord(f.Path) || rundir.IsParentRecord(f.Path) || isTolerated
		if lost, ok := errors.AsType[*lostError](err); ok && isDispensable {
			findings.Warnings = append(findings.Warnings, lost.Error())
		} else if ok {
			damage = append(damage, lost.Error())
		} else if err != nil {
			return findings, err
		}
	}
	if len(damage) > 0 {
		return membership.ResultFindings{Damage: strings.Join(damage, "; ")}, nil
	}

	// The state does not tell whether these are the right checkpoints, nor list those of an earlier `mp train`.
	dir := filepath.Join(svc.cfg.RunsDir, j.Directory)
	switch err := checkpoint.CheckResults(dir, int(outcome.Epochs), int(outcome.BestEpoch)); {
	case err == nil:
	case toleratesLoss && checkpoint.CheckResults(dir, int(outcome.Epochs), 0) == nil:
		findings.IsBestLost = true
		findings.Warnings = append(findings.Warnings, "its best checkpoint is lost")
	default:
		findings.Damage = err.Error()
	}
	return findings, nil
}

// CheckFile returns an error if a recorded file of a run directory is damaged on this node.
func (svc *Service) CheckFile(directory, p string) error {
	job := ""
	svc.node.ReadState(func(s *membership.State) { job = ownerOf(s, directory).Job })
	f, err := svc.findFile(job, p)
	if err != nil || f.record.Path == "" || svc.cfg.Embedded { // `mp train` rewrites its files when it resumes
		return nil
	}
	return svc.mirror.verifyLocal(directory, f.record)
}
