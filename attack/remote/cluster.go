// Package remote runs an attack as a cluster job. The job consists of parts, each one attack on one
// batch, which the leader assigns to workers. This package must not import the coordinator or the
// worker.
//
// Start reading at Cluster.Run for the client side, and at Runner for the worker side.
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
	"mp/internal/ctxtime"
	"mp/model/network"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// ErrRefused is wrapped when the coordinator or a worker rejects an attack, for example because of
// a version mismatch, a network that cannot be built or a wrong token. A retry does not help.
var ErrRefused = badinput.New("rejected by the cluster")

// ErrNoWorkers is wrapped when the cluster has no usable worker for the job and none has rejected
// it.
var ErrNoWorkers = errors.New("no worker is left")

// Cluster runs attacks as jobs of a cluster. All fields but Teacher and SkipGPUCheck are required.
type Cluster struct {
	Client *client.Client // connects to the coordinators

	Networks  []network.Network // the evaluated network, then an optional surrogate
	Teacher   *network.Network
	Precision string
	Threads   int // intra-op threads on the CPU

	SkipGPUCheck bool // see measure.Networks.CheckGPU

	Wait   time.Duration // timeout for a coordinator to accept the job, and for a worker to join an empty cluster
	Logger *slog.Logger
}

// Task is the work of an attack job. Its functions are called from Run's goroutine.
type Task struct {
	Spec       []byte // JSON that describes the job in `mp jobs`
	Parts      int
	Part       func(i int) (measure.Part, error)   // may be called more than once
	OnReceived func(i int)                         // called when the result of a part arrives, in any order
	OnResult   func(i int, f measure.Result) error // called with the results in order; an error fails the job
}

// submission is the client's state of one attack job. sent and pending are indexed by file
// number, which is the part's index plus 1.
type submission struct {
	*Cluster
	Task
	files   jobFiles
	uid     string                     // of the job
	sent    map[uint64]measure.Part    // uploaded parts without their pixels, to validate the results
	pending map[uint64]*measure.Result // results that wait for earlier parts
	// number of results passed to Task.OnResult
	delivered uint64
	warned    map[string]bool
	usableAt  time.Time                          // when the cluster last had a worker for the job
	request   atomic.Pointer[mppb.AttendRequest] // the latest request; repeating it renews the lease that keeps the job alive
}

// Run submits a job, uploads the parts that the leader requests, and downloads their results. It
// blocks until all results are delivered, the job fails or is cancelled, or ctx is cancelled.
func (c *Cluster) Run(ctx context.Context, t Task) (err error) {
	reply, err := c.attend(ctx, c.Wait, &mppb.AttendRequest{Key: rand.Text(), Spec: t.Spec, Parts: uint64(t.Parts)})
	if isPermanent(err) {
		return fmt.Errorf("%w: %s", ErrRefused, status.Convert(err).Message())
	} else if err != nil {
		return fmt.Errorf("submit the attack: %w", err)
	}

	r := &submission{
		Cluster: c, Task: t, files: jobFiles{c.Client, reply.Job.GetId()}, uid: reply.Job.GetUid(),
		sent: map[uint64]measure.Part{}, pending: map[uint64]*measure.Result{}, warned: map[string]bool{}, usableAt: time.Now(),
	}
	r.request.Store(&mppb.AttendRequest{Job: r.files.job, JobUid: r.uid})

	leaseCtx, cancel := context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for ctxtime.Sleep(leaseCtx, time.Second) == nil { // renews the lease even during a long transfer; poll handles errors
			_, _ = c.attend(leaseCtx, 5*time.Second, r.request.Load())
		}
	})
	err = r.poll(ctx)
	cancel()
	renewing.Wait()

	last := &mppb.AttendRequest{Job: r.files.job, JobUid: r.uid, Done: r.delivered, End: mppb.Job_DONE, Reason: "all batches completed"}
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
		last.End = mppb.Job_CANCELLED
		last.Reason = "its client was interrupted"
	} else if err != nil {
		last.End = mppb.Job_FAILED
		last.Reason = strings.ToValidUTF8(err.Error(), "?")
	}
	_, _ = c.attend(context.WithoutCancel(ctx), min(c.Wait, 5*time.Second), last) // otherwise the lease expires
	return err
}

// attend calls the leader's Attend method, which submits, polls or finishes a job and renews its
// lease.
func (c *Cluster) attend(ctx context.Context, wait time.Duration, request *mppb.AttendRequest) (reply *mppb.AttendReply, err error) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err = c.Client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		reply, err = mppb.NewAttacksClient(conn).Attend(ctx, request)
		return err
	})
	return reply, err
}

// poll polls the leader with backoff and transfers files until all results are delivered. Like a
// training job, it waits indefinitely while there is no leader.
func (r *submission) poll(ctx context.Context) error {
	const maxMisses = 20 // files go missing when the leader changes or the job ends, which the next reply reveals
	const maxPause = 250 * time.Millisecond
	misses := 0
	for pause := time.Duration(0); r.delivered < uint64(r.Parts); pause = min(2*pause+time.Millisecond, maxPause) {
		if err := ctxtime.Sleep(ctx, pause); err != nil {
			return err
		}
		r.request.Store(&mppb.AttendRequest{Job: r.files.job, JobUid: r.uid, Done: r.delivered, Have: slices.Collect(maps.Keys(r.pending))})
		reply, err := r.attend(ctx, max(r.Wait, 5*time.Second), r.request.Load())
		if isPermanent(err) {
			return errors.New(status.Convert(err).Message())
		} else if err != nil {
			r.usableAt = time.Now()
			if ctx.Err() == nil {
				r.warnOnce("no coordinator is reachable; the attack waits for one", "")
			}
			continue
		}

		if err := r.checkJob(reply); err != nil {
			return err
		}
		if err = r.transfer(ctx, reply); status.Code(err) == codes.NotFound && misses < maxMisses {
			misses++
		} else if err != nil {
			return err
		} else if len(reply.Wanted)+len(reply.Ready) > 0 {
			pause = 0
			misses = 0
		}
	}
	return nil
}

// warnOnce logs a warning the first time that its reason occurs.
func (r *submission) warnOnce(message, reason string) {
	if !r.warned[reason] {
		r.warned[reason] = true
		r.Logger.Warn(strings.TrimSuffix(message+": "+reason, ": "))
	}
}

// checkJob returns an error if the reply shows that the job cannot continue. It also logs the
// failures of workers, and updates usableAt.
func (r *submission) checkJob(reply *mppb.AttendReply) error {
	for _, why := range reply.Failures {
		r.warnOnce("a worker left this attack; its part is reassigned", why)
	}
	if j := reply.Job; j.GetEnded() != 0 {
		return fmt.Errorf("%s is %s: %s", j.Id, strings.ToLower(j.State.String()), j.Reason)
	}
	if reply.Usable > 0 || len(reply.Ready) > 0 {
		r.usableAt = time.Now()
		return nil
	}
	if reply.Present == 0 && time.Since(r.usableAt) < r.Wait {
		return nil // a worker may still join
	}
	if len(reply.Failures) == 0 {
		return fmt.Errorf("%w: the cluster has no workers for this job: start some with `mp worker`", ErrNoWorkers)
	}
	done := int(r.delivered) + len(r.pending)
	return fmt.Errorf("%w, %d of %d parts are done: %s", ErrNoWorkers, done, r.Parts, strings.Join(reply.Failures, "; "))
}

// transfer uploads the requested files and downloads the available results.
func (r *submission) transfer(ctx context.Context, reply *mppb.AttendReply) error {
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

// upload uploads file n: the setup for 0, and otherwise part n-1.
func (r *submission) upload(ctx context.Context, n uint64) error {
	if n == 0 {
		s := setup{Precision: r.Precision, Threads: r.Threads, SkipGPUCheck: r.SkipGPUCheck}
		for _, n := range r.Networks {
			s.Networks = append(s.Networks, weightsOf(n))
		}
		if r.Teacher != nil {
			s.Teacher = new(weightsOf(*r.Teacher))
		}
		return r.files.put(ctx, mppb.AttackFile{}, s)
	}
	p, err := r.Part(int(n - 1))
	if err != nil {
		return err
	}
	r.sent[n] = measure.Part{Config: p.Config, Batch: measure.Batch{IDs: p.IDs}}
	return r.files.put(ctx, mppb.AttackFile{Part: n}, p)
}

// download fetches the result of file n and delivers all results that are now in order.
func (r *submission) download(ctx context.Context, n uint64) error {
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
	r.pending[n] = &got.Found
	r.OnReceived(int(n - 1))
	for ; r.pending[r.delivered+1] != nil; r.delivered++ {
		if err := r.OnResult(int(r.delivered), *r.pending[r.delivered+1]); err != nil {
			return err
		}
		delete(r.pending, r.delivered+1)
	}
	return nil
}

// isPermanent reports whether retrying the failed call cannot help.
func isPermanent(err error) bool {
	switch status.Code(err) {
	case codes.Unimplemented, codes.FailedPrecondition, codes.InvalidArgument, codes.NotFound, codes.Unauthenticated, codes.PermissionDenied:
		return true
	}
	return false
}
