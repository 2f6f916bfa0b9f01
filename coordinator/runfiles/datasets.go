package runfiles

import (
	"slices"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/files"
	"mp/coordinator/membership"
	"mp/internal/transfer"
)

// Clients upload a job's packs as inputs, the files that are submitted with it. A node stores each pack once for all
// jobs, in its file store; this package also calls such a pack a dataset.

// packCache evicts the packs on this node's disk.
type packCache struct {
	svc *Service
	mu  sync.Mutex // held from reading which packs are in use until the unused ones are deleted
}

// makeRoom deletes unused packs from this node's disk until there is room for the packs among
// inputs and those of all unfinished jobs. It returns an error if they cannot fit.
func (c *packCache) makeRoom(inputs ...membership.FileState) error {
	if !slices.ContainsFunc(inputs, func(f membership.FileState) bool { return files.IsDataset(f.Path) }) {
		return nil
	}
	svc := c.svc
	if svc.node.Status().IsBehind { // a stale state lists the wrong packs as in use
		return status.Errorf(codes.Unavailable, "coordinator %s is still applying the log", svc.cfg.ID)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	sizes := map[string]int64{}
	neededBytes := int64(0)
	addPacks := func(inputs []membership.FileState) {
		for _, f := range inputs {
			if files.IsDataset(f.Path) && sizes[f.Path] == 0 {
				sizes[f.Path] = int64(f.Size)
				neededBytes += int64(f.Size)
			}
		}
	}
	addPacks(inputs)
	svc.node.ReadState(func(s *membership.State) {
		for _, j := range s.Jobs {
			if !j.State.Ended() {
				addPacks(j.Inputs)
			}
		}
	})
	all := svc.files.Datasets()
	for i, e := range all {
		if sizes[e.Name] > 0 {
			all[i].InUse = true
			neededBytes -= e.Bytes
		}
	}

	victims, shortage := transfer.Evict(svc.cfg.RunsDir, all, neededBytes, svc.cfg.DatasetBytes)
	if shortage != "" {
		return status.Errorf(codes.FailedPrecondition,
			"the dataset does not fit on coordinator %s: %s; wait for other jobs to end, make room there, "+
				"or submit with --upload=false and give a worker the dataset with --data", svc.cfg.ID, shortage)
	}
	for _, e := range victims {
		svc.mirror.forget("", e.Name) // the mirror, which replicates files, must no longer count it as present
		if err := svc.files.RemoveDataset(e.Name); err != nil {
			return svc.FileError(e.Name, err)
		}
		svc.log.Info("evicted an unused pack", "path", e.Name, "bytes", e.Bytes)
	}
	return nil
}

// touch reports whether p is a pack that is stored locally, for any job, and marks it as
// recently used. The pack is safe from eviction if an unfinished job already lists it.
func (c *packCache) touch(p string) bool {
	if !files.IsDataset(p) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.svc.files.TouchDataset(p)
}

// isPackPossiblyCorrupt reports whether a worker failed to load the dataset of a job that uploaded this
// pack. The local copy may be corrupt, so the next submission hashes it again.
func (svc *Service) isPackPossiblyCorrupt(p string) (found bool) {
	if !files.IsDataset(p) {
		return false
	}
	svc.node.ReadState(func(s *membership.State) {
		found = slices.ContainsFunc(s.Jobs, func(j *membership.Job) bool {
			return s.DatasetFailed(j) && slices.ContainsFunc(j.Inputs, func(f membership.FileState) bool { return f.Path == p })
		})
	})
	return found
}
