package worker

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/worker/train"
)

// stateServer serves snapshots (copies of the training state) of one job to other workers. It is
// safe for concurrent use.
type stateServer struct {
	mppb.UnimplementedPeerServer

	mu      sync.Mutex
	job     string
	files   map[train.Position]*snapshotFile // the serialized snapshots
	changed chan struct{}                    // closed and replaced when files changes
}

// snapshotWaitTimeout limits how long a request waits for its snapshot. Both sides follow the same recovery plan, but the
// request may arrive while the snapshot is still being taken.
const snapshotWaitTimeout = 30 * time.Second

func newStateServer() *stateServer {
	return &stateServer{files: map[train.Position]*snapshotFile{}, changed: make(chan struct{})}
}

// add starts serving a snapshot, and drops those of any other job.
func (s *stateServer) add(job string, snapshot *train.Snapshot) error {
	file, err := newSnapshotFile(snapshot)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.job != job {
		clear(s.files)
	}
	s.job = job
	s.files[snapshot.Position] = file
	s.notifyLocked()
	return nil
}

// retain drops all snapshots except those of job for which keep returns true.
func (s *stateServer) retain(job string, keep func(train.Position) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for pos := range s.files {
		if s.job != job || !keep(pos) {
			delete(s.files, pos)
		}
	}
	s.job = job
	s.notifyLocked()
}

// positions returns the positions of a job's snapshots.
func (s *stateServer) positions(job string) []train.Position {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.job != job {
		return nil
	}
	var out []train.Position
	for pos := range s.files {
		out = append(out, pos)
	}
	return out
}

// notifyLocked wakes all calls of waitFor. s.mu must be held.
func (s *stateServer) notifyLocked() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// waitFor blocks until the snapshot of job at pos is available. It fails after snapshotWaitTimeout.
func (s *stateServer) waitFor(ctx context.Context, job string, pos train.Position) (*snapshotFile, error) {
	ctx, cancel := context.WithTimeout(ctx, snapshotWaitTimeout)
	defer cancel()
	for {
		s.mu.Lock()
		file := s.files[pos]
		currentJob := s.job
		changed := s.changed
		s.mu.Unlock()
		if file != nil && currentJob == job {
			return file, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, status.Errorf(codes.FailedPrecondition, "no snapshot of job %q after update %d is available; this worker runs job %q", job, pos.Step, currentJob)
		}
	}
}

// State implements the RPC. It streams the parts [r.First, r.Last) of a snapshot, which are chunks
// of mppb.PartBytes bytes. An r.Last of 0 means to the end.
func (s *stateServer) State(r *mppb.StateRequest, stream grpc.ServerStreamingServer[mppb.StatePart]) error {
	file, err := s.waitFor(stream.Context(), r.Job, train.Position{Step: int(r.Update), Epoch: int(r.Validated), Replay: int(r.Replay)})
	if err != nil {
		return err
	}
	first := int(r.First)
	end := int(r.Last)
	parts := file.numParts()
	if end == 0 {
		end = parts
	}
	if first >= end || end > parts {
		return status.Errorf(codes.OutOfRange, "parts %d to %d of %d", r.First, r.Last, parts)
	}
	digest := file.digest()
	for n := first; n < end; n++ {
		data := file.readPart(n, make([]byte, mppb.PartBytes))
		err := stream.Send(&mppb.StatePart{
			Number: uint32(n), Parts: uint32(parts), Size: uint64(file.size), Sha256: digest[:], Data: data, Crc32C: client.Checksum(data),
		})
		if err != nil {
			return fmt.Errorf("send part %d: %w", n, err)
		}
	}
	return nil
}
