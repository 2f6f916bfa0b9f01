package data

import "math"

// mixture decides which image a draw shows when a fixed fraction of each batch comes from a second source. Each source is an endless
// sequence of permutations that continues across epochs, so no image repeats before its source has shown all others.
type mixture struct {
	images   int // of the second source
	fraction float64
}

// WithExtra returns a sampler with the same draws, of which floor(fraction * size) of each batch, evenly spaced, show a second source.
// Its images are numbered from s.ListLen() on. The error is ErrData.
func (s *Sampler) WithExtra(images int, fraction float64) (*Sampler, error) {
	mixed := *s
	mixed.extra, mixed.shuffle = &mixture{images, fraction}, false // draws are positions; the sources are shuffled
	switch batch := min(s.batch, s.n); {
	case images < 1 || images > math.MaxInt32-s.list:
		return nil, Errorf("sample %d extra images: need 1 to %d", images, math.MaxInt32-s.list)
	case !(fraction < 1) || mixed.extra.of(batch) < 1:
		return nil, Errorf("--extra-fraction %g of a batch of %d images: each source needs at least one image", fraction, batch)
	}
	return &mixed, nil
}

// of is the number of extra images in a batch.
func (m *mixture) of(batch int) int { return int(m.fraction * float64(batch)) }

// mixed is the image at a position of an epoch.
func (s *Sampler) mixed(epoch, position int) int32 {
	m, step, i := s.extra, position/s.batch, position%s.batch
	size := min(s.batch, s.n-step*s.batch)
	perEpoch := s.n/s.batch*m.of(s.batch) + m.of(s.n%s.batch)
	within := i * m.of(size) / size
	before := epoch*perEpoch + step*m.of(s.batch) + within // extra images
	turn := func(source uint64, k, n int) uint64 {
		p := keyedPermutation(n, []uint64{s.seed, uint64(k / n), source, purposeSource})
		return p.At(uint64(k % n))
	}
	if (i+1)*m.of(size)/size > within {
		return int32(s.list) + int32(turn(1, before, m.images))
	}
	return s.image(turn(0, epoch*s.n+position-before, s.n))
}
