package web

import (
	"context"
	"errors"
	"sync"
	"time"

	"mp/internal/lists"
	"mp/run/metrics/classification"
)

// Evaluator evaluates a run's model for the Results tab.
type Evaluator interface {
	// Evaluate blocks until the results are complete or ctx is done. It is called concurrently, but only once at a
	// time for each split. Its errors are shown to the visitor, so they say what to do.
	Evaluate(ctx context.Context, r ResultsRequest) (*Results, error)
}

// ResultsRequest selects the images to evaluate.
type ResultsRequest struct {
	Dir      string   // of the run
	Split    string   // val, train or test
	Previous *Results // to reuse if it is still current; may be nil
	Progress func(done, total int)
}

// Results holds a model's predictions for the images of a split. It is not modified after Evaluate returns.
type Results struct {
	Version     string                 `json:"version"`     // changes with the weights and the images
	Description string                 `json:"description"` // of the weights and their input
	Summary     classification.Summary `json:"summary"`
	Cells       [][3]int               `json:"cells"` // label, prediction and count of the confusion matrix's non-zero cells
	Images      []ResultImage          `json:"images"`
	Warnings    []string               `json:"warnings"`

	HasTest bool        `json:"-"` // the dataset has labelled test images
	Attack  string      `json:"-"` // describes Source.Attack; empty unless the run is adversarial
	Source  ImageSource `json:"-"` // nil if the dataset is missing
}

// ResultImage is an image of a split, and the prediction for it.
type ResultImage struct {
	ID   int    `json:"id"` // position in the split
	Name string `json:"name"`
	classification.Prediction
}

// ImageSource reads the images of Results by their ID. It is safe for concurrent use.
type ImageSource interface {
	// Thumbnail returns an image as a small JPEG file.
	Thumbnail(id int) ([]byte, error)
	// Attack blocks until it has attacked the images, or ctx is done.
	Attack(ctx context.Context, ids []int) ([]AttackedImage, error)
}

// AttackedImage is an input of the model before and after an attack. The images are PNG files.
type AttackedImage struct {
	Name         string `json:"name"`
	Label        int    `json:"label"`
	Before       int    `json:"before"` // predicted classes
	After        int    `json:"after"`
	Clean        []byte `json:"clean"`
	Attacked     []byte `json:"attacked"`
	Perturbation []byte `json:"perturbation"`
	Gain         string `json:"gain"` // how Perturbation is amplified
}

// maxEvaluations is the number of finished evaluations that stay in memory.
const maxEvaluations = 8

// evaluations runs an Evaluator in the background, and keeps the most recently used results.
type evaluations struct {
	evaluator Evaluator
	closing   <-chan struct{}
	// One evaluation of each split and one attack run at a time. So hours spent on a training set delay none of
	// the others.
	slots map[string]chan struct{}

	mu  sync.Mutex
	all map[evaluationKey]*evaluation
}

// The keys of evaluations.slots.
const (
	splitVal   = "val"
	splitTrain = "train"
	splitTest  = "test"
	slotAttack = "attack"
)

type evaluationKey struct{ dir, split string }

// evaluation is one call of Evaluate. evaluations.mu guards its fields.
type evaluation struct {
	finished    chan struct{} // closed when results or err is set
	used        time.Time
	started     bool
	done, total int
	results     *Results // until finished, those of the previous call
	ranked      ranking
	err         error
}

// ranking holds indices of Results.Images, the least likely label first.
type ranking struct{ wrong, correct []int }

func (e *evaluation) isFinished() bool {
	select {
	case <-e.finished:
		return true
	default:
		return false
	}
}

func newEvaluations(evaluator Evaluator, closing <-chan struct{}) *evaluations {
	slots := map[string]chan struct{}{}
	for _, name := range []string{splitVal, splitTrain, splitTest, slotAttack} {
		slots[name] = make(chan struct{}, 1)
	}
	return &evaluations{evaluator: evaluator, closing: closing, slots: slots, all: map[evaluationKey]*evaluation{}}
}

// start returns the evaluation of key. It starts one if there is none, or if refresh is set and the last one has
// finished.
func (s *evaluations) start(key evaluationKey, refresh bool) *evaluation {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.all[key]
	if last != nil && !(refresh && last.isFinished()) {
		last.used = time.Now()
		return last
	}

	e := &evaluation{finished: make(chan struct{}), used: time.Now()}
	if last != nil {
		e.results = last.results
		e.ranked = last.ranked
	}
	s.all[key] = e
	s.evictLocked()
	go s.evaluate(key, e, e.results) // holds a slot, for which wait waits
	return e
}

// evictLocked drops the least recently used finished evaluations beyond maxEvaluations.
func (s *evaluations) evictLocked() {
	for len(s.all) > maxEvaluations {
		var oldest *evaluation
		var oldestKey evaluationKey
		for key, e := range s.all {
			isOlder := oldest == nil || e.used.Before(oldest.used)
			if e.isFinished() && isOlder {
				oldest = e
				oldestKey = key
			}
		}
		if oldest == nil {
			return
		}
		delete(s.all, oldestKey)
	}
}

// evaluate completes e.
func (s *evaluations) evaluate(key evaluationKey, e *evaluation, previous *Results) {
	progress := func(done, total int) {
		s.mu.Lock()
		defer s.mu.Unlock()
		e.started = true
		e.done = done
		e.total = total
	}

	var results *Results
	err := s.withSlot(context.Background(), key.split, func(ctx context.Context) (err error) {
		progress(0, 0)
		results, err = s.evaluator.Evaluate(ctx, ResultsRequest{Dir: key.dir, Split: key.split, Previous: previous, Progress: progress})
		return err
	})

	var ranked ranking
	if err == nil {
		ranked = results.rank()
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	e.results = results
	e.ranked = ranked
	e.err = err
	close(e.finished)
}

func (r *Results) rank() ranking {
	all := lists.Map(r.Images, func(m ResultImage) classification.Prediction { return m.Prediction })
	return ranking{classification.RankContradicted(all), classification.RankUncertain(all)}
}

var errStopping = errors.New("mp is stopping")

// withSlot calls f once the named slot is free. Closing the server cancels f's context.
func (s *evaluations) withSlot(ctx context.Context, slot string, f func(context.Context) error) error {
	select {
	case s.slots[slot] <- struct{}{}:
		defer func() { <-s.slots[slot] }()
	case <-ctx.Done():
		return ctx.Err()
	case <-s.closing:
		return errStopping
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-s.closing:
			cancel()
		case <-ctx.Done():
		}
	}()
	return f(ctx)
}

// read returns a copy of e.
func (s *evaluations) read(e *evaluation) (state evaluation, finished bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return *e, e.isFinished()
}

// find returns the results of key and their ranking, or nil unless they have this version.
func (s *evaluations) find(key evaluationKey, version string) (*Results, ranking) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.all[key]
	if e == nil || e.results == nil || e.results.Version != version {
		return nil, ranking{}
	}
	e.used = time.Now()
	return e.results, e.ranked
}

// wait blocks until no evaluation or attack runs, and lets none start. The server must be closed.
func (s *evaluations) wait() {
	for _, slot := range s.slots {
		slot <- struct{}{}
	}
}
