package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/status"

	"mp/coordinator/membership"
	"mp/coordinator/runfiles"
	"mp/internal/ctxtime"
	"mp/internal/diskfull"
	"mp/protocol/mppb"
)

// yieldAfterDiskError transfers the leadership after the disk failed to store a run file, because only the
// leader receives uploads. It reports whether it did. It tries rarely, in case all disks fail.
func (loop *leaderLoop) yieldAfterDiskError(err error) bool {
	c := loop.c
	due := c.nextYield.Load()
	mayYield := len(c.otherPeers()) > 0 && int64(c.elapsed()) >= due
	if !mayYield || !c.nextYield.CompareAndSwap(due, int64(c.elapsed()+c.timeouts.StuckAfter)) {
		return false
	}
	c.log.Warn("cannot store run files; transferring leadership", "error", status.Convert(err).Message())
	if c.transferLeadership(loop.raft) != nil {
		c.nextYield.Store(int64(c.elapsed() + 2*c.timeouts.FailAfter))
		return false
	}
	return true
}

// ReportWriteError makes a leader step down if its disk failed to write a run's file. For a log it must do so while the
// workers still have the events, which they then send to the next leader. Other errors and nil are ignored.
func (c *Coordinator) ReportWriteError(err error) {
	if !runfiles.IsDiskFailure(err) && errors.As(err, new(syscall.Errno)) {
		err = c.Files.FileError("a run's file", err)
	}
	if loop := c.leading.Load(); loop != nil && runfiles.IsDiskFailure(err) {
		loop.yieldAfterDiskError(err)
	}
}

// reportLogOutage adds a warning to the cluster's events if this node's raft log has been unwritable.
func (loop *leaderLoop) reportLogOutage(ctx context.Context) {
	if o := loop.c.logs.takeOutage(); o != (outage{}) {
		loop.propose(ctx, membership.Command{Note: &membership.Note{
			Topic: membership.TopicLeader, Warning: true, OutageSeconds: o.length.Seconds(),
			Text:   fmt.Sprintf("coordinator %s could not write its raft log for %s: %s", loop.c.cfg.ID, o.length, o.cause),
			Advice: "free up space in " + loop.c.cfg.DataDir + " on its host",
		}})
	}
}

// reportFullDisks warns in the events of the cluster and of each running job while one of this node's disks is full, until
// ctx is done. A failed upload frees its space, so a disk also counts as full while it has no room for that file.
func (loop *leaderLoop) reportFullDisks(ctx context.Context) {
	const minFree = 256 << 10
	cfg := loop.c.cfg
	warned := map[string]bool{} // by job
	for ctxtime.Sleep(ctx, time.Second) == nil {
		dir := cfg.RunsDir
		if hasRoom(dir, minFree+loop.neededBytes.Load()) {
			loop.neededBytes.Store(0)
			dir = cfg.DataDir
			if hasRoom(dir, minFree) {
				loop.fullDisk.Store(nil)
				clear(warned)
				continue
			}
		}

		text := fmt.Sprintf("the disk of coordinator %s that contains %s is full", cfg.ID, dir)
		loop.fullDisk.Store(&text)
		jobs := []string{""}
		loop.c.fsm.read(func(s *membership.State) {
			for _, j := range s.Jobs {
				if j.State == membership.JobRunning {
					jobs = append(jobs, j.ID)
				}
			}
		})
		for _, job := range jobs {
			if !warned[job] {
				warned[job] = true
				loop.propose(ctx, membership.Command{Note: &membership.Note{
					Topic: membership.TopicLeader, Job: job, Warning: true, Text: text,
					Advice: "free up space on its host, for example with `mp jobs remove`",
				}})
			}
		}
	}
}

// hasRoom reports whether the disk of dir has that many free bytes, or an unknown number.
func hasRoom(dir string, bytes uint64) bool {
	var disk unix.Statfs_t
	return unix.Statfs(dir, &disk) != nil || disk.Blocks == 0 || disk.Bavail*uint64(disk.Bsize) >= bytes
}

// describeJob is fromJob, with a full disk as the reason of a running job.
func (c *Coordinator) describeJob(s *membership.State, j *membership.Job) *mppb.Job {
	job := fromJob(s, j)
	if loop := c.leading.Load(); loop != nil && j.State == membership.JobRunning {
		job.Reason = *cmp.Or(loop.fullDisk.Load(), &job.Reason)
	}
	return job
}

// logReserve allocates disk blocks beyond the end of the raft log. No other file can take them, so jobs can be listed
// and removed while the disk is full. Only raft's writer may use it.
type logReserve struct {
	path    string
	covered int64 // the size of the log for which the reserve was allocated
}

// extend restores the reserve after the log has grown. r may be nil.
func (r *logReserve) extend() {
	const reserveBytes = 16 << 20
	if r == nil {
		return
	}
	info, err := os.Stat(r.path)
	if err != nil || info.Size() == r.covered {
		return
	}
	f, err := os.OpenFile(r.path, os.O_WRONLY, 0)
	if err != nil {
		return
	}
	defer f.Close()
	// Some file systems cannot allocate. On a full one, the next entry tries again.
	if err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, info.Size()+reserveBytes); !diskfull.Is(err) {
		r.covered = info.Size()
	}
}
