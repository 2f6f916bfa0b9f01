package eval

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sync/errgroup"

	"mp/data"
	"mp/data/augment"
	"mp/data/pack"
	"mp/job"
)

// Batch is preprocessed images.
type Batch struct {
	Images []Image
	Pixels [][]byte // for each network: RGB bytes [N S S 3] at its size
}

// Labels returns the images' labels.
func (b Batch) Labels() []int64 {
	labels := make([]int64, len(b.Images))
	for i, m := range b.Images {
		labels[i] = int64(m.Label)
	}
	return labels
}

// Image returns image i as a network sees it.
func (b Batch) Image(network, i int) []byte { return Row(b.Pixels[network], len(b.Images), i) }

// Read preprocesses images on all processors. It returns those that can be read, and an error for each of the others.
func (s *Session) Read(ctx context.Context, images []Image) (Batch, []error, error) {
	var views []augment.View
	for _, n := range s.Networks {
		views = append(views, n.View)
	}
	pixels, errs := make([][][]byte, len(images)), make([]error, len(images))
	if err := data.Parallel(ctx, len(images), func(i int) { pixels[i], errs[i] = images[i].Read(views...) }); err != nil {
		return Batch{}, nil, err
	}
	b := Batch{Pixels: make([][]byte, len(views))}
	var unreadable []error
	for i, m := range images {
		if errs[i] != nil {
			unreadable = append(unreadable, errs[i])
			continue
		}
		b.Images = append(b.Images, m)
		for k := range views {
			b.Pixels[k] = append(b.Pixels[k], pixels[i][k]...)
		}
	}
	return b, unreadable, nil
}

// Batches calls visit with the images in order, size at a time, while the next batch is decoded. Unreadable images move from Images to
// Unreadable and leave no gap in a batch.
func (s *Session) Batches(ctx context.Context, size int, visit func(Batch) error) error {
	s.start()
	batches := make(chan Batch)
	all, ctx := errgroup.WithContext(ctx)
	var unreadable []error
	all.Go(func() error {
		defer close(batches)
		for rest := s.Images; len(rest) > 0; {
			b := Batch{Pixels: make([][]byte, len(s.Networks))}
			for len(rest) > 0 && len(b.Images) < size {
				n := min(size-len(b.Images), len(rest))
				more, bad, err := s.Read(ctx, rest[:n])
				if err != nil {
					return err
				}
				rest, unreadable, b.Images = rest[n:], append(unreadable, bad...), append(b.Images, more.Images...)
				for k, pixels := range more.Pixels {
					b.Pixels[k] = append(b.Pixels[k], pixels...)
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
	all.Go(func() error {
		for b := range batches {
			readable = append(readable, b.Images...)
			if err := visit(b); err != nil {
				return err
			}
		}
		return nil
	})
	if err := all.Wait(); err != nil {
		return err
	}
	s.Images, s.Unreadable = readable, append(s.Unreadable, unreadable...)
	return nil
}

// Hash sets SHA256 for the images that Batches has left.
func (s *Session) Hash(ctx context.Context) error {
	digests := make([][]byte, len(s.Images))
	if err := data.Parallel(ctx, len(digests), func(i int) { digests[i] = s.Images[i].digest() }); err != nil {
		return err
	}
	h := sha256.New()
	for i, m := range s.Images {
		fmt.Fprintf(h, "%s\x00%d\n%s", filepath.Base(m.Name), m.Label, digests[i])
	}
	s.SHA256 = hex.EncodeToString(h.Sum(nil))
	return nil
}

// Scan reads every image once, to drop the unreadable ones, set SHA256 and check for duplicates before the real work starts.
func (s *Session) Scan(ctx context.Context) error {
	const batch = 64
	if err := s.Batches(ctx, batch, func(Batch) error { return nil }); err != nil {
		return err
	}
	return cmp.Or(s.Hash(ctx), s.checkDuplicates(ctx))
}

// Skipped returns the messages of Unreadable; never nil.
func (s *Session) Skipped() []string {
	out := []string{}
	for _, err := range s.Unreadable {
		out = append(out, err.Error())
	}
	return out
}

// UnreadableError lists the images that could not be read; nil if there are none.
func (s *Session) UnreadableError() error {
	switch n := len(s.Unreadable); {
	case n == 0:
		return nil
	case len(s.Images) == 0:
		return fmt.Errorf("%w: none of the images could be read:\n%w", data.ErrData, errors.Join(s.Unreadable...))
	default:
		return fmt.Errorf("%w: %d of %d images could not be read and were skipped:\n%w", data.ErrData, n, n+len(s.Images), errors.Join(s.Unreadable...))
	}
}

// CheckUnreadable accepts, with a warning, as many unreadable images as training does: the run's --skip-bad, or its default.
func (s *Session) CheckUnreadable() error {
	allowed, err := pack.ParseSkipBad(cmp.Or(s.firstJob().SkipBad, job.SkipBadShare))
	n := len(s.Unreadable)
	switch {
	case err != nil || n == 0:
		return err
	case len(s.Images) == 0:
		return s.UnreadableError()
	case n > allowed.Of(s.Total):
		return fmt.Errorf("%w: %d of %d images cannot be read: replace or remove them:\n%w", data.ErrData, n, n+len(s.Images), errors.Join(s.Unreadable[:min(n, 20)]...))
	}
	s.warn("skipped %d of %d images that cannot be read, such as %v", n, n+len(s.Images), s.Unreadable[0])
	return nil
}
