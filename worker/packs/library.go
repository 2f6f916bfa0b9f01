package packs

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"mp/data/pack"
	"mp/protocol/mppb"
)

// Library keeps the datasets of a worker's upcoming jobs open. It prefetches them in the
// background, one at a time in priority order, so that no job waits for a worker's download. It is
// safe for concurrent use.
type Library struct {
	config Config
	// the worker's default dataset; may be empty
	local  pack.Dataset
	report func([]*mppb.Prepared) // must not block
	wake   chan struct{}

	mu          sync.Mutex // guards the fields below
	needs       []*mppb.Need
	datasets    map[string]*datasetState // by datasetID
	loading     *datasetState            // nil if no download is running
	lease       *Lease                   // nil if the worker has no job loaded
	idleSince   time.Time                // zero while the worker is in a view
	idleTimeout time.Duration            // idle time after which higher-priority datasets may be evicted too
}

// datasetState tracks one dataset of a Library.
type datasetState struct {
	need         *mppb.Need          // of one of the jobs that use it
	dataset      *openedDataset      // nil until the dataset is ready
	waitReason   string              // why it is not ready
	delay        mppb.Prepared_Delay // the category of waitReason
	evict        bool                // close it as soon as it is not leased
	retryAt      time.Time
	corruption   error              // why its last copy was discarded, or nil
	cancelVerify context.CancelFunc // nil unless verification is running
	verifyStart  time.Time          // when verification started
	cancel       context.CancelFunc // of its download
}

// Lease is the dataset of the job that the worker has loaded. It is not evicted before
// Library.Release.
type Lease struct {
	pack.Dataset // zero until the lease is granted
	opened       *openedDataset
	// Revoked is closed when the job has ended or the space is needed. Release the lease once the worker is in no view.
	Revoked chan struct{}

	need    *mppb.Need
	ready   chan struct{}
	revoked bool
}

// Intervals and timeouts of a Library.
const (
	reconcileInterval  = time.Second
	evictionBackoff    = 10 * time.Second // before an evicted dataset is opened again
	corruptionBackoff  = time.Minute      // before another download if all known copies are corrupt
	initialIdleTimeout = 30 * time.Second // doubles on each use, so that jobs that cannot start do not evict each other forever
)

// NewLibrary returns a Library that calls report whenever the status of its datasets may have
// changed. local is the worker's default dataset and may be empty; the caller keeps ownership of
// it.
func NewLibrary(c Config, local pack.Dataset, report func([]*mppb.Prepared)) *Library {
	return &Library{
		config: c, local: local, report: report, wake: make(chan struct{}, 1),
		datasets: map[string]*datasetState{}, idleSince: time.Now(), idleTimeout: initialIdleTimeout,
	}
}

// update calls f with the lock held and wakes Run.
func (l *Library) update(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// SetNeeds replaces the list of jobs to prepare for, in priority order.
func (l *Library) SetNeeds(needs []*mppb.Need) {
	l.update(func() {
		if x := l.lease; x != nil && indexOfJob(l.needs, x.need.Job) >= 0 && indexOfJob(needs, x.need.Job) < 0 {
			x.revoke()
		}
		l.needs = needs
	})
}

func indexOfJob(needs []*mppb.Need, job string) int {
	return slices.IndexFunc(needs, func(n *mppb.Need) bool { return n.Job == job })
}

func (x *Lease) revoke() {
	if !x.revoked {
		x.revoked = true
		close(x.Revoked)
	}
}

// Acquire leases a job's dataset, replacing any current lease. It blocks until the dataset is open.
func (l *Library) Acquire(ctx context.Context, job string, data *mppb.Dataset) (*Lease, error) {
	x := &Lease{Revoked: make(chan struct{}), need: &mppb.Need{Job: job, Data: data}, ready: make(chan struct{})}
	l.update(func() {
		l.lease = x
		l.idleTimeout = initialIdleTimeout
	})
	select {
	case <-x.ready:
		return x, nil
	case <-ctx.Done():
		l.Release()
		return nil, ctx.Err()
	}
}

// Release ends the lease.
func (l *Library) Release() { l.update(func() { l.lease = nil }) }

// CanReplace reports whether err indicates a corrupt pack that the library will fetch again once the
// lease is released.
func (l *Library) CanReplace(err error) bool {
	return errors.Is(err, pack.ErrDamaged) && !l.config.LocalOnly
}

// SetIdle records whether the worker is in no view.
func (l *Library) SetIdle(idle bool) {
	l.update(func() {
		if !idle {
			l.idleSince = time.Time{}
		} else if l.idleSince.IsZero() {
			l.idleSince = time.Now()
		}
	})
}

// Run prepares datasets until ctx is done.
func (l *Library) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	tick := time.NewTicker(reconcileInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		for _, task := range l.reconcile(ctx) {
			running.Go(task)
		}
		select {
		case <-l.wake:
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// Close closes all datasets that the library opened. Run must have returned.
func (l *Library) Close() {
	for _, s := range l.datasets {
		s.close()
	}
}

func (s *datasetState) close() {
	if s.dataset != nil {
		s.dataset.close()
	}
	s.dataset = nil
}

// wantedDatasets returns the datasets of the lease and the upcoming jobs in priority order, and
// starts tracking new ones. The leased dataset comes first while the worker is in a view, and last
// otherwise.
func (l *Library) wantedDatasets() (all []*datasetState) {
	needs := l.needs
	if x := l.lease; x != nil && l.idleSince.IsZero() {
		needs = append([]*mppb.Need{x.need}, needs...)
	} else if x != nil {
		needs = append(slices.Clip(needs), x.need)
	}
	for _, n := range needs {
		key := datasetID(n.Data)
		if l.datasets[key] == nil {
			l.datasets[key] = &datasetState{need: n}
		} else if l.datasets[key].need.Packing == nil { // a lease's need has no packing options
			l.datasets[key].need = n
		}
		if !slices.Contains(all, l.datasets[key]) {
			all = append(all, l.datasets[key])
		}
	}
	return all
}

// reconcile opens the wanted datasets that are on this machine, closes those that are evicted,
// corrupt or no longer wanted, grants the lease once its dataset is open, and reports the status.
// It may cancel a download in favor of a more urgent one. It returns the verification and download
// tasks to start.
func (l *Library) reconcile(ctx context.Context) (tasks []func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	wanted := l.wantedDatasets()
	var next *datasetState
	for _, s := range wanted {
		if x := l.lease; s.evict && x != nil && l.datasets[datasetID(x.need.Data)] == s {
			x.revoke()
		} else if s.evict {
			s.close()
			s.evict = false
			s.retryAt = time.Now().Add(evictionBackoff)
			s.waitReason = "another job's dataset needs the space in the cache"
			s.delay = mppb.Prepared_DECLINED
		}
		if s.dataset != nil && !l.isLeased(s) && l.discardIfCorrupt(s, s.dataset) {
			s.dataset = nil
		}
		if s.isDue() && s != l.loading {
			d, err := Config{Cache: l.config.Cache}.openDataset(ctx, l.local, s.need)
			if err == nil && !d.isVerified() && !l.config.LocalOnly {
				tasks = append(tasks, l.verifyTask(ctx, s, d))
			} else {
				s.dataset = d
			}
		}
		if s.isDue() && next == nil {
			next = s
		}
	}
	for key, s := range l.datasets {
		if slices.Contains(wanted, s) || s == l.loading {
			continue
		}
		if s.cancelVerify != nil {
			s.cancelVerify() // a later call removes it
			continue
		}
		s.close()
		delete(l.datasets, key)
	}
	if l.loading != nil {
		// A dataset that has failed before does not preempt a download, because it would do so on every retry.
		preempted := next != nil && next != l.loading && next.retryAt.IsZero()
		if preempted || !slices.Contains(wanted, l.loading) {
			l.loading.cancel()
		}
	} else if next != nil {
		tasks = append(tasks, l.downloadTask(ctx, next))
	}
	if x := l.lease; x != nil && x.opened == nil {
		x.opened = l.datasets[datasetID(x.need.Data)].dataset
		if x.opened != nil {
			x.Dataset = x.opened.Dataset
			close(x.ready)
		}
	}
	l.reportStatus()
	return tasks
}

// isDue reports whether it is time to open or download the dataset.
func (s *datasetState) isDue() bool {
	return s.dataset == nil && s.cancelVerify == nil && !time.Now().Before(s.retryAt)
}

// isLeased reports whether the worker's loaded job is using the dataset.
func (l *Library) isLeased(s *datasetState) bool {
	return l.lease != nil && l.lease.opened == s.dataset
}

// verifyTask returns a task that verifies d and, if it is valid, makes it the open dataset of s.
func (l *Library) verifyTask(ctx context.Context, s *datasetState, d *openedDataset) func() {
	ctx, s.cancelVerify = context.WithCancel(ctx)
	s.verifyStart = time.Now()
	return func() {
		err := d.verify(ctx, l.config.Cache)
		l.update(func() {
			s.cancelVerify()
			s.cancelVerify = nil
			if err == nil {
				s.dataset = d
				s.corruption = nil
			} else if !l.discardIfCorrupt(s, d) {
				d.close()
			}
		})
	}
}

// discardIfCorrupt closes d and removes it from the cache if it is corrupt, so that the next
// reconcile downloads it again. It reports whether it did so.
func (l *Library) discardIfCorrupt(s *datasetState, d *openedDataset) bool {
	corruption := findCorruption(d.Dataset)
	if !l.CanReplace(corruption) {
		return false
	}
	reason, _, _ := strings.Cut(corruption.Error(), "; rebuild") // the remedy does not apply here
	l.config.Logger.Warn("discarding a damaged copy of a dataset; getting it again", "reason", reason)
	l.config.Cache.removeCorrupt(d)
	d.close()
	if s.corruption != nil { // twice in a row
		s.retryAt = time.Now().Add(pollInterval)
	}
	s.corruption = corruption
	s.waitReason = ""
	return true
}

// reportStatus reports, for each upcoming job, its dataset or the reason why that is not ready.
func (l *Library) reportStatus() {
	var all []*mppb.Prepared
	for _, n := range l.needs {
		s := l.datasets[datasetID(n.Data)]
		if s.dataset == nil && s.cancelVerify != nil && time.Since(s.verifyStart) < reconcileInterval {
			continue // a job without a status keeps its position in the queue during a short verification
		}
		switch {
		case s.dataset != nil:
			all = append(all, &mppb.Prepared{Job: n.Job, Data: Describe(s.dataset.Dataset)})
		case s.cancelVerify != nil:
			all = append(all, &mppb.Prepared{Job: n.Job, Waiting: "checking the dataset", Delay: mppb.Prepared_DATASET_PENDING})
		case s.waitReason == "":
			all = append(all, &mppb.Prepared{Job: n.Job, Waiting: "downloading the dataset", Delay: mppb.Prepared_DATASET_PENDING})
		default:
			all = append(all, &mppb.Prepared{Job: n.Job, Waiting: s.waitReason, Delay: s.delay})
		}
	}
	l.report(all)
}

// downloadTask marks s as loading and returns a task that obtains and verifies its dataset.
func (l *Library) downloadTask(ctx context.Context, s *datasetState) func() {
	ctx, s.cancel = context.WithCancel(ctx)
	l.loading = s
	c := l.config
	need := s.need
	progress := func(text string) {
		l.mu.Lock()
		defer l.mu.Unlock()
		s.waitReason = text
		s.delay = mppb.Prepared_DATASET_PENDING
	}
	c.Progress = func(_, _ int64) { progress("downloading the dataset") }
	c.onPackProgress = func(_, _ int) { progress("packing the dataset") }
	return func() {
		d, err := c.openDataset(ctx, l.local, need)
		if err == nil {
			err = d.verify(ctx, c.Cache)
		}
		l.update(func() {
			switch {
			case err == nil:
				c.Logger.Info("added a dataset to the cache", "cache", c.Cache.Dir)
				s.dataset = d
				s.corruption = nil
			case d == nil && ctx.Err() == nil:
				l.handleDownloadError(s, err)
			case d != nil && !l.discardIfCorrupt(s, d):
				d.close()
			}
			s.cancel()
			l.loading = nil
		})
	}
}

// handleDownloadError schedules another attempt. If the cache is full, it marks lower-priority
// datasets for eviction, or all datasets if the worker has been idle for too long.
func (l *Library) handleDownloadError(s *datasetState, err error) {
	s.retryAt = time.Now().Add(pollInterval)
	if errors.Is(err, errCorruptDownload) {
		s.retryAt = time.Now().Add(corruptionBackoff)
	}
	text := "cannot get the dataset: " + err.Error()
	if errors.Is(err, errNoSource) {
		text += "; submit the job with its dataset and without --upload=false, or start a worker with that dataset as --data"
	}
	if findCorruption(l.local) != nil && s.corruption != nil {
		text += " (" + s.corruption.Error() + ", and restart this worker)"
	}
	if text != s.waitReason {
		s.waitReason = text
		s.delay = mppb.Prepared_DATASET_FAILED
		l.config.Logger.Warn(text)
	}
	wanted := l.wantedDatasets()
	priority := slices.Index(wanted, s)
	if !errors.Is(err, ErrTooLarge) || errors.Is(err, errNeverFits) || priority < 0 {
		return
	}
	if !l.idleSince.IsZero() && time.Since(l.idleSince) > l.idleTimeout {
		priority = -1
		l.idleSince = time.Now()
		l.idleTimeout = 2 * l.idleTimeout
	}
	for _, other := range wanted[priority+1:] {
		other.evict = other.dataset != nil && len(other.dataset.closers) > 0 // local packs take no space in the cache
	}
}
