package packs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"

	"mp/data"
	"mp/protocol/client"
	"mp/protocol/mppb"
)

// Config is what Fetch needs.
type Config struct {
	// Workers returns the addresses of those that may have images.
	Workers func(ctx context.Context) ([]string, error)
	// Connect returns a connection to one, and what ends it.
	Connect func(address string) (grpc.ClientConnInterface, func() error, error)

	Cache    *Cache
	Progress func(done, total int64) // bytes, those of earlier tries included; nil: nobody asks
	Logger   *slog.Logger
}

// Splits are those that a worker needs.
var Splits = []data.Split{data.Train, data.Val}

// Times of a fetch.
const (
	askEvery    = 2 * time.Second  // who has images
	askWithin   = 5 * time.Second  // one worker's answer
	pieceWithin = time.Minute      // a piece's way
	warnEvery   = 30 * time.Second // while nobody has images
	restAfter   = 5 * time.Second  // a failure of a worker
)

// mostSources is from how many workers at a time pieces come.
const mostSources = 4

// Fetch takes the packs of train and val images from the workers of a cluster, from several at once, and returns their folder, which the cache keeps
// until release. It waits until one of them has images, and goes on where an earlier call stopped. It gives up when ctx ends, and when the images
// cannot be kept.
func Fetch(ctx context.Context, c Config) (folder string, release func(), err error) {
	offer, err := c.look(ctx)
	if err != nil {
		return "", nil, err
	}
	if folder, release, err = c.Cache.reserve(offer); err != nil {
		return "", nil, err
	}
	d := download{Config: c}
	for _, f := range offer.files {
		d.total += int64(f.Size)
	}
	for _, split := range Splits {
		d.split, d.file, d.resting = split, offer.files[split], map[string]time.Time{}
		if err := d.run(ctx, data.PackPathOf(folder, split, int(d.file.Side))); err != nil {
			release()
			return "", nil, fmt.Errorf("fetch %s images: %w", split, err)
		}
		d.before += int64(d.file.Size)
	}
	return folder, release, nil
}

// offer is what workers have.
type offer struct {
	files map[data.Split]*mppb.PackFile
	from  int // workers that have these
}

func (o offer) key() string {
	return string(o.files[data.Train].GetHeadSha256()) + string(o.files[data.Val].GetHeadSha256())
}

// look waits until somebody has images. All workers of a job have the same; of several kinds most decide.
func (c Config) look(ctx context.Context) (offer, error) {
	warned := time.Now().Add(askEvery - warnEvery) // soon
	for {
		addresses, err := c.Workers(ctx)
		if err != nil {
			return offer{}, err
		}
		found := map[string]offer{}
		var mu sync.Mutex
		var all sync.WaitGroup
		for _, a := range addresses {
			all.Go(func() {
				o, err := c.ask(ctx, a)
				if err != nil {
					c.Logger.Debug("a worker gives no images", "address", a, "reason", err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				o.from = found[o.key()].from + 1
				found[o.key()] = o
			})
		}
		all.Wait()
		if len(found) > 0 {
			return slices.MaxFunc(slices.Collect(maps.Values(found)), func(a, b offer) int { return cmp.Or(a.from-b.from, cmp.Compare(a.key(), b.key())) }), nil
		}
		if time.Since(warned) >= warnEvery {
			c.Logger.Warn("no worker has images yet; waiting for one: start at least one with --data DIR", "workers", len(addresses))
			warned = time.Now()
		}
		select {
		case <-time.After(askEvery):
		case <-ctx.Done():
			return offer{}, ctx.Err()
		}
	}
}

// ask asks one worker what it has.
func (c Config) ask(ctx context.Context, address string) (offer, error) {
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	conn, hangUp, err := c.Connect(address)
	if err != nil {
		return offer{}, err
	}
	defer hangUp()
	o := offer{files: map[data.Split]*mppb.PackFile{}}
	for _, split := range Splits {
		stream, err := mppb.NewImagesClient(conn).Pack(ctx, &mppb.PackRequest{Split: string(split)})
		if err != nil {
			return o, err
		}
		part, err := stream.Recv()
		if err != nil {
			return o, err
		}
		f := part.File
		if f == nil || len(f.Sha256) != sha256.Size || len(f.HeadSha256) != sha256.Size || f.Size == 0 || f.Side < data.MinSide || f.Side > data.MaxSide {
			return o, fmt.Errorf("it describes its %s images as %v", split, f)
		}
		o.files[split] = f
	}
	return o, nil
}

// download is one pack on its way.
type download struct {
	Config
	split         data.Split
	file          *mppb.PackFile
	before, total int64 // bytes of packs that are here, and of all

	mu      sync.Mutex // guards what follows
	missing []int
	here    int64
	resting map[string]time.Time // workers that failed, until when they are left alone
}

// run takes the pack in, unless it is here, and checks it to the last bit.
func (d *download) run(ctx context.Context, path string) error {
	for {
		if d.there(path) {
			return nil
		}
		a, err := data.OpenArrival(path, int64(d.file.Size), [sha256.Size]byte(d.file.HeadSha256))
		if err == nil {
			return d.take(ctx, a)
		}
		if !data.IsBusy(err) { // another worker of this machine fetches the same
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// there says whether an earlier call, or another worker, has brought the pack.
func (d *download) there(path string) bool {
	p, err := data.OpenPack(path)
	if err != nil {
		return false
	}
	defer p.Close()
	return p.HeadSum() == [sha256.Size]byte(d.file.HeadSha256)
}

func (d *download) take(ctx context.Context, a *data.Arrival) error {
	d.missing, d.here = a.Missing(), int64(d.file.Size)
	for _, i := range d.missing {
		from, to := a.Bounds(i)
		d.here -= to - from
	}
	if err := d.gather(ctx, a); err != nil {
		a.Close()
		return fmt.Errorf("%w; what has arrived is kept, the same command goes on from there", err)
	}
	return a.Complete(func(part string) error {
		p, err := data.OpenPack(part)
		if err != nil {
			return err
		}
		defer p.Close()
		if p.Hash() != [sha256.Size]byte(d.file.Sha256) {
			return errors.New("the pack that arrived is another one than was asked for")
		}
		return p.Verify()
	})
}

// gather has several workers send pieces until none is missing.
func (d *download) gather(ctx context.Context, a *data.Arrival) error {
	ctx, cancel := context.WithCancel(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	ended := make(chan string)
	broken := make(chan error, 1) // the disk's fault
	at := map[string]bool{}
	ask := time.NewTimer(0)
	defer ask.Stop()
	for {
		if len(a.Missing()) == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-broken:
			return err
		case address := <-ended:
			delete(at, address)
		case <-ask.C:
			ask.Reset(askEvery)
			addresses, err := d.Workers(ctx)
			if err != nil {
				d.Logger.Debug("no coordinator says who has images", "reason", err)
				continue
			}
			for _, address := range addresses {
				if len(at) >= mostSources || !d.willing(address) || at[address] {
					continue
				}
				at[address] = true
				all.Go(func() {
					if err := d.from(ctx, address, a); err != nil {
						select {
						case broken <- err:
						default:
						}
					}
					select {
					case ended <- address:
					case <-ctx.Done():
					}
				})
			}
		}
	}
}

// willing says whether a worker may be asked, and whether anything is left to ask for.
func (d *download) willing(address string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.missing) > 0 && !time.Now().Before(d.resting[address])
}

// from takes pieces from one worker until none is left to ask for or it fails. The error is one of this machine's disk.
func (d *download) from(ctx context.Context, address string, a *data.Arrival) error {
	rest := func(piece int, err error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		if piece >= 0 {
			d.missing = append(d.missing, piece)
		}
		d.resting[address] = time.Now().Add(restAfter)
		d.Logger.Debug("a worker sends no images for now", "address", address, "reason", err)
	}
	conn, hangUp, err := d.Connect(address)
	if err != nil {
		rest(-1, err)
		return nil
	}
	defer hangUp()
	room := make([]byte, 0, data.ArrivalPiece)
	for ctx.Err() == nil {
		piece, ok := d.next()
		if !ok {
			return nil
		}
		from, to := a.Bounds(piece)
		b, err := d.piece(ctx, mppb.NewImagesClient(conn), from, to, room)
		if err != nil {
			rest(piece, err)
			return nil
		}
		if err := a.Put(piece, b); err != nil {
			return err
		}
		d.arrived(to - from)
	}
	return nil
}

func (d *download) next() (piece int, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.missing) == 0 {
		return 0, false
	}
	piece, d.missing = d.missing[0], d.missing[1:]
	return piece, true
}

func (d *download) arrived(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.here += bytes
	if d.Progress != nil {
		d.Progress(d.before+d.here, d.total)
	}
}

// piece receives bytes [from, to) of the pack.
func (d *download) piece(ctx context.Context, worker mppb.ImagesClient, from, to int64, room []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, pieceWithin)
	defer cancel()
	stream, err := worker.Pack(ctx, &mppb.PackRequest{Split: string(d.split), HeadSha256: d.file.HeadSha256, From: uint64(from), Bytes: uint64(to - from)})
	if err != nil {
		return nil, err
	}
	b := room[:0]
	for {
		part, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF) && int64(len(b)) == to-from:
			return b, nil
		case err != nil:
			return nil, fmt.Errorf("after %d of %d bytes: %w", len(b), to-from, err)
		case part.File != nil:
			continue
		case client.Checksum(part.Data) != part.Crc32C:
			return nil, errors.New("bytes changed on their way")
		case int64(len(b)+len(part.Data)) > to-from:
			return nil, errors.New("it sends more than was asked for")
		}
		b = append(b, part.Data...)
	}
}
