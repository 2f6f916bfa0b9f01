package pack

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"mp/data"
	"mp/data/input"
	"mp/internal/atomicfile"
	"mp/internal/median"
	"mp/ops/pixel"
)

// This file finds out which parts of a conversion the images need. A pack records only those, so opaque 8-bit images have the same
// pack whatever the background and the range.

const (
	// fullRange is the span of 16-bit values from which the high byte is kept: scaling would gain a fifth of a bit at most.
	fullRange = 65536 * 7 / 8
	// checkedFiles is the number of files whose size and time are compared before a cached survey is used.
	checkedFiles = 2000
	// slowSurvey is the duration from which a survey is cached.
	slowSurvey = 200 * time.Millisecond
)

var (
	jpegName        = regexp.MustCompile(`(?i)^\.(jpe?g|jpe|jfif)$`)
	conversionWords = regexp.MustCompile(`\.(pad|squash|white|black|[0-9a-f]{6}|\d+-\d+)\b`)
)

// Resolve returns the conversion with an automatic pixel range replaced by that of the training images, or of the first split without them.
func (s Packs) Resolve(ctx context.Context) (input.Conversion, error) {
	c := s.Conversion
	if c.PixelRange != input.Auto || s.Root == nil || len(s.Root.Splits()) == 0 {
		return c, nil
	}
	c.PixelRange = ""
	entries, _ := s.Root.Entries(s.Root.Splits()[0]) // Open reports an invalid list
	found, err := s.survey(ctx, s.Root.Splits()[0], entries)
	if found.Deep && found.High > found.Low && found.High-found.Low < fullRange {
		c.PixelRange = fmt.Sprintf("%d,%d", found.Low, found.High)
	}
	return c, err
}

// convert sets the conversion of the pack, and reports what happens to the content of training images.
func (o *packOpening) convert(ctx context.Context) error {
	c, err := o.Resolve(ctx)
	if err != nil {
		return err
	}
	if c = c.Canonical(); c.Background != "" || c.PixelRange != "" {
		found, err := o.survey(ctx, o.split, o.entries)
		if err != nil {
			return err
		}
		if !found.Transparent {
			c.Background = ""
		}
		if !found.Deep {
			c.PixelRange = ""
		}
	}
	if o.Conversion = c; o.split != data.Train {
		return nil
	}
	if c.Background != "" {
		o.tell("note: transparent pixels are composited on %s; --background chooses another color", c.Background)
	}
	if low, high := c.Range(); high > 0 {
		o.tell("note: 16-bit values from %d to %d are scaled to 8 bits; --pixel-range chooses others", low, high)
	}
	var lost []float64
	for size := range o.Root.Sizes(o.entries) {
		lost = append(lost, float64(100*max(size.X-size.Y, size.Y-size.X))/float64(max(size.X, size.Y, 1)))
	}
	if c.Fit == "" && len(lost) > 0 && median.Of(lost) > 100.0/3 {
		o.tell("note: cropping to a square discards %.0f%% of a typical image; --fit pad or --fit squash keeps all of it", median.Of(lost))
	}
	return nil
}

// survey looks for transparency and 16-bit values in all images of a split. Unreadable images are left to packing.
func (s Packs) survey(ctx context.Context, split data.Split, entries []data.Entry) (pixel.Content, error) {
	var now, cached struct {
		Key string `json:"key"`
		pixel.Content
	}
	if s.Root.Plain() {
		return now.Content, nil
	}
	var names []string
	for _, e := range entries {
		if !jpegName.MatchString(filepath.Ext(e.Name)) {
			names = append(names, e.Name)
		}
	}
	key := sha256.New()
	for i, name := range names {
		if key.Write([]byte(name + "\n")); i%(len(names)/checkedFiles+1) == 0 {
			key.Write(fileNow(s.Root.Source(name).File()).append(nil))
		}
	}
	now.Key = fmt.Sprintf("%x", key.Sum(nil))
	cacheName := ".mp-content-" + string(split)
	for _, folder := range s.Folders {
		if text, err := os.ReadFile(filepath.Join(folder, cacheName)); err == nil && json.Unmarshal(text, &cached) == nil && cached.Key == now.Key {
			return cached.Content, nil
		}
	}
	report, end := s.begin("inspect " + string(split))
	defer end()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var mu sync.Mutex
	start, done := time.Now(), 0
	if data.Parallel(ctx, len(names), func(i int) {
		file, err := s.Root.Source(names[i]).Append(nil)
		if err != nil && !errors.Is(err, data.ErrData) {
			stop(err)
		}
		found := pixel.Survey(file)
		mu.Lock()
		defer mu.Unlock()
		if now.Content, done = now.Merge(found), done+1; time.Since(start) > 5*slowSurvey {
			report(done, len(names))
		}
	}) != nil {
		return pixel.Content{}, context.Cause(ctx)
	}
	text, _ := json.Marshal(now)
	for _, folder := range s.Folders {
		if time.Since(start) < slowSurvey || os.MkdirAll(folder, 0o755) == nil && atomicfile.Write(filepath.Join(folder, cacheName), text, 0o644) == nil {
			break
		}
	}
	return now.Content, nil
}

// converted returns the path of a pack with a conversion: train-32.pad.white.0-4095.pack.
func converted(path string, c input.Conversion) string {
	words := strings.Fields(strings.NewReplacer("#", "", ",", "-").Replace(c.Fit + " " + c.Background + " " + c.PixelRange))
	return strings.TrimSuffix(path, "pack") + strings.Join(append(words, "pack"), ".")
}

// Conversion is how the pack's images were converted, as far as that changed any.
func (p *Pack) Conversion() input.Conversion { return p.h.conversion }
