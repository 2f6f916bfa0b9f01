package packs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/data"
	"mp/data/pack"
	"mp/protocol/mppb"
)

// Config is what Fetch needs.
type Config struct {
	// Peers returns the workers and coordinators that may have images, those first that should be asked first.
	Peers func(ctx context.Context) ([]Peer, error)
	// Stored or Want are the images that are wanted; peers that have the same ones help. Neither: the own dataset of most peers.
	Stored  *Stored
	Want    Hashes
	Catalog *Catalog // for wanted packs that no peer has; may be nil
	Source  *Source  // from which a Library derives them; may be nil

	// LocalOnly is for the workers of `mp train`, whose packs have no other source: a Library neither checks nor replaces them.
	LocalOnly bool

	Cache    *Cache
	Progress func(done, total int64) // bytes, those of earlier tries included; nil: nobody asks
	Logger   *slog.Logger

	packed func(done, total int) // Progress of a Source, in images
}

// Hashes identify packs by content.
type Hashes map[data.Split][]byte

// errNoSource is returned by Fetch when no peer has the images.
var errNoSource = errors.New("no worker or coordinator serves it")

// Splits are those that a worker needs.
var Splits = []data.Split{data.Train, data.Val}

// Times of a fetch.
const (
	askEvery    = 2 * time.Second  // who has images
	askWithin   = 5 * time.Second  // one answer to that
	pieceWithin = time.Minute      // without data
	warnEvery   = 30 * time.Second // while nothing arrives
	stallAfter  = 2 * time.Minute  // without a piece from any peer
	restAfter   = 5 * time.Second  // a failure of a source
)

// Fetch downloads packs from several sources at once, and returns their folder, which the cache keeps until release. It resumes where an earlier
// call stopped. It gives up when ctx ends, when the packs do not fit, and, unless they are Stored, when no peer sends them.
func Fetch(ctx context.Context, c Config) (folder string, release func(), err error) {
	if folder, release, err = c.fetch(ctx); errors.Is(err, errBadCopy) {
		c.Logger.Warn("a source has a damaged copy of the dataset; trying one at a time", "reason", err)
		return c.fetchFromEach(ctx)
	}
	return folder, release, err
}

func (c Config) fetch(ctx context.Context) (folder string, release func(), err error) {
	offer, err := c.look(ctx)
	if errors.Is(err, errNoSource) && c.Catalog != nil && c.Want != nil {
		if c.Stored, err = c.Catalog.find(ctx, c.Want); err == nil {
			offer = c.Stored.offer()
			maps.DeleteFunc(offer.files, func(split data.Split, _ *mppb.PackFile) bool { return c.Want[split] == nil })
		}
	}
	if err != nil {
		return "", nil, err
	}
	d := download{Config: c}
	for _, f := range offer.files {
		d.total += int64(f.Size)
	}
	if folder, release, err = c.Cache.reserve(nameOfSet(offer.hashes()), d.total); err != nil {
		return "", nil, err
	}
	for _, split := range slices.Sorted(maps.Keys(offer.files)) {
		d.split, d.file, d.resting = split, offer.files[split], map[string]time.Time{}
		if err := d.run(ctx, pack.PathOf(folder, split, int(d.file.Side))); err != nil {
			release()
			return "", nil, fmt.Errorf("fetch %s images: %w", split, err)
		}
		d.before += int64(d.file.Size)
	}
	return folder, release, nil
}

// offer is what a source has.
type offer struct {
	files map[data.Split]*mppb.PackFile
	from  int // peers that have these
}

func (o offer) key() string {
	return string(o.files[data.Train].GetHeadSha256()) + string(o.files[data.Val].GetHeadSha256())
}

func (o offer) hashes() Hashes {
	all := Hashes{}
	for split, f := range o.files {
		all[split] = f.Sha256
	}
	return all
}

// possible says whether a description can be that of a pack.
func possible(f *mppb.PackFile) bool {
	return len(f.GetSha256()) == sha256.Size && len(f.HeadSha256) == sha256.Size && f.Size > 0 && f.Size < 1<<50 && f.Side >= data.MinSide && f.Side <= data.MaxSide
}

// look asks the peers what they have.
func (c Config) look(ctx context.Context) (offer, error) {
	if c.Stored != nil {
		return c.Stored.offer(), nil
	}
	peers, err := c.Peers(ctx)
	if err != nil {
		return offer{}, err
	}
	want := c.Want
	if want == nil {
		want = Hashes{data.Train: nil, data.Val: nil}
	}
	asking, enough := context.WithCancel(ctx)
	defer enough()
	found := map[string]offer{}
	var notes []string // of coordinators that derive it
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, p := range peers {
		all.Go(func() {
			o, err := p.offer(asking, want)
			mu.Lock()
			defer mu.Unlock()
			if status.Code(err) == codes.FailedPrecondition {
				notes = append(notes, p.Address+": "+status.Convert(err).Message())
			}
			if err != nil {
				c.Logger.Debug("peer does not serve the dataset", "address", p.Address, "reason", err)
				return
			}
			o.from = found[o.key()].from + 1
			if found[o.key()] = o; c.Want != nil {
				enough()
			}
		})
	}
	if all.Wait(); len(found) == 0 && len(notes) > 0 {
		return offer{}, fmt.Errorf("%w (%s)", errNoSource, slices.Min(notes))
	} else if len(found) == 0 {
		return offer{}, cmp.Or(ctx.Err(), errNoSource)
	}
	return slices.MaxFunc(slices.Collect(maps.Values(found)), func(a, b offer) int { return cmp.Or(a.from-b.from, cmp.Compare(a.key(), b.key())) }), nil
}
