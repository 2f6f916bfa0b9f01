package eval

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"image"
	"path/filepath"
	"slices"

	"golang.org/x/sync/errgroup"

	"mp/data"
	"mp/data/augment"
	"mp/data/container"
	"mp/data/pack"
	"mp/run/job"
)

// Batch is a batch of preprocessed images.
type Batch struct {
	Images []Image
	Pixels [][]byte // for each network: RGB bytes [N S S 3] at its size

	// Exact, if not nil, has the same images from 0 to 1 before rounding to 8 bits; see ExactFor.
	Exact   []float32
	isExact []bool // by network
}

// Labels returns the images' labels.
func (b Batch) Labels() []int64 {
	labels := make([]int64, len(b.Images))
	for i, m := range b.Images {
		labels[i] = int64(m.Label)
	}
	return labels
}

// Image returns image i as preprocessed for the given network.
func (b Batch) Image(network, i int) []byte { return Row(b.Pixels[network], len(b.Images), i) }

// Read preprocesses images in parallel. It returns a batch of the readable ones, and an error for
// each of the others.
func (s *Session) Read(ctx context.Context, images []Image) (Batch, []error, error) {
	var transforms []augment.EvalTransform
	for _, n := range s.Networks {
		transforms = append(transforms, n.Transform)
	}

	pixels := make([][][]byte, len(images))
	errs := make([]error, len(images))
	exact := make([][]float32, len(images))
	images = slices.Clone(images)
	err := data.Parallel(ctx, len(images), func(i int) {
		m := images[i].load()
		pixels[i], errs[i] = m.Read(transforms...)
		if errs[i] == nil && s.OriginalSize > 0 {
			pixels[i][0], errs[i] = s.readOriginal(m)
		}
		if errs[i] == nil {
			exact[i], errs[i] = s.readExact(m, pixels[i])
		}
		if errs[i] == nil && m.facts == nil {
			images[i].facts = s.wanted.collect(m)
		}
	})
	if err != nil {
		return Batch{}, nil, err
	}

	b := Batch{Pixels: make([][]byte, len(transforms)), isExact: s.isExact}
	var unreadable []error
	for i, m := range images {
		if errs[i] != nil {
			unreadable = append(unreadable, errs[i])
			continue
		}
		b.Images = append(b.Images, m)
		b.Exact = append(b.Exact, exact[i]...)
		for k := range transforms {
			b.Pixels[k] = append(slices.Grow(b.Pixels[k], (len(images)-i)*len(pixels[i][k])), pixels[i][k]...)
		}
	}
	return b, unreadable, nil
}

// Batches calls visit with the images in order, size at a time, and decodes the next batch
// concurrently. Unreadable images move from Images to Unreadable, and later images fill their
// places in the batch.
func (s *Session) Batches(ctx context.Context, size int, visit func(Batch) error) error {
	s.messages.flush()
	PlanReads(s.Images, container.OnePass)

	batches := make(chan Batch)
	g, ctx := errgroup.WithContext(ctx)
	var unreadable []error

	g.Go(func() error {
		defer close(batches)
		for remaining := s.Images; len(remaining) > 0; {
			b := Batch{Pixels: make([][]byte, len(s.Networks)), isExact: s.isExact}
			for len(remaining) > 0 && len(b.Images) < size {
				n := min(size-len(b.Images), len(remaining))
				more, failed, err := s.Read(ctx, remaining[:n])
				if err != nil {
					return err
				}
				remaining = remaining[n:]
				unreadable = append(unreadable, failed...)
				b.Images = append(b.Images, more.Images...)
				b.Exact = append(b.Exact, more.Exact...)
				for k, pixels := range more.Pixels {
					if b.Pixels[k] != nil {
						pixels = append(b.Pixels[k], pixels...)
					}
					b.Pixels[k] = pixels
				}
			}

			if len(b.Images) == 0 {
				break
			}
			select {
			case batches <- b:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})

	var readable []Image
	g.Go(func() error {
		for b := range batches {
			readable = append(readable, b.Images...)
			if err := visit(b); err != nil {
				return err
			}
		}
		return nil
	})

	if err := g.Wait(); err != nil {
		return err
	}

	s.wanted = wantedFacts{}
	s.Images = readable
	s.Unreadable = append(s.Unreadable, unreadable...)
	return nil
}

// Hash sets s.SHA256 from the images' names, labels and pixels. Call it after Batches has dropped
// the unreadable images.
func (s *Session) Hash(ctx context.Context) error {
	digests := make([][]byte, len(s.Images))
	s.imageSizes = make([]image.Point, len(s.Images))
	PlanReads(slices.DeleteFunc(slices.Clone(s.Images), Image.hasDigest), container.OnePass)
	err := data.Parallel(ctx, len(digests), func(i int) {
		m := s.Images[i]
		if !m.hasDigest() {
			m.facts = wantedFacts{digest: true}.collect(m)
		}
		digests[i] = m.facts.digest
		s.imageSizes[i] = m.facts.size
	})
	if err != nil {
		return err
	}

	h := sha256.New()
	for i, m := range s.Images {
		fmt.Fprintf(h, "%s\x00%d\n%s", filepath.Base(m.Name), m.Label, digests[i])
	}
	s.SHA256 = hex.EncodeToString(h.Sum(nil))
	return nil
}

// Scan reads every image once in advance, to drop the unreadable ones, set SHA256 and check for
// duplicates.
func (s *Session) Scan(ctx context.Context) error {
	const batch = 64
	s.wanted = wantedFacts{digest: true, records: s.listSplitRecords()}
	keepImages(s.Images)
	if _, err := s.visitInStorageOrder(ctx, batch, func(Batch) error { return nil }); err != nil {
		return err
	}
	if err := s.Hash(ctx); err != nil {
		return err
	}
	if err := s.checkDuplicates(ctx); err != nil {
		return err
	}

	PlanReads(s.Images, container.SeveralPasses) // for those without room for a copy
	return nil
}

// Skipped returns the error messages of Unreadable. The result is never nil.
func (s *Session) Skipped() []string {
	out := []string{}
	for _, err := range s.Unreadable {
		out = append(out, err.Error())
	}
	return out
}

// UnreadableError returns an error that lists the unreadable images, or nil if there are none.
func (s *Session) UnreadableError() error {
	switch n := len(s.Unreadable); {
	case n == 0:
		return nil
	case len(s.Images) == 0:
		return fmt.Errorf("%w: none of the images could be read:\n%w", data.ErrData, errors.Join(s.Unreadable...))
	default:
		return fmt.Errorf("%w: %d of %d images could not be read and were skipped:\n%w",
			data.ErrData, n, n+len(s.Images), errors.Join(s.Unreadable...))
	}
}

// CheckUnreadable returns an error if more images are unreadable than training tolerates, which is
// the run's --skip-bad or its default. Fewer cause a warning.
func (s *Session) CheckUnreadable() error {
	allowed, err := pack.ParseSkipBad(cmp.Or(s.firstJob().SkipBad, job.DefaultSkipBad))
	n := len(s.Unreadable)
	switch {
	case err != nil || n == 0:
		return err
	case len(s.Images) == 0:
		return s.UnreadableError()
	case n > allowed.Limit(s.Total):
		return fmt.Errorf("%w: %d of %d images cannot be read: replace or remove them, with their rows in any table:\n%w",
			data.ErrData, n, n+len(s.Images), errors.Join(s.Unreadable[:min(n, 20)]...))
	}
	s.warn("skipped %d of %d images that cannot be read, such as %v", n, n+len(s.Images), s.Unreadable[0])
	return nil
}
