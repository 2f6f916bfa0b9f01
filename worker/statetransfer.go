package worker

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"sync"
	"unsafe"

	"mp/allreduce"
	"mp/ops"
	"mp/protocol/client"
	"mp/protocol/mppb"
	"mp/run/checkpoint"
	"mp/run/metrics/score"
	"mp/worker/train"
)

// A snapshot is a serialized copy of the training state. It is downloaded in parts: here, chunks of mppb.PartBytes bytes.

const (
	// partsPerRequest is large enough to hide a round trip, and small enough to spread the load over the sources.
	partsPerRequest = 16
	// maxStateBytes exceeds the state of any supported model. A larger size is a protocol error.
	maxStateBytes = 64 << 30
	// maxQueueBytes limits the queued sums. Beyond it, the group waits for the download.
	maxQueueBytes = 1 << 30
)

// stateSource is a member that serves a snapshot.
type stateSource struct {
	rank   int
	member *mppb.Member
}

// stateTransfer downloads a snapshot from peers, and queues the commits that the group makes meanwhile.
// It continues across views as long as it misses no commit.
type stateTransfer struct {
	snapshotPos train.Position
	queuedPos   train.Position // the position after the queue is applied
	queue       []queuedCommit
	spool       checkpoint.Spool // stores the snapshot and the queue
	onProgress  func()

	mu        sync.Mutex
	digest    []byte // SHA-256 of the snapshot; nil until the first part arrives
	size      uint64
	data      *checkpoint.Buffer
	parts     []partState
	remaining int // parts that have not arrived
}

type partState uint8

const (
	partMissing   partState = iota // no source is sending it
	partRequested                  // claimed by a source, not received yet
	partReceived
)

// queuedCommit is an update, given by its all-reduced gradients, or, if sum is nil, a validation.
type queuedCommit struct {
	sum         []checkpoint.Tensor // one tensor, in the spool
	sampleState []int32             // the result of gatherSampleState

	val         score.BatchMetrics
	heldOut     train.HeldOutMetrics
	classMetric float64
}

func newStateTransfer(pos train.Position, spool checkpoint.Spool, onProgress func()) *stateTransfer {
	return &stateTransfer{snapshotPos: pos, queuedPos: pos, spool: spool, onProgress: onProgress}
}

// fetch downloads the missing parts from all sources in parallel, and returns the verified snapshot. The parts of a failed
// source go to the others. Received parts are kept for another call if all sources fail or ctx is canceled. The error wraps
// an *allreduce.PeerError for each failed source.
func (t *stateTransfer) fetch(ctx context.Context, dialer peerDialer, job string, view uint64, sources []stateSource) (*train.Snapshot, error) {
	var failures []error
	for len(sources) > 0 && !t.isComplete() {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !t.isSizeKnown() { // The first part has the number of parts.
			if err := t.fetchFrom(ctx, dialer, job, view, sources[0], true); err != nil {
				failures = append(failures, err)
				sources = sources[1:]
			}
			continue
		}
		errs := make([]error, len(sources))
		var wg sync.WaitGroup
		for i, source := range sources {
			wg.Go(func() { errs[i] = t.fetchFrom(ctx, dialer, job, view, source, false) })
		}
		wg.Wait()
		var healthy []stateSource
		for i, source := range sources {
			if errs[i] == nil {
				healthy = append(healthy, source)
			} else {
				failures = append(failures, errs[i])
			}
		}
		sources = healthy
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if !t.isComplete() {
		return nil, fmt.Errorf("copy the state after update %d: %w", t.snapshotPos.Step, errors.Join(failures...))
	}
	return t.verifyAndDecode()
}

// verifyAndDecode returns the downloaded snapshot. After a checksum mismatch it discards the download.
func (t *stateTransfer) verifyAndDecode() (*train.Snapshot, error) {
	step := t.snapshotPos.Step
	hash := sha256.New()
	_, _ = t.data.WriteTo(hash) // Writing to a hash cannot fail.
	if got := hash.Sum(nil); !bytes.Equal(got, t.digest) {
		defer t.discardParts()
		return nil, fmt.Errorf("copy the state after update %d: checksum mismatch: its SHA-256 is %x, not %x", step, got, t.digest)
	}
	s, err := decodeSnapshot(t.data.Bytes())
	if err != nil {
		return nil, fmt.Errorf("copy the state after update %d: %w", step, err)
	}
	if s.Position != t.snapshotPos {
		return nil, fmt.Errorf("copy the state after update %d: received the state after update %d", step, s.Position.Step)
	}
	for _, tensors := range [][]checkpoint.Tensor{s.State.Model, s.State.Optimizer, s.History.Best.Weights} {
		// Keep the buffer's file mapped for as long as the tensors point into it.
		t.data.Attach(tensors)
	}
	return s, nil
}

// fetchFrom downloads ranges of parts from one source until none is unclaimed, or with onlyFirst just the first part.
func (t *stateTransfer) fetchFrom(ctx context.Context, dialer peerDialer, job string, view uint64, source stateSource, onlyFirst bool) error {
	peerError := func(kind string, err error) error {
		return &allreduce.PeerError{Rank: source.rank, Kind: kind, Err: fmt.Errorf("copy state from %s: %w", source.member.Name, err)}
	}
	peer, closeConn, err := dialer.dial(source.member)
	if err != nil {
		return peerError(allreduce.KindConnection, err)
	}
	defer closeConn()
	pos := t.snapshotPos
	for {
		first := 0
		end := 1
		if !onlyFirst {
			if first, end = t.claimRange(); first == end {
				return nil
			}
		}
		kind, err := t.fetchRange(ctx, peer, &mppb.StateRequest{
			Job: job, View: view, Update: uint64(pos.Step), Validated: uint32(pos.Epoch), Replay: uint32(pos.Replay),
			First: uint32(first), Last: uint32(end),
		})
		t.releaseRange(first, end)
		if err != nil {
			return peerError(kind, err)
		}
		if onlyFirst {
			return nil
		}
	}
}

// fetchRange receives the parts of one request. On error, kind is the allreduce.PeerError.Kind.
func (t *stateTransfer) fetchRange(ctx context.Context, peer mppb.PeerClient, r *mppb.StateRequest) (kind string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := peer.State(ctx, r)
	if err != nil {
		return allreduce.KindConnection, err
	}
	for next := r.First; ; next++ {
		p, err := stream.Recv()
		if err == io.EOF && next == r.Last {
			return "", nil
		}
		if err != nil {
			return allreduce.KindConnection, fmt.Errorf("part %d: %w", next, err)
		}
		if p.Number != next || next >= r.Last {
			return allreduce.KindProtocol, fmt.Errorf("received part %d instead of %d", p.Number, next)
		}
		if got := client.Checksum(p.Data); got != p.Crc32C {
			return allreduce.KindChecksum, fmt.Errorf("checksum mismatch: part %d has %08x, not %08x", next, got, p.Crc32C)
		}
		if kind, err := t.storePart(p); err != nil {
			return kind, err
		}
		t.onProgress()
	}
}

// storePart stores a part whose CRC has been verified. The first part determines the snapshot's size and digest.
func (t *stateTransfer) storePart(p *mppb.StatePart) (kind string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.digest == nil {
		validSize := p.Size > 0 && p.Size <= maxStateBytes
		validCount := uint64(p.Parts) == (p.Size+mppb.PartBytes-1)/mppb.PartBytes
		if !validSize || !validCount || len(p.Sha256) != sha256.Size {
			return allreduce.KindProtocol, fmt.Errorf("invalid state: %d bytes in %d parts with a hash of %d bytes", p.Size, p.Parts, len(p.Sha256))
		}
		t.digest = bytes.Clone(p.Sha256)
		t.size = p.Size
		t.data = t.spool.NewBuffer(int64(p.Size))
		t.parts = make([]partState, p.Parts)
		t.remaining = int(p.Parts)
	}
	if !bytes.Equal(t.digest, p.Sha256) || p.Size != t.size {
		return allreduce.KindChecksum, fmt.Errorf("its state has SHA-256 %x, but other workers' has %x", p.Sha256, t.digest)
	}
	offset := int(p.Number) * mppb.PartBytes
	if offset >= int(t.size) || len(p.Data) != min(mppb.PartBytes, int(t.size)-offset) {
		return allreduce.KindProtocol, fmt.Errorf("part %d has %d bytes", p.Number, len(p.Data))
	}
	_, _ = t.data.WriteAt(p.Data, int64(offset)) // On a disk error the buffer falls back to memory.
	if t.parts[p.Number] != partReceived {
		t.parts[p.Number] = partReceived
		t.remaining--
	}
	return "", nil
}

// claimRange marks a range of missing parts as requested. The range is empty if no part is missing.
func (t *stateTransfer) claimRange() (first, end int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for first < len(t.parts) && t.parts[first] != partMissing {
		first++
	}
	limit := min(first+partsPerRequest, len(t.parts))
	for end = first; end < limit && t.parts[end] == partMissing; end++ {
		t.parts[end] = partRequested
	}
	return first, end
}

// releaseRange marks the parts of a range that did not arrive as missing again.
func (t *stateTransfer) releaseRange(first, end int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := first; i < min(end, len(t.parts)); i++ {
		if t.parts[i] == partRequested {
			t.parts[i] = partMissing
		}
	}
}

func (t *stateTransfer) isSizeKnown() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.digest != nil
}

func (t *stateTransfer) isComplete() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.digest != nil && t.remaining == 0
}

func (t *stateTransfer) discardParts() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.digest = nil
	t.data = nil
	t.parts = nil
	t.remaining = 0
}

// isQueueFull reports whether another sum of n elements would exceed maxQueueBytes. Four commits always fit.
func (t *stateTransfer) isQueueFull(n int) bool {
	return (len(t.queue)+1)*4*n > maxQueueBytes && len(t.queue) >= 4
}

// enqueueUpdate queues a copy of the sum of an update that leads to the position next.
func (t *stateTransfer) enqueueUpdate(sum []float32, sampleState []int32, next train.Position) {
	t.queue = append(t.queue, queuedCommit{sum: t.spool.Copy([]checkpoint.Tensor{{Data: ops.BytesOf(sum)}}), sampleState: sampleState})
	t.queuedPos = next
}

// enqueueValidation queues the result of a validation.
func (t *stateTransfer) enqueueValidation(val score.BatchMetrics, heldOut train.HeldOutMetrics, classMetric float64) {
	t.queue = append(t.queue, queuedCommit{val: val, heldOut: heldOut, classMetric: classMetric})
	t.queuedPos.Epoch++
}

// apply performs the commit on r.
func (c queuedCommit) apply(r *train.Replica) error {
	if c.sum == nil {
		return r.CommitValidation(c.val, c.heldOut, c.classMetric)
	}
	defer checkpoint.Release(c.sum...)
	data := c.sum[0].Data
	_, err := r.Stepper.Commit(unsafe.Slice((*float32)(unsafe.Pointer(&data[0])), len(data)/4), c.sampleState)
	return err
}
