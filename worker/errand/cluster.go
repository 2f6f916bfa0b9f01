package errand

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"mp/model/network"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Cluster runs attacks as jobs of a cluster. All fields but Token and Stuck are required.
type Cluster struct {
	Client *client.Client                                  // of the coordinators
	Dial   func(context.Context, string) (net.Conn, error) // connects to a worker, with TLS where the cluster has it
	Token  string

	Version   string            // of the program
	Networks  []network.Network // the measured one; the attacked one where it is another
	Precision string
	Threads   int // of one operation on the CPU

	Wait   time.Duration // for a coordinator, and for a worker if the cluster has none
	Stuck  time.Duration // how long a worker may make no progress; 0: ten times the cluster's --fail-after, and at least a minute
	Logger *slog.Logger
}

// Task is the work of an attack job. Its functions are called from Run's goroutine.
type Task struct {
	Spec  []byte // JSON that describes the job in `mp jobs`
	Parts int
	Part  func(i int) (Part, error)  // may be called more than once
	Came  func(i int)                // when a part is computed
	Take  func(i int, f Found) error // in order; an error ends the job
}

// maxFailures applies to the connection to one worker, and to the workers on one part.
const maxFailures = 3

// run is one attack job.
type run struct {
	*Cluster
	Task
	deal     deal
	links    map[uint64]*link
	failures map[uint64]int    // in a row, by worker
	reasons  map[uint64]string // of the last
	found    map[int]*Found    // waiting for earlier parts
	taken    int
	broken   uint32            // workers that reported an error
	usableAt time.Time         // when the cluster last had a worker for the job
	events   chan func() error // run by Run's goroutine
	group    sync.WaitGroup

	mu      sync.Mutex
	request *mppb.AttendRequest
}

// Run submits a job and sends its parts to the workers that the scheduler assigns to it. A lost worker's part goes to another. Run blocks
// until every part is taken, the job fails or is cancelled, or ctx ends.
func (c *Cluster) Run(ctx context.Context, t Task) (err error) {
	r := &run{Cluster: c, Task: t, deal: make(deal, t.Parts), links: map[uint64]*link{}, failures: map[uint64]int{}, reasons: map[uint64]string{}, found: map[int]*Found{},
		events: make(chan func() error), request: &mppb.AttendRequest{Key: rand.Text(), Spec: t.Spec, Version: c.Version, Parts: uint64(t.Parts)}}
	grant, err := r.attend(ctx, c.Wait)
	if refuses(err) {
		return fmt.Errorf("%w: %s", ErrRefused, reason(err))
	} else if err != nil {
		return fmt.Errorf("submit the attack: %w", err)
	}
	r.request, r.usableAt = &mppb.AttendRequest{Job: grant.Job.GetId()}, time.Now()
	life, cancel := context.WithCancel(ctx)
	r.group.Go(func() { r.renew(life, grant) })
	for err == nil && r.taken < t.Parts {
		select {
		case event := <-r.events:
			err = event()
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	cancel()
	r.group.Wait()
	switch r.request.End, r.request.Reason = mppb.Job_DONE, "all batches completed"; {
	case err != nil && ctx.Err() != nil:
		r.request.End, r.request.Reason = mppb.Job_CANCELLED, "its client was interrupted"
	case err != nil:
		r.request.End, r.request.Reason = mppb.Job_FAILED, strings.ToValidUTF8(err.Error(), "?")
	}
	_, _ = r.attend(context.WithoutCancel(ctx), min(c.Wait, 5*time.Second)) // otherwise the lease expires
	return err
}

func (r *run) attend(ctx context.Context, wait time.Duration) (grant *mppb.AttendReply, err error) {
	r.mu.Lock()
	request := proto.CloneOf(r.request)
	r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	err = r.Client.Do(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) (err error) {
		grant, err = mppb.NewAttacksClient(conn).Attend(ctx, request)
		return err
	})
	return grant, err
}

// renew keeps the job's lease until ctx ends. While no coordinator leads, the job keeps its workers.
func (r *run) renew(ctx context.Context, grant *mppb.AttendReply) {
	for pause := 25 * time.Millisecond; ctx.Err() == nil; pause = min(2*pause, 500*time.Millisecond) {
		current := grant
		r.post(ctx, func() error { return r.follow(ctx, current) })
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
		next, err := r.attend(ctx, max(r.Wait, time.Second))
		if refuses(err) {
			r.post(ctx, func() error { return errors.New(reason(err)) })
		}
		grant = cmp.Or(next, &mppb.AttendReply{Job: grant.Job, Workers: grant.Workers, FailAfterMs: grant.FailAfterMs})
	}
}

func (r *run) post(ctx context.Context, event func() error) {
	select {
	case r.events <- event:
	case <-ctx.Done():
	}
}

// follow uses exactly the workers that the scheduler grants.
func (r *run) follow(ctx context.Context, grant *mppb.AttendReply) error {
	if j := grant.Job; j.GetEnded() != 0 {
		return fmt.Errorf("%s is %s: %s", j.Id, strings.ToLower(j.State.String()), j.Reason)
	}
	for id, l := range r.links {
		if !slices.ContainsFunc(grant.Workers, func(w *mppb.WorkerInfo) bool { return w.Worker == id }) {
			r.drop(l, false)
		}
	}
	stuck := cmp.Or(r.Stuck, max(10*time.Duration(grant.FailAfterMs)*time.Millisecond, time.Minute))
	for _, w := range grant.Workers {
		if r.links[w.Worker] != nil || r.failures[w.Worker] >= maxFailures {
			continue
		}
		ctx, stop := context.WithCancel(ctx)
		l := &link{worker: w, parts: make(chan Part, 1), part: -1, stop: stop}
		if err := r.assign(l); err != nil {
			return err
		}
		if l.part >= 0 {
			r.group.Go(func() {
				err := r.serve(ctx, l, stuck, func(f *Found) { r.post(ctx, func() error { return r.finish(l, f) }) })
				r.post(ctx, func() error { return r.lose(l, err) })
			})
		}
	}
	switch {
	case len(r.links) > 0 || grant.Usable > 0:
		r.usableAt = time.Now()
	case time.Since(r.usableAt) < r.Wait && (grant.Present == 0 || r.broken < grant.Present): // one may still join
	case len(r.reasons) == 0:
		return fmt.Errorf("%w: the cluster has no workers for this job: start some with `mp worker`", ErrNobody)
	default:
		return fmt.Errorf("%w, %d of %d parts are done: %s", ErrNobody, r.request.Done, r.Parts, strings.Join(slices.Sorted(maps.Values(r.reasons)), "; "))
	}
	return nil
}

// assign gives a worker its next part, or closes the link if there is none.
func (r *run) assign(l *link) error {
	i, ok := r.deal.next()
	if !ok {
		r.drop(l, false)
		return nil
	}
	p, err := r.Part(i)
	r.links[l.worker.Worker], l.part = l, i
	l.parts <- p
	return err
}

// drop closes a link, and returns how many workers have failed on its part.
func (r *run) drop(l *link, failed bool) int {
	l.stop()
	if delete(r.links, l.worker.Worker); l.part < 0 {
		return 0
	}
	return r.deal.release(l.part, l.worker.Worker, failed)
}

func (r *run) finish(l *link, f *Found) error {
	if r.links[l.worker.Worker] != l {
		return nil
	}
	if r.deal.finish(l.part) {
		r.found[l.part] = f
		r.Came(l.part)
		r.mu.Lock()
		r.request.Done++
		r.mu.Unlock()
	}
	for ; r.found[r.taken] != nil; r.taken++ {
		if err := r.Take(r.taken, *r.found[r.taken]); err != nil {
			return err
		}
		delete(r.found, r.taken)
	}
	l.part, r.failures[l.worker.Worker] = -1, 0
	return r.assign(l)
}

// lose handles a worker's failure. The next grant reconnects to it, unless it is unfit.
func (r *run) lose(l *link, err error) error {
	id, why := l.worker.Worker, l.worker.Name+": "+reason(err)
	switch {
	case r.links[id] != l:
		return nil
	case status.Code(err) == codes.InvalidArgument:
		return fmt.Errorf("%w: %s", ErrRefused, why)
	case r.drop(l, !refuses(err)) >= maxFailures:
		return fmt.Errorf("part %d of %d failed on %d workers, last on %s", l.part+1, r.Parts, maxFailures, why)
	}
	r.Logger.Warn("a worker left this attack; its part is reassigned", "worker", l.worker.Name, "reason", reason(err))
	if r.reasons[id], r.failures[id] = why, r.failures[id]+1; refuses(err) || status.Code(err) == codes.Aborted {
		r.broken, r.failures[id] = r.broken+1, maxFailures
	}
	if r.failures[id] == maxFailures {
		r.mu.Lock()
		r.request.Unfit = append(r.request.Unfit, id)
		r.mu.Unlock()
	}
	return nil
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
