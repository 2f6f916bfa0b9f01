package runfiles

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/coordinator/rpc"
	"mp/internal/rundir"
	"mp/internal/transfer"
	"mp/run/checkpoint"
)

// finalRun has the recorded files that the deliveries of an ended job cover.
type finalRun struct {
	job        string
	directory  string
	files      []membership.FileState // in upload order; none if another run has taken the directory over
	isArchived bool
}

func (svc *Service) readFinalRun(job string) (finalRun, error) {
	run := finalRun{job: job}
	err := svc.WithJob(job, func(s *membership.State, j *membership.Job) {
		run.directory = j.Directory
		run.files = listFinalFiles(j)
		run.isArchived = s.Job(job) == nil
	})
	if err == nil && errors.Is(svc.guardRun(run.directory, false), checkpoint.ErrOtherRun) {
		run.files = nil
	}
	return run, err
}

// listFinalFiles returns a job's files without packs and intermediate checkpoints, in upload order.
func listFinalFiles(j *membership.Job) []membership.FileState {
	intermediate := listIntermediate(j)
	final := slices.DeleteFunc(slices.Clone(j.Files), func(f membership.FileState) bool {
		return files.IsDataset(f.Path) || slices.Contains(intermediate, files.CheckpointOf(f.Path))
	})
	slices.SortStableFunc(final, func(a, b membership.FileState) int { return CompareUploadOrder(a.Path, b.Path) })
	return final
}

// GatherRun fetches the files of the wanted kinds that this node lacks of an ended job, as a new leader may. It skips
// those that are lost for certain.
func (svc *Service) GatherRun(ctx context.Context, job string, isWanted func(rundir.Kind) bool) error {
	defer transfer.KeepAlive(ctx)() // each source has its own timeout
	run, err := svc.readFinalRun(job)
	if err != nil {
		return err
	}
	for _, f := range run.files {
		if !isWanted(rundir.KindOf(f.Path)) {
			continue
		}
		err := svc.mirror.ensureLocal(ctx, job, run.directory, f)
		if lost, ok := errors.AsType[*lostError](err); ok && lost.isCertain() {
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// CheckReplicas returns an error while a coordinator lacks a file of an ended job.
func (svc *Service) CheckReplicas(ctx context.Context, job string) error {
	run, err := svc.readFinalRun(job)
	if err != nil || len(svc.otherPeers()) == 0 {
		return err
	}
	for _, p := range svc.node.Peers() {
		err = errors.Join(err, svc.checkReplicasOn(ctx, p, run))
	}
	return err
}

// checkReplicasOn is CheckReplicas for one node. The state does not track the replicas of an archived job, so the node
// is queried, which makes it fetch the file.
func (svc *Service) checkReplicasOn(ctx context.Context, p rpc.Peer, run finalRun) error {
	for _, f := range run.files {
		isIntact := slices.Contains(f.Nodes, p.ID)
		var err error
		if !isIntact && run.isArchived {
			limited, cancel := context.WithTimeout(ctx, 5*svc.cfg.FailAfter+hashPause(f.Size))
			isIntact, err = svc.verifyReplica(limited, p, run.job, f)
			cancel()
			transfer.ReportProgress(ctx)
		}
		if err != nil {
			return fmt.Errorf("coordinator %s may lack %s: %s", p.ID, f.Path, rpc.DialErrorText(err))
		}
		if !isIntact {
			return fmt.Errorf("coordinator %s lacks %s", p.ID, f.Path)
		}
	}
	return nil
}
