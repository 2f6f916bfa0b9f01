package packs

import (
	"context"
	"encoding/hex"
	"slices"
	"sync"

	"mp/data"
	"mp/protocol/mppb"
)

// Supplier derives the packs that workers request from a coordinator's Server and that it lacks. Safe for concurrent use.
type Supplier struct {
	source   *Source
	cache    *Cache
	requests chan string // hashes

	mu     sync.Mutex        // guards status
	status map[string]string // by the hashes of unfinished jobs: why the pack is not there yet
}

// NewSupplier returns a Supplier that is idle until Run.
func NewSupplier(source *Source, cache *Cache) *Supplier {
	return &Supplier{source: source, cache: cache, requests: make(chan string, 16), status: map[string]string{}}
}

// request asks for a pack without blocking, and returns what is known of earlier requests for it.
func (s *Supplier) request(hash []byte) string {
	text := hex.EncodeToString(hash)
	select {
	case s.requests <- text:
	default: // the worker asks again
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status[text]
}

// Run serves requests until ctx ends. needs returns the unfinished jobs, whose packs stay in the cache.
func (s *Supplier) Run(ctx context.Context, needs func() []*mppb.Need) {
	held := map[string]func(){} // releases, by keyOfDataset
	defer func() {
		for _, release := range held {
			release()
		}
	}()
	for {
		var hash string
		select {
		case hash = <-s.requests:
		case <-ctx.Done():
			return
		}
		all := needs()
		i := slices.IndexFunc(all, func(n *mppb.Need) bool { return hasPack(n.Data, hash) })
		if i < 0 {
			continue
		}
		need := all[i]
		for key, release := range held { // before space is needed
			if key == keyOfDataset(need.Data) || !slices.ContainsFunc(all, func(n *mppb.Need) bool { return keyOfDataset(n.Data) == key }) {
				release()
				delete(held, key)
			}
		}
		report := func(text string) { s.setStatus(all, need.Data, text) }
		want := Hashes{}
		want[data.Train], _ = hex.DecodeString(need.Data.TrainSha256)
		want[data.Val], _ = hex.DecodeString(need.Data.ValSha256)
		progress := func(int, int) { report("it is packing the dataset") }
		if _, release, err := s.source.derive(ctx, derivation{need, want, s.cache, progress}, true); err != nil {
			report(err.Error())
		} else {
			held[keyOfDataset(need.Data)] = release
			report("")
		}
	}
}

func hasPack(d *mppb.Dataset, hash string) bool {
	return d.GetTrainSha256() == hash || d.GetValSha256() == hash
}

// setStatus also forgets the packs of jobs that have ended.
func (s *Supplier) setStatus(unfinished []*mppb.Need, d *mppb.Dataset, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status[d.TrainSha256], s.status[d.ValSha256] = text, text
	for hash := range s.status {
		if !slices.ContainsFunc(unfinished, func(n *mppb.Need) bool { return hasPack(n.Data, hash) }) {
			delete(s.status, hash)
		}
	}
}
