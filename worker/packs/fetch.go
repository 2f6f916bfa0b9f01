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

// Config configures Fetch and a Library.
type Config struct {
	// Peers returns the workers and coordinators that may have the dataset, in order of preference.
	Peers func(ctx context.Context) ([]Peer, error)
	// Stored, a dataset in an object store, or WantedHashes selects the dataset; peers that have
	// the same packs also serve it. If neither is set, Fetch uses the default dataset (--data) of
	// the largest number of peers.
	Stored       *Stored
	WantedHashes Hashes
	Catalog      *Catalog // searches an object store for wanted packs that no peer has; may be nil
	Source       *Source  // local image folder from which a Library builds packs; may be nil

	// LocalOnly is set for the workers of `mp train`, whose packs have no other source. A Library
	// then neither verifies nor replaces them.
	LocalOnly bool

	Cache    *Cache
	Progress func(done, total int64) // in bytes, including earlier attempts; may be nil
	Logger   *slog.Logger

	onPackProgress func(done, total int) // progress of packing a Source, in images
}

// Hashes identify packs by content.
type Hashes map[data.Split][]byte

// errNoSource is returned by Fetch if no peer has the dataset.
var errNoSource = errors.New("no worker or coordinator serves it")

// Splits lists the splits that a worker needs.
var Splits = []data.Split{data.Train, data.Val}

// Intervals and timeouts of a fetch.
const (
	pollInterval     = 2 * time.Second  // between lookups of peers, and between attempts
	describeTimeout  = 5 * time.Second  // for a peer to describe its packs
	pieceIdleTimeout = time.Minute      // without data for the current piece
	warnInterval     = 30 * time.Second // between warnings while no data arrives
	stallTimeout     = 2 * time.Minute  // without a piece from any peer
	sourceBackoff    = 5 * time.Second  // after a source fails
	busyBackoff      = time.Second      // after a source was busy, or had no missing piece yet
)

// Fetch downloads packs from several sources concurrently and returns their cache directory, which
// is pinned until release is called. It resumes a partial download. It fails if ctx is done, if the
// packs do not fit in the cache, or if no peer serves them and c.Stored is nil.
func Fetch(ctx context.Context, c Config) (folder string, release func(), err error) {
	if folder, release, err = c.fetchFromAllSources(ctx); errors.Is(err, errCorruptDownload) {
		c.Logger.Warn("a source has a damaged copy of the dataset; trying one at a time", "reason", err)
		return c.fetchFromSingleSource(ctx)
	}
	return folder, release, err
}

// fetchFromAllSources is Fetch without the retry after a corrupt download.
func (c Config) fetchFromAllSources(ctx context.Context) (folder string, release func(), err error) {
	dataset, err := c.locateDataset(ctx)
	if errors.Is(err, errNoSource) && c.Catalog != nil && c.WantedHashes != nil {
		if c.Stored, err = c.Catalog.find(ctx, c.WantedHashes); err == nil {
			dataset = c.Stored.describe()
			maps.DeleteFunc(dataset.files, func(split data.Split, _ *mppb.PackFile) bool { return c.WantedHashes[split] == nil })
		}
	}
	if err != nil {
		return "", nil, err
	}
	d := download{Config: c}
	for _, f := range dataset.files {
		d.total += int64(f.Size)
	}
	name := c.Cache.chooseEntry(dataset.hashes())
	c.Cache.removeInterruptedPacking(name)
	if folder, release, err = c.Cache.reserve(name, d.total); err != nil {
		return "", nil, err
	}
	for _, split := range slices.Sorted(maps.Keys(dataset.files)) {
		d.split = split
		d.file = dataset.files[split]
		d.retryAt = map[string]time.Time{}
		if err := d.run(ctx, pack.PathForSize(folder, split, int(d.file.Side))); err != nil {
			release()
			return "", nil, fmt.Errorf("fetch %s images: %w", split, err)
		}
		d.completed += int64(d.file.Size)
	}
	return folder, release, nil
}

// datasetDescription has the hashes and sizes of the packs that a peer or an object store can
// serve.
type datasetDescription struct {
	files    map[data.Split]*mppb.PackFile
	numPeers int // number of peers that have these packs
}

// id returns the hashes of the packs' headers, which are equal for identical pack files.
func (o datasetDescription) id() string {
	return string(o.files[data.Train].GetHeadSha256()) + string(o.files[data.Val].GetHeadSha256())
}

func (o datasetDescription) hashes() Hashes {
	all := Hashes{}
	for split, f := range o.files {
		all[split] = f.Sha256
	}
	return all
}

// isValidPackFile reports whether f is a plausible description of a pack.
func isValidPackFile(f *mppb.PackFile) bool {
	if len(f.GetSha256()) != sha256.Size || len(f.HeadSha256) != sha256.Size {
		return false
	}
	validFileSize := f.Size > 0 && f.Size < 1<<50
	// Side is the image size in pixels.
	validImageSize := f.Side >= data.MinImageSize && f.Side <= data.MaxImageSize
	return validFileSize && validImageSize
}

// locateDataset describes the dataset to download. Unless c.Stored is set, it queries all peers
// concurrently, and returns the first match for c.WantedHashes or, if that is nil, the dataset that
// most peers have.
func (c Config) locateDataset(ctx context.Context) (datasetDescription, error) {
	if c.Stored != nil {
		return c.Stored.describe(), nil
	}
	peers, err := c.Peers(ctx)
	if err != nil {
		return datasetDescription{}, err
	}
	want := c.WantedHashes
	if want == nil {
		want = Hashes{data.Train: nil, data.Val: nil}
	}
	queryCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	found := map[string]datasetDescription{}
	var statuses []string // of coordinators that are building the packs
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, p := range peers {
		wg.Go(func() {
			o, err := p.requestDescription(queryCtx, want)
			mu.Lock()
			defer mu.Unlock()
			if status.Code(err) == codes.FailedPrecondition {
				statuses = append(statuses, p.Address+": "+status.Convert(err).Message())
			}
			if err != nil {
				c.Logger.Debug("peer does not serve the dataset", "address", p.Address, "reason", err)
				return
			}
			o.numPeers = found[o.id()].numPeers + 1
			found[o.id()] = o
			if c.WantedHashes != nil {
				cancel()
			}
		})
	}
	wg.Wait()
	if len(found) == 0 && len(statuses) > 0 {
		return datasetDescription{}, fmt.Errorf("%w (%s)", errNoSource, slices.Min(statuses))
	} else if len(found) == 0 {
		return datasetDescription{}, cmp.Or(ctx.Err(), errNoSource)
	}
	return slices.MaxFunc(slices.Collect(maps.Values(found)), func(a, b datasetDescription) int {
		return cmp.Or(a.numPeers-b.numPeers, cmp.Compare(a.id(), b.id()))
	}), nil
}
