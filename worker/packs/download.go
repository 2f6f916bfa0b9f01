package packs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"mp/data"
	"mp/data/pack"
	"mp/internal/atomicfile"
	"mp/internal/transfer"
	"mp/protocol/mppb"
)

// pieceSource is a connection to a peer (a worker or coordinator) or to an object store. It serves
// one piece at a time.
type pieceSource struct {
	name       string
	warnAtOnce bool // warn on the first failure; set for the object store, because only peers are expected to fail
	open       func() (read readPieceFunc, end func() error, err error)
}

// readPieceFunc reads the requested range into buf and verifies its checksum. available has the
// pieces of a source that is still downloading, even after an error, and is nil for other sources.
type readPieceFunc func(ctx context.Context, r *mppb.PackRequest, buf []byte) (available transfer.ChunkSet, err error)

// maxConcurrentPieces is the number of pieces that are transferred concurrently.
const maxConcurrentPieces = 4

var errNoNewPiece = errors.New("it has none of the missing pieces yet")

// download is the state of the download of one pack.
type download struct {
	Config
	split            data.Split
	file             *mppb.PackFile // the pack's size, content hash and header hash (HeadSha256)
	completed, total int64          // bytes of the dataset's completed packs, and of all its packs

	mu sync.Mutex // guards the fields below
	// pieces that no source is working on
	missing []int
	// bytes of this pack
	received     int64
	retryAt      map[string]time.Time // by the name of a failed source
	lastReceived time.Time            // when the last piece was received
	lastWarning  time.Time
}

// run downloads the pack to path and verifies it, unless a valid copy is already there.
func (d *download) run(ctx context.Context, path string) error {
	for {
		if d.isDownloaded(ctx, path) || ctx.Err() != nil {
			return ctx.Err()
		}
		a, err := transfer.OpenChunked(path, int64(d.file.Size), [sha256.Size]byte(d.file.HeadSha256))
		if err == nil {
			return d.downloadAndVerify(ctx, a)
		}
		if !errors.Is(err, atomicfile.ErrBusy) { // ErrBusy: another worker on this machine is downloading the same pack
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// isDownloaded reports whether path already holds a valid copy of the pack, from an earlier call or
// another worker.
func (d *download) isDownloaded(ctx context.Context, path string) bool {
	p, err := pack.Open(path)
	if err != nil {
		return false
	}
	defer p.Close()
	return p.HeaderHash() == [sha256.Size]byte(d.file.HeadSha256) && d.Cache.verifyOnce(ctx, p, p.CheckAll) == nil
}

// downloadAndVerify downloads the missing pieces of the partial file a, verifies it, and renames it
// to its final path. It returns errCorruptDownload if the verification fails.
func (d *download) downloadAndVerify(ctx context.Context, a *transfer.ChunkedFile) error {
	d.missing = a.Missing()
	d.received = int64(d.file.Size)
	d.lastReceived = time.Now()
	for _, i := range d.missing {
		from, to := a.Bounds(i)
		d.received -= to - from
	}
	// Workers that start together take the pieces after the first in different orders, so that they have some to exchange.
	rest := d.missing[min(1, len(d.missing)):]
	order := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 0)) // does not affect the file
	order.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	if err := d.downloadPieces(ctx, a); err != nil {
		a.Close()
		return fmt.Errorf("%w; the partial download is kept and will be resumed", err)
	}
	return a.Complete(func(part string) error {
		if err := d.verify(ctx, a, part); err != nil {
			d.Logger.Debug("invalid download", "reason", err) // the remedy in err applies only to local packs
			return cmp.Or(ctx.Err(), errCorruptDownload)
		}
		return nil
	})
}

// verify checks the hash and the checksums of the downloaded pack at path, and drops the damaged pieces from a.
func (d *download) verify(ctx context.Context, a *transfer.ChunkedFile, path string) error {
	p, err := pack.Open(path)
	if err != nil {
		return err
	}
	defer p.Close()
	if p.Hash() != [sha256.Size]byte(d.file.Sha256) {
		return errors.New("the downloaded pack does not have the expected hash")
	}
	if err = d.Cache.verifyOnce(ctx, p, p.VerifyContext); errors.Is(err, data.ErrData) {
		p.ForEachDamagedRange(a.Forget)
	}
	return err
}

// downloadPieces downloads from several sources concurrently until no piece is missing. It prefers
// the object store (d.Stored) to peers, which have other work to do. Without an object store, it
// returns errNoSource after stallTimeout without a piece.
func (d *download) downloadPieces(ctx context.Context, a *transfer.ChunkedFile) error {
	ctx, fail := context.WithCancelCause(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer fail(nil)
	ended := make(chan string, maxConcurrentPieces)
	found := make(chan []pieceSource)
	wg.Go(func() { d.pollPeers(ctx, found) })
	var stored, peers []pieceSource
	if d.Stored != nil {
		stored = d.Stored.pieceSources()
	}
	for busy := map[string]bool{}; len(a.Missing()) > 0; {
		for _, s := range slices.Concat(stored, peers) {
			if len(busy) >= maxConcurrentPieces || busy[s.name] || !d.canStart(s) {
				continue
			}
			busy[s.name] = true
			wg.Go(func() {
				if err := d.downloadFrom(ctx, s, a); err != nil {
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
		case <-time.After(busyBackoff):
		}
		d.mu.Lock()
		stalled := len(busy) == 0 && d.Stored == nil && time.Since(d.lastReceived) > stallTimeout
		d.mu.Unlock()
		if stalled {
			return errNoSource
		}
	}
	return nil
}

// pollPeers periodically sends the current list of peers to found, until ctx is done.
func (d *download) pollPeers(ctx context.Context, found chan<- []pieceSource) {
	var all []pieceSource
	for ctx.Err() == nil {
		if peers, err := d.Peers(ctx); err != nil {
			d.Logger.Debug("cannot list dataset sources", "reason", err)
		} else {
			all = nil
			for _, p := range peers {
				all = append(all, p.pieceSource())
			}
		}
		select {
		case found <- all:
		case <-ctx.Done():
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
		}
	}
}

// canStart reports whether there are unassigned pieces and s is not backing off.
func (d *download) canStart(s pieceSource) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.missing) > 0 && !time.Now().Before(d.retryAt[s.name])
}

// downloadFrom downloads pieces from one source until none is unassigned or the source fails. It
// returns only local disk errors.
func (d *download) downloadFrom(ctx context.Context, s pieceSource, a *transfer.ChunkedFile) error {
	read, closeSource, err := s.open()
	if err != nil {
		d.backOff(s, err)
		return nil
	}
	defer closeSource()
	buf := make([]byte, min(transfer.ChunkSize, d.file.Size))
	var available transfer.ChunkSet
	for ctx.Err() == nil {
		piece, ok := d.nextPiece(available)
		if !ok {
			if available != nil {
				d.backOff(s, errNoNewPiece)
			}
			return nil
		}
		from, to := a.Bounds(piece)
		readCtx, cancel := transfer.WithIdleTimeout(ctx, pieceIdleTimeout)
		request := &mppb.PackRequest{Split: string(d.split), HeadSha256: d.file.HeadSha256, From: uint64(from), Bytes: uint64(to - from)}
		wasGuess := available == nil
		available, err = read(readCtx, request, buf[:to-from])
		cancel()
		if err != nil && wasGuess && available != nil && !available.Has(piece) {
			d.requeue(piece)
			continue
		}
		if err != nil {
			if ctx.Err() == nil {
				d.backOff(s, err, piece)
			}
			return nil
		}
		if err := a.Put(piece, buf[:to-from]); err != nil {
			return err
		}
		d.recordProgress(to - from)
	}
	return nil
}

// backOff suspends a failed source and requeues its piece, if any. Warnings are rate limited.
func (d *download) backOff(s pieceSource, err error, piece ...int) {
	d.requeue(piece...)
	delay := sourceBackoff
	if status.Code(err) == codes.ResourceExhausted || errors.Is(err, errNoNewPiece) {
		delay = busyBackoff
	}
	d.mu.Lock()
	d.retryAt[s.name] = time.Now().Add(delay)
	log := d.Logger.Debug
	deservesWarning := s.warnAtOnce || time.Since(d.lastReceived) >= warnInterval
	if deservesWarning && time.Since(d.lastWarning) >= warnInterval {
		log = d.Logger.Warn
		d.lastWarning = time.Now()
	}
	d.mu.Unlock()
	log("dataset download failed; retrying", "from", s.name, "reason", err)
}

func (d *download) requeue(pieces ...int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.missing = append(d.missing, pieces...)
}

// nextPiece assigns a missing piece to the caller: one of available, unless that is nil. ok is false if there is none.
func (d *download) nextPiece(available transfer.ChunkSet) (piece int, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.IndexFunc(d.missing, func(piece int) bool { return available == nil || available.Has(piece) })
	if i < 0 {
		return 0, false
	}
	piece = d.missing[i]
	d.missing[i] = d.missing[0]
	d.missing = d.missing[1:]
	return piece, true
}

// recordProgress counts the bytes of a received piece and calls d.Progress.
func (d *download) recordProgress(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.received += bytes
	d.lastReceived = time.Now()
	if d.Progress != nil {
		d.Progress(d.completed+d.received, d.total)
	}
}
