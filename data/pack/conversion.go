package pack

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"mp/data"
	"mp/data/imagenet"
	"mp/data/input"
	"mp/data/layout"
	"mp/internal/atomicfile"
	"mp/internal/median"
	"mp/internal/plain"
	"mp/ops/pixel"
)

const (
	// minFullRange is the smallest range of 16-bit values that is not rescaled. Above it, rescaling
	// would gain at most 0.2 bits over keeping the high byte.
	minFullRange = 65536 * 7 / 8
	// scanCacheSamples is the number of files whose size and modification time are part of a cached
	// scan's lookup key.
	scanCacheSamples = 2000
	// slowScan is the duration above which a scan's result is cached.
	slowScan = 200 * time.Millisecond
)

var (
	jpegExtension    = regexp.MustCompile(`(?i)^\.(jpe?g|jpe|jfif)$`)
	conversionSuffix = regexp.MustCompile(`\.(whole|pad|squash|stored|white|black|[0-9a-f]{6}|\d+-\d+)\b`)
)

// ResolveConversion returns s.Conversion with the pixel range "auto" replaced by the measured range
// of the training images, or of the first split if there are none. The range becomes empty if the
// images need no rescaling. Without source images it stays "auto".
func (s Packs) ResolveConversion(ctx context.Context) (input.Conversion, error) {
	c := s.Conversion
	if c.PixelRange != input.Auto || s.Root == nil || len(s.Root.Splits()) == 0 {
		return c, nil
	}
	c.PixelRange = ""
	found, err := s.scanContent(ctx, s.Root.Splits()[0])
	if found.Has16Bit && found.High > found.Low && found.High-found.Low < minFullRange {
		c.PixelRange = fmt.Sprintf("%d,%d", found.Low, found.High)
	}
	return c, err
}

// ChooseOrientation returns the default orientation of a split. ImageNet's is input.Stored, as in published results.
// Existing packs decide instead if there are no source images, and for ImageNet if prefersPacked is set.
func (s Packs) ChooseOrientation(split data.Split, prefersPacked bool) string {
	if s.Root == nil {
		return cmp.Or(s.findPackedOrientation(split), input.Exif)
	}
	if !imagenet.AreClasses(s.Root.Classes()) {
		return input.Exif
	}
	if prefersPacked {
		return cmp.Or(s.findPackedOrientation(split), input.Stored)
	}
	return input.Stored
}

// findPackedOrientation returns the orientation of a split's packs, or "" if there are none. It prefers input.Stored.
func (s Packs) findPackedOrientation(split data.Split) (orientation string) {
	for _, folder := range s.Folders {
		for _, path := range slices.Concat(List(folder, split), ListEvaluation(folder)) {
			p, err := Open(path)
			if err != nil {
				continue // Using the pack reports the error.
			}
			if p.Split() == split && orientation != input.Stored {
				orientation = p.Conversion().EffectiveOrientation()
			}
			p.Close()
		}
	}
	return orientation
}

// selectConversion reduces o.Conversion to the options that affect the split's images. For the
// training split, it logs how the conversion changes them.
func (o *opener) selectConversion(ctx context.Context) error {
	c, err := o.ResolveConversion(ctx)
	if err != nil {
		return err
	}
	if c = c.Canonical(); c.Background != "" || c.PixelRange != "" {
		found, err := o.scanContent(ctx, o.split)
		if err != nil {
			return err
		}
		if found.MultiFrame > 0 {
			o.logf("note: %s", layout.DescribeMultiFrame(fmt.Sprintf("%d of the %s files", found.MultiFrame, o.split), plain.Escape(found.Example)))
		}
		if !found.Transparent {
			c.Background = ""
		}
		if !found.Has16Bit {
			c.PixelRange = ""
		}
	}
	o.Conversion = c
	if o.split != data.Train {
		return nil
	}
	if c.Background != "" {
		o.logf("note: transparent pixels are composited on %s; --background chooses another color", c.Background)
	}
	if low, high := c.Range(); high > 0 {
		o.logf("note: 16-bit values from %d to %d are scaled to 8 bits; --pixel-range chooses others", low, high)
	}
	if c.IgnoresExif() {
		o.logf("note: photos keep their stored orientation, as in published results on ImageNet; --orientation exif rotates them")
	}
	var croppedPercent []float64
	for size := range o.Root.SplitSizes(o.split) {
		croppedPercent = append(croppedPercent, float64(100*max(size.X-size.Y, size.Y-size.X))/float64(max(size.X, size.Y, 1)))
	}
	if c.Fit == "" && len(croppedPercent) > 0 && median.Of(croppedPercent) > 100.0/3 {
		o.logf("note: cropping to a square discards %.0f%% of a typical image; --fit pad or --fit squash keeps all of it",
			median.Of(croppedPercent))
	}
	return nil
}

// splitContent is the result of scanContent.
type splitContent struct {
	pixel.Content
	MultiFrame int    `json:"multi_frame"` // number of files with several pages or frames
	Example    string `json:"example"`     // the first of them by name
}

// scanContent checks all images of a split for transparency, 16-bit values and further frames. It ignores
// unreadable images, which packing reports. The result of a slow scan is cached in the first
// writable folder.
func (s Packs) scanContent(ctx context.Context, split data.Split) (splitContent, error) {
	return layout.Remember(s.Root, "content "+string(split), func() (splitContent, error) {
		images, _ := s.Root.List(split) // Open reports an invalid list
		return s.scanEntries(ctx, split, images)
	})
}

func (s Packs) scanEntries(ctx context.Context, split data.Split, images layout.List) (splitContent, error) {
	var current, cached struct {
		Key string `json:"key"`
		splitContent
	}
	if s.Root.IsOpaque8Bit() {
		return current.splitContent, nil
	}
	var scanned []int
	for i := range images.Len {
		if !jpegExtension.MatchString(filepath.Ext(images.Entry(i).Name)) {
			scanned = append(scanned, i)
		}
	}
	key := sha256.New()
	key.Write([]byte("frames\n")) // scans that did not count them have another key
	for i, index := range scanned {
		key.Write([]byte(images.Entry(index).Name + "\n"))
		if i%(len(scanned)/scanCacheSamples+1) == 0 {
			key.Write(statFile(images.Source(index).File()).stamp(0).appendTo(nil))
		}
	}
	current.Key = fmt.Sprintf("%x", key.Sum(nil))
	cacheName := ".mp-content-" + string(split)
	for _, folder := range s.Folders {
		text, err := os.ReadFile(filepath.Join(folder, cacheName))
		if err == nil && json.Unmarshal(text, &cached) == nil && cached.Key == current.Key {
			return cached.splitContent, nil
		}
	}
	report, end := s.startProgress("inspect " + string(split))
	defer end()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var mu sync.Mutex
	start, done := time.Now(), 0
	err := data.Parallel(ctx, len(scanned), func(i int) {
		file, err := images.Source(scanned[i]).Append(nil)
		if err != nil && !errors.Is(err, data.ErrData) {
			stop(err)
		}
		found, isMultiFrame := pixel.Survey(file), pixel.HasSeveralFrames(file)
		mu.Lock()
		defer mu.Unlock()
		current.Content = current.Merge(found)
		if isMultiFrame {
			name := images.Entry(scanned[i]).Name
			current.MultiFrame++
			current.Example = min(cmp.Or(current.Example, name), name)
		}
		done++
		if time.Since(start) > 5*slowScan {
			report(done, len(scanned))
		}
	})
	if err != nil {
		return splitContent{}, context.Cause(ctx)
	}
	if time.Since(start) < slowScan {
		return current.splitContent, nil
	}
	text, _ := json.Marshal(current)
	for _, folder := range s.Folders {
		if os.MkdirAll(folder, 0o755) == nil && atomicfile.Write(filepath.Join(folder, cacheName), text, 0o644) == nil {
			break
		}
	}
	return current.splitContent, nil
}

// addConversionSuffix adds the non-default options of c to a pack's path, as in
// train-32.pad.white.0-4095.pack.
func addConversionSuffix(path string, c input.Conversion) string {
	words := strings.Fields(strings.NewReplacer("#", "", ",", "-").Replace(c.Fit + " " + c.Background + " " + c.PixelRange + " " + c.Orientation))
	return strings.TrimSuffix(path, "pack") + strings.Join(append(words, "pack"), ".")
}

// Conversion returns the conversion options that affected the pack's images.
func (p *Pack) Conversion() input.Conversion { return p.h.conversion }
