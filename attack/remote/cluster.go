// Package remote runs an attack as a job of a cluster. The coordinators decide which worker computes which batch. This package must never
// import them or the worker, which lends it a device.
//
// Start reading at Cluster.Run for the client's side, and at Runner for the worker's.
package remote

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/attack/measure"
	"mp/internal/badinput"
	"mp/model/network"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// ErrRefused is wrapped when the coordinator or every worker rejects an attack: for another version, a network that cannot be built or a
// wrong token. A retry does not help; the text has their reasons.
var ErrRefused = badinput.New("rejected by the cluster")

// ErrNobody is wrapped when no worker is left, or none was there, and the last one did not refuse.
var ErrNobody = errors.New("no worker is left")

// Cluster runs attacks as jobs of a cluster. All fields are required.
type Cluster struct {
	Client *client.Client // of the coordinators

	Version   string            // of the program
	Networks  []network.Network // the measured one; the attacked one where it is another
	Precision string
	Threads   int // of one operation on the CPU

	Wait   time.Duration // for a coordinator to accept the job, and for a worker if the cluster has none
	Logger *slog.Logger
}

// Task is the work of an attack job. Its functions are called from Run's goroutine.
type Task struct {
	Spec  []byte // JSON that describes the job in `mp jobs`
	Parts int
	Part  func(i int) (measure.Part, error)  // may be called more than once
	Came  func(i int)                        // when a part is computed
	Take  func(i int, f measure.Found) error // in order; an error ends the job
}

// run is one attack job.
type run struct {
	*Cluster
	Task
	files    jobFiles
	uid      string                    // of the job
	sent     map[uint64]measure.Part   // without their pixels, to check the results
	found    map[uint64]*measure.Found // waiting for earlier parts
	taken    uint64
	warned   map[string]bool
	usableAt time.Time                          // when the cluster last had a worker for the job
	request  atomic.Pointer[mppb.AttendRequest] // the latest
}

// Run submits a job, uploads the parts that the leader asks for, and downloads their results. It blocks until every part is taken, the job
// fails or is cancelled, or ctx ends.
func (c *Cluster) Run(ctx context.Context, t Task) (err error) {
	reply, err := c.attend(ctx, c.Wait, &mppb.AttendRequest{Key: rand.Text(), Spec: t.Spec, Version: c.Version, Parts: uint64(t.Parts)})
	if refuses(err) {
		return fmt.Errorf("%w: %s", ErrRefused, reason(err))
	} else if err != nil {
		return fmt.Errorf("submit the attack: %w", err)
	}
	r := &run{Cluster: c, Task: t, files: jobFiles{c.Client, reply.Job.GetId()}, uid: reply.Job.GetUid(), sent: map[uint64]measure.Part{}, found: map[uint64]*measure.Found{}, warned: map[string]bool{}, usableAt: time.Now()}
	r.request.Store(&mppb.AttendRequest{Job: r.files.job, JobUid: r.uid})
	life, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for sleep(life, time.Second) == nil { // also during a long transfer; follow handles errors
			_, _ = c.attend(life, 5*time.Second, r.request.Load())
		}
	})
	err = r.follow(ctx)
	cancel()
	renewing.Wait()
	last := &mppb.AttendRequest{Job: r.files.job, JobUid: r.uid, Done: r.taken, End: mppb.Job_DONE, Reason: "all batches completed"}
	if err != nil && ctx.Err() != nil {
		err, last.End, last.Reason = ctx.Err(), mppb.Job_CANCELLED, "its client was interrupted"
	} else if err != nil {
		last.End, last.Reason = mppb.Job_FAILED, strings.ToValidUTF8(err.Error(), "?")
	}
	_, _ = c.attend(context.WithoutCancel(ctx), min(c.Wait, 5*time.Second), last) // otherwise the lease expires
	return err
}

func (c *Cluster) attend(ctx context.Context, wait time.Duration, request *mppb.AttendRequest) (reply *mppb.AttendReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err = c.Client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		reply, err = mppb.NewAttacksClient(conn).Attend(ctx, request)
		return err
	})
	return reply, err
}

// follow polls the leader with backoff. Like a training job, it waits indefinitely while there is no leader.
func (r *run) follow(ctx context.Context) error {
	const maxMisses = 20 // a file is missing after a change of leader or the job's end, which the next reply shows
	for pause, misses := time.Duration(0), 0; r.taken < uint64(r.Parts); pause = min(2*pause+time.Millisecond, 250*time.Millisecond) {
		if err := sleep(ctx, pause); err != nil {
			return err
		}
		r.request.Store(&mppb.AttendRequest{Job: r.files.job, JobUid: r.uid, Done: r.taken, Have: slices.Collect(maps.Keys(r.found))})
		reply, err := r.attend(ctx, max(r.Wait, 5*time.Second), r.request.Load())
		if refuses(err) {
			return errors.New(reason(err))
		} else if err != nil {
			if r.usableAt = time.Now(); ctx.Err() == nil {
				r.warn("no coordinator is reachable; the attack waits for one", "")
			}
			continue
		}
		if err := r.examine(reply); err != nil {
			return err
		}
		if err = r.transfer(ctx, reply); status.Code(err) == codes.NotFound && misses < maxMisses {
			misses++
		} else if err != nil {
			return err
		} else if len(reply.Wanted)+len(reply.Ready) > 0 {
			pause, misses = 0, 0
		}
	}
	return nil
}

func (r *run) warn(message, reason string) {
	if !r.warned[reason] {
		r.warned[reason] = true
		r.Logger.Warn(strings.TrimSuffix(message+": "+reason, ": "))
	}
}

// examine returns why the job cannot continue.
func (r *run) examine(reply *mppb.AttendReply) error {
	for _, why := range reply.Failures {
		r.warn("a worker left this attack; its part is reassigned", why)
	}
	switch j := reply.Job; {
	case j.GetEnded() != 0:
		return fmt.Errorf("%s is %s: %s", j.Id, strings.ToLower(j.State.String()), j.Reason)
	case reply.Usable > 0 || len(reply.Ready) > 0:
		r.usableAt = time.Now()
	case reply.Present == 0 && time.Since(r.usableAt) < r.Wait: // one may still join
	case len(reply.Failures) == 0:
		return fmt.Errorf("%w: the cluster has no workers for this job: start some with `mp worker`", ErrNobody)
	default:
		return fmt.Errorf("%w, %d of %d parts are done: %s", ErrNobody, int(r.taken)+len(r.found), r.Parts, strings.Join(reply.Failures, "; "))
	}
	return nil
}

func (r *run) transfer(ctx context.Context, reply *mppb.AttendReply) error {
	for _, n := range reply.Wanted {
		if err := r.upload(ctx, n); err != nil {
			return err
		}
	}
	for _, n := range reply.Ready {
		if err := r.download(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) upload(ctx context.Context, n uint64) error {
	if n == 0 {
		s := setup{Version: r.Version, Precision: r.Precision, Threads: r.Threads}
		for _, n := range r.Networks {
			if s.Networks = append(s.Networks, weights{Arch: n.Arch, Arrays: n.Arrays}); n.Graph != nil {
				s.Networks[len(s.Networks)-1].Graph = n.Graph.Text
			}
		}
		return r.files.put(ctx, mppb.AttackFile{}, s)
	}
	p, err := r.Part(int(n - 1))
	if err != nil {
		return err
	}
	r.sent[n] = measure.Part{Order: p.Order, Batch: measure.Batch{IDs: p.IDs}}
	return r.files.put(ctx, mppb.AttackFile{Part: n}, p)
}

func (r *run) download(ctx context.Context, n uint64) error {
	var got result
	if err := r.files.get(ctx, mppb.AttackFile{Part: n, Result: true}, &got); err != nil {
		return fmt.Errorf("download the result of part %d: %w", n, err)
	}
	if got.Invalid != "" {
		return fmt.Errorf("%w: %s", ErrRefused, got.Invalid)
	}
	if err := checkResult(got.Found, r.sent[n]); err != nil {
		return fmt.Errorf("part %d: %w", n, err)
	}
	delete(r.sent, n)
	r.found[n] = &got.Found
	r.Came(int(n - 1))
	for ; r.found[r.taken+1] != nil; r.taken++ {
		if err := r.Take(int(r.taken), *r.found[r.taken+1]); err != nil {
			return err
		}
		delete(r.found, r.taken+1)
	}
	return nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

// refuses reports whether repeating a call cannot help.
func refuses(err error) bool {
	return slices.Contains([]codes.Code{codes.Unimplemented, codes.FailedPrecondition, codes.InvalidArgument, codes.NotFound, codes.Unauthenticated, codes.PermissionDenied}, status.Code(err))
}

func reason(err error) string {
	if status.Code(err) == codes.Unimplemented {
		return "it does not support attack jobs: use the same version of mp on both sides"
	}
	return status.Convert(err).Message()
}
