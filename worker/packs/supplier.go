package packs

import (
	"context"
	"encoding/hex"
	"slices"
	"sync"

	"mp/data"
	"mp/protocol/mppb"
)

// Supplier builds packs from a local image folder when workers request ones that a coordinator's
// Server lacks. It is safe for concurrent use.
type Supplier struct {
	source   *Source // the image folder; its derive method puts a job's packs into the cache
	cache    *Cache
	requests chan string // hashes

	mu     sync.Mutex        // guards status
	status map[string]string // by pack hash, for unfinished jobs: why the pack is not available yet
}

// NewSupplier returns a Supplier that is idle until Run.
func NewSupplier(source *Source, cache *Cache) *Supplier {
	return &Supplier{source: source, cache: cache, requests: make(chan string, 16), status: map[string]string{}}
}

// request enqueues a request for a pack without blocking. It returns why earlier requests have not
// produced the pack yet, or "".
func (s *Supplier) request(hash []byte) string {
	text := hex.EncodeToString(hash)
	select {
	case s.requests <- text:
	default: // the queue is full; the worker will retry
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.status[text]
}

// Run serves requests until ctx is done. needs returns the unfinished jobs, whose packs stay pinned
// (protected from eviction) in the cache.
func (s *Supplier) Run(ctx context.Context, needs func() []*mppb.Need) {
	pinned := map[string]func(){} // release functions, by datasetID
	defer func() {
		for _, release := range pinned {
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
		// Unpin entries before derive needs the space.
		for key, release := range pinned {
			needed := slices.ContainsFunc(all, func(n *mppb.Need) bool { return datasetID(n.Data) == key })
			if key == datasetID(need.Data) || !needed {
				release()
				delete(pinned, key)
			}
		}
		report := func(text string) { s.setStatus(all, need.Data, text) }
		want := Hashes{}
		want[data.Train], _ = hex.DecodeString(need.Data.TrainSha256)
		want[data.Val], _ = hex.DecodeString(need.Data.ValSha256)
		progress := func(int, int) { report("it is packing the dataset") }
		if _, release, err := s.source.derive(ctx, deriveRequest{need, want, s.cache, progress}, true); err != nil {
			report(err.Error())
		} else {
			pinned[datasetID(need.Data)] = release
			report("")
		}
	}
}

func hasPack(d *mppb.Dataset, hash string) bool {
	return d.GetTrainSha256() == hash || d.GetValSha256() == hash
}

// setStatus sets the status of d's packs, and drops the status of packs that no unfinished job
// needs.
func (s *Supplier) setStatus(unfinished []*mppb.Need, d *mppb.Dataset, text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.status[d.TrainSha256] = text
	s.status[d.ValSha256] = text
	for hash := range s.status {
		if !slices.ContainsFunc(unfinished, func(n *mppb.Need) bool { return hasPack(n.Data, hash) }) {
			delete(s.status, hash)
		}
	}
}
