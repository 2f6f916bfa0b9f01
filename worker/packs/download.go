package packs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"mp/data"
	"mp/data/pack"
	"mp/internal/atomicfile"
	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// source is where pieces come from, one at a time.
type source struct {
	name  string
	vital bool // people hear at once when it fails: peers come and go, a store should not
	open  func() (read readPiece, end func() error, err error)
}

// readPiece fills into with what is asked for, and checks that it has not changed on its way.
type readPiece func(ctx context.Context, r *mppb.PackRequest, into []byte) error

// mostSources is how many pieces are on their way at a time.
const mostSources = 4

// download is one pack on its way.
type download struct {
	Config
	split         data.Split
	file          *mppb.PackFile
	before, total int64 // bytes of packs that are here, and of all

	mu      sync.Mutex // guards what follows
	missing []int
	here    int64
	resting map[string]time.Time // sources that failed, until when they are left alone
	arrival time.Time            // of the last piece
	warned  time.Time
}

// run takes the pack in, unless it is here, and checks it to the last bit.
func (d *download) run(ctx context.Context, path string) error {
	for {
		if d.there(ctx, path) || ctx.Err() != nil {
			return ctx.Err()
		}
		a, err := transfer.OpenArrival(path, int64(d.file.Size), [sha256.Size]byte(d.file.HeadSha256))
		if err == nil {
			return d.take(ctx, a)
		}
		if !errors.Is(err, atomicfile.ErrBusy) { // another worker of this machine fetches the same
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// there says whether an earlier call, or another worker, has brought the pack, and it is intact.
func (d *download) there(ctx context.Context, path string) bool {
	p, err := pack.Open(path)
	if err != nil {
		return false
	}
	defer p.Close()
	return p.HeadSum() == [sha256.Size]byte(d.file.HeadSha256) && p.CheckAll(ctx) == nil
}

func (d *download) take(ctx context.Context, a *transfer.Arrival) error {
	d.missing, d.here, d.arrival = a.Missing(), int64(d.file.Size), time.Now()
	for _, i := range d.missing {
		from, to := a.Bounds(i)
		d.here -= to - from
	}
	if err := d.gather(ctx, a); err != nil {
		a.Close()
		return fmt.Errorf("%w; the partial download is kept and will be resumed", err)
	}
	return a.Complete(func(part string) error {
		if err := d.verify(part); err != nil {
			d.Logger.Debug("invalid download", "reason", err) // its advice is for local packs
			return errBadCopy
		}
		return nil
	})
}

func (d *download) verify(path string) error {
	p, err := pack.Open(path)
	if err != nil {
		return err
	}
	defer p.Close()
	if p.Hash() != [sha256.Size]byte(d.file.Sha256) {
		return errors.New("the downloaded pack does not have the expected hash")
	}
	return p.Verify()
}

// gather has several sources send pieces until none is missing. A store comes before peers, which have other work.
func (d *download) gather(ctx context.Context, a *transfer.Arrival) error {
	ctx, fail := context.WithCancelCause(ctx)
	var all sync.WaitGroup
	defer all.Wait()
	defer fail(nil)
	ended, found := make(chan string, mostSources), make(chan []source)
	all.Go(func() { d.findPeers(ctx, found) })
	var stored, peers []source
	if d.Stored != nil {
		stored = d.Stored.sources()
	}
	for busy := map[string]bool{}; len(a.Missing()) > 0; {
		for _, s := range slices.Concat(stored, peers) {
			if len(busy) >= mostSources || busy[s.name] || !d.willing(s) {
				continue
			}
			busy[s.name] = true
			all.Go(func() {
				if err := d.from(ctx, s, a); err != nil {
					fail(err)
				}
				ended <- s.name
			})
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case name := <-ended:
			delete(busy, name)
		case peers = <-found:
		case <-time.After(restAfter):
		}
		d.mu.Lock()
		stalled := len(busy) == 0 && d.Stored == nil && time.Since(d.arrival) > stallAfter
		d.mu.Unlock()
		if stalled {
			return errNoSource
		}
	}
	return nil
}

// findPeers says who there is, again and again until ctx ends.
func (d *download) findPeers(ctx context.Context, found chan<- []source) {
	var all []source
	for ctx.Err() == nil {
		if peers, err := d.Peers(ctx); err != nil {
			d.Logger.Debug("cannot list dataset sources", "reason", err)
		} else {
			all = nil
			for _, p := range peers {
				all = append(all, p.source())
			}
		}
		select {
		case found <- all:
		case <-ctx.Done():
		}
		select {
		case <-time.After(askEvery):
		case <-ctx.Done():
		}
	}
}

// willing says whether a source may be asked, and whether anything is left to ask for.
func (d *download) willing(s source) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.missing) > 0 && !time.Now().Before(d.resting[s.name])
}

// from takes pieces from one source until none is left to ask for or it fails. The error is one of this machine's disk.
func (d *download) from(ctx context.Context, s source, a *transfer.Arrival) error {
	read, end, err := s.open()
	if err != nil {
		d.rest(s, err)
		return nil
	}
	defer end()
	room := make([]byte, transfer.ArrivalPiece)
	for ctx.Err() == nil {
		piece, ok := d.next()
		if !ok {
			return nil
		}
		from, to := a.Bounds(piece)
		reading, cancel := transfer.WithIdleTimeout(ctx, pieceWithin)
		err := read(reading, &mppb.PackRequest{Split: string(d.split), HeadSha256: d.file.HeadSha256, From: uint64(from), Bytes: uint64(to - from)}, room[:to-from])
		cancel()
		if err != nil {
			if ctx.Err() == nil {
				d.rest(s, err, piece)
			}
			return nil
		}
		if err := a.Put(piece, room[:to-from]); err != nil {
			return err
		}
		d.arrived(to - from)
	}
	return nil
}

// rest leaves a source alone that has failed, and its piece to others.
func (d *download) rest(s source, err error, piece ...int) {
	d.mu.Lock()
	d.missing, d.resting[s.name] = append(d.missing, piece...), time.Now().Add(restAfter)
	tell := d.Logger.Debug
	if (s.vital || time.Since(d.arrival) >= warnEvery) && time.Since(d.warned) >= warnEvery {
		tell, d.warned = d.Logger.Warn, time.Now()
	}
	d.mu.Unlock()
	tell("dataset download failed; retrying", "from", s.name, "reason", err)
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
	d.here, d.arrival = d.here+bytes, time.Now()
	if d.Progress != nil {
		d.Progress(d.before+d.here, d.total)
	}
}
