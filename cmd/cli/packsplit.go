package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"mp/data"
	"mp/data/pack"
	"mp/metrics"
)

// PackSplit makes the pack of a split.
func PackSplit(ctx context.Context, packs pack.Packs, split data.Split) (PackRow, error) {
	start := time.Now()
	p, err := packs.Open(ctx, split)
	if err != nil {
		return PackRow{}, err
	}
	defer p.Close()
	seconds := time.Since(start).Seconds()
	return PackRow{
		Pack: p.Path(), Split: string(p.Split()), Images: p.Len(), Skipped: len(p.Skipped()), Classes: len(p.Classes()), Side: p.Side(), Store: p.Encoding().String(),
		Bytes: p.Size(), Hash: fmt.Sprintf("%x", p.Hash()), Seconds: seconds, ImagesPerSecond: float64(p.Len()) / seconds,
	}, nil
}

// Follow turns reports of how much is done into a bar, made by begin when the first report brings the total.
func Follow(title string, begin func(title string, total int64) *metrics.Progress) (report func(done, total int64), end func()) {
	var bar *metrics.Progress
	var last int64
	report = func(done, total int64) {
		if bar == nil {
			bar = begin(title, total)
		}
		bar.Add(done - last)
		last = done
	}
	end = func() {
		if bar != nil {
			bar.Finish()
		}
	}
	return report, end
}

// Counted makes a report of things out of one of int64.
func Counted(report func(done, total int64)) func(done, total int) {
	return func(done, total int) { report(int64(done), int64(total)) }
}

// ShowPack opens a pack by its file or by the folder it belongs to.
func ShowPack(ctx context.Context, e *Env, path string, split data.Split, o PackOptions) (*pack.Pack, error) {
	if strings.HasSuffix(path, ".pack") {
		return pack.Open(path)
	}
	if !slices.Contains([]data.Split{data.Train, data.Val, data.Test}, split) {
		return nil, fmt.Errorf("%w: --split %s: must be train, val or test", data.ErrData, split)
	}
	return OpenPack(ctx, e, path, split, o)
}

// PackRow is one pack that `mp data pack` wrote.
type PackRow struct {
	Pack            string  `json:"pack"`
	Split           string  `json:"split"`
	Images          int     `json:"images"`
	Skipped         int     `json:"skipped"` // images that were left out, since their files cannot be used
	Classes         int     `json:"classes"`
	Side            int     `json:"side"`  // of the images in pixels
	Store           string  `json:"store"` // raw or jpeg
	Bytes           int64   `json:"bytes"`
	Hash            string  `json:"hash"`
	Seconds         float64 `json:"seconds"`
	ImagesPerSecond float64 `json:"images_per_second"`
}
