package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"mp/internal/ctxtime"
	"mp/internal/transfer"
)

// awaitRetryTimeout is how long Await waits for attempts that fail.
const awaitRetryTimeout = 20 * time.Second

// Await blocks until the run of a job that is about to be done is delivered. The job holds its workers meanwhile, so
// Await gives up unless data is moving. The Queue then keeps retrying.
func (q *Queue) Await(ctx context.Context, job string) error {
	start := time.Now()
	var failingSince time.Time
	result := make(chan error, 1)
	defer q.cancelRequest(job, result)
	q.addRequest(job, result)
	q.Wake()

	for tick := time.Tick(pollInterval); ; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick:
			if min(time.Since(start), q.measureIdleTime()) > idleTimeout {
				return fmt.Errorf("no data transferred for %s", idleTimeout)
			}
		case err := <-result:
			failingSince = cmp.Or(failingSince, time.Now())
			if err == nil || q.cfg.IsPermanent(err) || time.Since(failingSince) > awaitRetryTimeout {
				return err
			}
			q.addRequest(job, result)
		}
	}
}

// Retry makes the next attempt of a pending delivery at once, and blocks until its outcome is recorded or ctx is done.
func (q *Queue) Retry(ctx context.Context, job string) {
	result := make(chan error, 1)
	defer q.cancelRequest(job, result)
	q.addRequest(job, result)
	q.Wake()
	select {
	case <-ctx.Done():
	case <-result:
	}
}

// Flush completes all deliveries at shutdown. It retries until timeout has passed, and returns the last errors. An
// attempt that makes progress may exceed the timeout.
func (q *Queue) Flush(ctx context.Context, timeout time.Duration) error {
	ctx, cancel := transfer.WithIdleTimeout(ctx, timeout)
	defer cancel()
	q.recordDestination(ctx)
	for start := time.Now(); ; {
		var failures error
		mayRecover := false
		for _, t := range q.listTasks() {
			if ctx.Err() != nil {
				return cmp.Or(failures, context.Cause(ctx))
			}
			if err := q.attempt(ctx, t, Attempt{IsStopping: true}); err != nil {
				failures = errors.Join(failures, err)
				mayRecover = mayRecover || !q.cfg.IsPermanent(err)
			}
		}
		hasTimeToRetry := time.Since(start)+pollInterval < timeout
		if !mayRecover || !hasTimeToRetry || ctxtime.Sleep(ctx, pollInterval) != nil {
			return failures
		}
	}
}

func (q *Queue) addRequest(job string, result chan<- error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.requests[job] = append(q.requests[job], result)
}

func (q *Queue) cancelRequest(job string, result chan<- error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.requests[job] = slices.DeleteFunc(q.requests[job], func(other chan<- error) bool { return other == result })
	if len(q.requests[job]) == 0 {
		delete(q.requests, job)
	}
}

func (q *Queue) takeRequests(job string) []chan<- error {
	q.mu.Lock()
	defer q.mu.Unlock()
	requests := q.requests[job]
	delete(q.requests, job)
	return requests
}

func (q *Queue) hasRequests() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.requests) > 0
}

func (q *Queue) noteProgress() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lastProgress = time.Now()
}

func (q *Queue) measureIdleTime() time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	return time.Since(q.lastProgress)
}
