package coordinator

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/internal/transfer"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Of a job that ended long ago the raft state keeps one line. Every node writes the rest to the job's run directory when it applies the
// entry that archives it, or else copies that record from another node.

// recordPath is the file of an archived job, in a run directory that several jobs may share.
func recordPath(job string) string { return job + ".json" }

// archive stores a record. While the raft log is replayed, a missing directory is that of a job that was removed later.
func (c *Coordinator) archive(r membership.JobRecord, replay bool) {
	c.mirror.forgetRun(r.Job.Directory)
	if _, err := os.Stat(filepath.Join(c.cfg.RunsDir, r.Job.Directory)); replay && (err != nil || c.hasAtLeast(r.Job.Directory, membership.FileState{Path: recordPath(r.Job.ID)})) {
		return
	}
	text, err := json.Marshal(r)
	if err == nil {
		err = c.files.Put(r.Job.Directory, recordPath(r.Job.ID), text)
	}
	if err != nil {
		c.log.Error("cannot store the record of an old job; it is copied from another coordinator, if there is one", "job", r.Job.ID, "error", err)
	}
}

// lookUp calls look with a job, archived or not, and a state that has its events. Neither may be kept.
func (c *Coordinator) lookUp(id string, look func(*membership.State, *membership.Job)) error {
	var j, archived *membership.Job
	c.fsm.read(func(s *membership.State) {
		if j, archived = s.Job(id), s.ArchivedJob(id); j != nil {
			look(s, j)
		}
	})
	switch {
	case j != nil:
		return nil
	case archived == nil:
		return status.Errorf(codes.NotFound, "unknown job %q; list jobs with `mp jobs`", id)
	}
	r, err := c.readRecord(archived)
	if err != nil {
		c.fsm.applying.Lock() // it may be on its way to the disk
		r, err = c.readRecord(archived)
		c.fsm.applying.Unlock()
	}
	for _, p := range c.others() {
		if err != nil && c.fetchRecord(p, archived) == nil {
			r, err = c.readRecord(archived)
		}
	}
	if err != nil {
		return status.Errorf(codes.FailedPrecondition, "%s is %s, but no running coordinator has %s/%s in its --runs (%v); restore the run directory, or use `mp jobs remove`",
			id, archived.State, archived.Directory, recordPath(id), err)
	}
	look(&membership.State{Events: r.Events}, r.Job)
	return nil
}

func (c *Coordinator) readRecord(j *membership.Job) (r membership.JobRecord, err error) {
	f, _, err := c.files.Open(j.Directory, recordPath(j.ID))
	if err != nil {
		return r, err
	}
	defer f.Close()
	if err = json.NewDecoder(io.LimitReader(f, maxStateBytes)).Decode(&r); err == nil && (r.Job == nil || r.Job.ID != j.ID || r.Job.Directory != j.Directory || r.Job.Plan.Batch == 0) {
		err = errors.New("it is damaged, or the record of another job")
	}
	return r, err
}

func (c *Coordinator) fetchRecord(from Peer, j *membership.Job) error {
	conn, err := c.peerConn(from)
	if err != nil {
		return err
	}
	ctx, cancel := transfer.WithIdleTimeout(c.asNode(context.Background()), c.cfg.FailAfter)
	defer cancel()
	var text bytes.Buffer
	err = client.Fetch(ctx, mppb.NewClusterClient(conn), &mppb.FileName{Job: j.ID, Path: recordPath(j.ID)}, client.Receiver{
		Begin: func(*mppb.FileState) error { return nil },
		Write: func(data []byte) error { text.Write(data); return nil },
	})
	if err != nil {
		return err
	}
	return c.files.Put(j.Directory, recordPath(j.ID), text.Bytes())
}

// Archive lists the archived jobs in order, with only their ID, state, directory and end.
func (c *Coordinator) Archive() (jobs []*mppb.Job) {
	c.fsm.read(func(s *membership.State) {
		for _, a := range s.Archive {
			jobs = append(jobs, fromJob(s, a.Job()))
		}
	})
	return jobs
}

// archivePage returns some of the archived jobs with numbers below page, the newest, in order. It stays within the size of a message.
func (c *Coordinator) archivePage(page uint64) *mppb.JobsReply {
	var before []membership.Archived
	c.fsm.read(func(s *membership.State) {
		end, _ := s.ArchiveIndex(page)
		before = slices.Clone(s.Archive[:end])
	})
	reply, size := &mppb.JobsReply{}, 0
	for _, a := range slices.Backward(before) {
		if size > mppb.MaxMessageBytes/4 {
			reply.NextPage = a.Number + 1
			break
		}
		j := a.Job()
		if r, err := c.readRecord(j); err == nil {
			j = r.Job
		}
		reply.Jobs, size = append(reply.Jobs, fromJob(membership.New(), j)), size+len(j.Spec)+2<<10
	}
	slices.Reverse(reply.Jobs)
	return reply
}

// mirrorArchive copies the runs of archived jobs that this node lacks, because it was down or lost its disk, until ctx ends. Unlike the
// mirror it does not hash the files that it finds: there may be terabytes.
func (c *Coordinator) mirrorArchive(ctx context.Context) {
	due := map[uint64]time.Duration{} // of the next check, by the job's number
	for {
		select {
		case <-time.After(c.cfg.FailAfter):
		case <-ctx.Done():
			return
		}
		var unchecked []membership.Archived
		c.fsm.read(func(s *membership.State) {
			for _, a := range s.Archive {
				if due[a.Number] <= c.elapsed() {
					unchecked = append(unchecked, a)
				}
			}
		})
		for _, a := range unchecked {
			if ctx.Err() != nil || len(c.others()) == 0 {
				break
			}
			if due[a.Number] = math.MaxInt64; c.mirrorRun(ctx, a.Job()) != nil {
				due[a.Number] = c.elapsed() + c.times.Window
			}
		}
	}
}

func (c *Coordinator) mirrorRun(ctx context.Context, j *membership.Job) error {
	var all []membership.FileState
	err := c.lookUp(j.ID, func(_ *membership.State, j *membership.Job) { all = j.Files })
	slices.SortStableFunc(all, func(a, b membership.FileState) int { return CompareArrival(a.Path, b.Path) })
	for _, f := range all {
		if replicated(j, f) && !c.hasAtLeast(j.Directory, f) {
			err = errors.Join(err, c.mirror.ensure(ctx, j.ID, j.Directory, f))
		}
	}
	return err
}

// hasAtLeast reports whether a file is here with at least this size. It checks no SHA-256; the receiver of a file does.
func (c *Coordinator) hasAtLeast(directory string, f membership.FileState) bool {
	file, size, err := c.files.Open(directory, f.Path)
	return err == nil && file.Close() == nil && uint64(size) >= f.Size
}
