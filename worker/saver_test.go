package worker

import (
	"context"
	"slices"
	"syscall"
	"testing"

	"mp/protocol/mppb"
	"mp/run/checkpoint"
)

// rejectingStore is a localStore that rejects the first best checkpoints.
type rejectingStore struct {
	localStore
	rejections int
	published  []string
}

func (s *rejectingStore) publish(_ context.Context, c writtenCheckpoint) error {
	if c.best && s.rejections > 0 {
		s.rejections--
		return syscall.ENOSPC
	}
	s.published = append(s.published, c.name)
	return nil
}

func TestFailedBestCheckpointPrecedesLaterOnes(t *testing.T) {
	store := &rejectingStore{localStore: localStore{directory: t.TempDir()}, rejections: 2}
	s := newSaver(store, func(string, error) {})
	state := &checkpoint.State{Model: []checkpoint.Tensor{checkpoint.FromFloat32s("w", []int64{1}, []float32{1})}}
	for i, name := range []string{"best-1", "update-1", "update-2", "update-3"} {
		s.enqueue(t.Context(), saveRequest{view: &mppb.View{Job: "job-1"}, name: name, state: state, best: i == 0})
		if err := s.flush(t.Context()); (err != nil) != (i < 2) {
			t.Errorf("%s: got error %v, want one only while the best checkpoint fails", name, err)
		}
	}
	if want := []string{"best-1", "update-2", "update-3"}; !slices.Equal(store.published, want) {
		t.Errorf("published %v, want %v", store.published, want)
	}
}

func TestKeptCheckpointsAreNotReplacedInTheQueue(t *testing.T) {
	s := newSaver(nil, nil)
	s.busy = true // as during a slow save
	enqueue := func(name string, isKept bool) {
		s.enqueue(t.Context(), saveRequest{view: &mppb.View{Job: "job-1"}, name: name, state: &checkpoint.State{}, isKept: isKept})
	}
	enqueue("early", false)
	enqueue("kept", true)
	enqueue("timed", false)
	enqueue("last", true)

	var queued []string
	for _, request := range s.queue {
		queued = append(queued, request.name)
	}
	if want := []string{"kept", "last"}; !slices.Equal(queued, want) {
		t.Errorf("queued %v, want %v", queued, want)
	}
}
